//! Shell. An output buffer for a socket. Small chunks are coalesced, and large ones are queued
//! without copying.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use net::Stream;
use resp::{PIECE_BYTES, Rope};
use tokio::io::AsyncWrite;

/// Chunks up to this length are copied, which is cheaper than another entry in a `writev`.
const MAX_COPY_BYTES: usize = 8 * 1024;
/// The coalescing buffer is sealed at this length, so that memory is freed as it is written.
const MAX_TAIL_BYTES: usize = 64 * 1024;
/// Maximum number of slices in one `writev`.
const MAX_SLICES: usize = 16;

/// A queue of bytes waiting to be written.
#[derive(Debug, Default)]
pub(crate) struct Output {
    sealed: VecDeque<Bytes>,
    tail: BytesMut,
    len: usize,
    /// The written bytes of the first sealed chunk, which are freed only with the rest of it.
    written_bytes: usize,
}

impl Output {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The memory that the queue holds, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.len + self.written_bytes
    }

    #[inline]
    pub(crate) fn push_rope(&mut self, rope: &Rope) {
        match rope {
            Rope::Whole(chunk) => self.push(chunk),
            Rope::Pieces(chunks) => chunks.iter().for_each(|chunk| self.push(chunk)),
        }
    }

    /// Appends a chunk, without copying it if it is large.
    pub(crate) fn push(&mut self, chunk: &Bytes) {
        let is_long = chunk.len() > MAX_COPY_BYTES;
        if is_long || self.tail.len() + chunk.len() > MAX_TAIL_BYTES {
            self.seal_tail();
        }
        self.len += chunk.len();
        if is_long {
            // Behind a backlog, a slice of a read buffer would keep all of it alive for long.
            let is_copied = self.len > MAX_TAIL_BYTES && chunk.len() < PIECE_BYTES / 2;
            self.sealed.push_back(if is_copied {
                Bytes::copy_from_slice(chunk)
            } else {
                chunk.clone()
            });
        } else {
            self.tail.extend_from_slice(chunk);
        }
    }

    /// Lets `writer` append directly to the coalescing buffer.
    #[inline]
    pub(crate) fn write(&mut self, writer: impl FnOnce(&mut BytesMut)) {
        if self.tail.len() > MAX_TAIL_BYTES {
            self.seal_tail();
        }
        let before = self.tail.len();
        writer(&mut self.tail);
        self.len += self.tail.len() - before;
    }

    /// Removes `n` bytes from the front.
    #[inline]
    pub(crate) fn advance(&mut self, n: usize) {
        self.len -= n;
        // Unlike advancing, clearing keeps all of the buffer's capacity.
        if self.len == 0 && self.sealed.is_empty() { self.tail.clear() } else { self.skip(n) }
    }

    fn skip(&mut self, mut n: usize) {
        while n > 0 {
            let Some(front) = self.sealed.front_mut() else {
                self.tail.advance(n);
                break;
            };
            if front.len() > n {
                front.advance(n);
                self.written_bytes += n;
                break;
            }
            n -= front.len();
            self.sealed.pop_front();
            self.written_bytes = 0;
        }
        if self.len == 0 {
            self.tail.clear();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.sealed.clear();
        self.tail.clear();
        self.len = 0;
        self.written_bytes = 0;
    }

    /// Removes all queued chunks.
    pub(crate) fn take_chunks(&mut self) -> VecDeque<Bytes> {
        self.seal_tail();
        std::mem::take(self).sealed
    }

    /// Removes all queued bytes and returns them as one buffer. A single chunk is not copied.
    pub(crate) fn take(&mut self) -> Bytes {
        if self.sealed.len() == 1 && self.tail.is_empty() {
            return self.take_chunks().pop_front().unwrap_or_default();
        }
        let mut all = BytesMut::with_capacity(self.len);
        self.chunks().for_each(|chunk| all.extend_from_slice(chunk));
        self.clear();
        all.freeze()
    }

    /// Performs one write and returns the number of bytes written. The caller must remove them with
    /// [`Output::advance`].
    pub(crate) fn poll_write(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut slices = [IoSlice::new(&[]); MAX_SLICES];
        let n = self.slices(&mut slices);
        let stream = Pin::new(stream);
        let written = match slices.get(..n) {
            Some([one]) => stream.poll_write(cx, one),
            slices => stream.poll_write_vectored(cx, slices.unwrap_or_default()),
        };
        match written {
            Poll::Ready(Ok(0)) => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => written,
        }
    }

    /// Writes and removes the queued bytes, and then flushes what TLS has buffered. After an error,
    /// the bytes that were not written are still queued.
    #[inline]
    pub(crate) fn poll_flush(
        &mut self,
        stream: &mut Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let n_bytes = ready!(self.poll_write(stream, cx))?;
            self.advance(n_bytes);
        }
        if stream.needs_flush() { Pin::new(stream).poll_flush(cx) } else { Poll::Ready(Ok(())) }
    }

    /// Iterates over the queued chunks in order.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.sealed.iter().map(|chunk| &chunk[..]).chain([&self.tail[..]])
    }

    /// Fills `slices` from the front of the queue, and returns how many were filled.
    fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>; MAX_SLICES]) -> usize {
        let mut n = 0;
        for (slot, chunk) in slices.iter_mut().zip(self.chunks()) {
            if !chunk.is_empty() {
                *slot = IoSlice::new(chunk);
                n += 1;
            }
        }
        n
    }

    fn seal_tail(&mut self) {
        if !self.tail.is_empty() {
            self.sealed.push_back(self.tail.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn bytes_come_out_as_they_went_in(
            chunks in prop::collection::vec((0..20_000_usize, any::<u8>(), any::<bool>()), 0..30),
            steps in prop::collection::vec(1..30_000_usize, 1..10),
        ) {
            let (mut output, mut expected, mut found) = (Output::default(), Vec::new(), Vec::new());
            for (len, fill, shared) in chunks {
                let chunk = Bytes::from(vec![fill; len]);
                expected.extend_from_slice(&chunk);
                if shared {
                    output.push(&chunk);
                } else {
                    output.write(|out| out.extend_from_slice(&chunk));
                }
            }
            prop_assert_eq!(output.len(), expected.len());
            for step in steps.iter().cycle() {
                let mut slices = [IoSlice::new(&[]); MAX_SLICES];
                let n = output.slices(&mut slices);
                prop_assert_eq!(n == 0, output.is_empty());
                if n == 0 {
                    break;
                }
                let front: Vec<u8> = slices[..n].iter().flat_map(|s| s.iter().copied()).collect();
                let taken = front.len().min(*step);
                found.extend_from_slice(&front[..taken]);
                output.advance(taken);
            }
            prop_assert_eq!(found, expected);
        }
    }
}
