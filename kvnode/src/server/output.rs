//! Pure. A connection's output buffer. Replies are sent in order, and only after the batch that
//! they depend on is released (committed), and the deliveries that they wait for are completed.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes, BytesMut};
use resp::Protocol;
use resp::redis::{Reply, ReplySink};
use store::BatchNo;

/// A buffer of this size is not appended to, and is freed once it has been sent.
const CHUNK_BYTES: usize = 64 << 10;

/// Encoded replies, with the batches that they wait for.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// Full buffers and large values, which precede `tail`.
    chunks: VecDeque<Bytes>,
    /// The total size of `chunks`.
    chunk_bytes: usize,
    /// How much of the first chunk has been consumed.
    offset: usize,
    tail: BytesMut,
    /// Total bytes consumed so far.
    n_written: u64,
    /// Bytes from a gate's `start` onwards wait for its `batch`. Sorted by both fields.
    gates: VecDeque<Gate>,
    /// Pairs of a start, as in `gates`, and the delivery that the bytes from there on wait for.
    awaited: VecDeque<(u64, u64)>,
    /// How many of the first bytes the stream has accepted but not yet flushed. They count as
    /// unsent, so that the connection keeps flushing and does not close before they are out.
    pub(super) n_unflushed: usize,
}

#[derive(Debug)]
struct Gate {
    start: u64,
    batch: BatchNo,
}

impl Output {
    /// Appends a reply, which is sent after all earlier replies and once `batch` is released.
    pub(super) fn push(
        &mut self,
        batch: BatchNo,
        released: BatchNo,
        encode: impl FnOnce(&mut BytesMut),
    ) {
        self.gate(batch, released);
        encode(self.buffer());
    }

    /// Like [`Self::push`], but without copying the reply's large values.
    #[inline]
    pub(super) fn push_reply(
        &mut self,
        batch: BatchNo,
        released: BatchNo,
        reply: Reply,
        protocol: Protocol,
    ) {
        self.gate(batch, released);
        reply.encode_into(self, protocol);
    }

    /// Like [`Self::push`], for bytes that several connections send.
    pub(super) fn push_shared(&mut self, batch: BatchNo, released: BatchNo, bytes: &Bytes) {
        self.gate(batch, released);
        if bytes.len() < CHUNK_BYTES {
            self.buffer().extend_from_slice(bytes);
        } else {
            self.share(bytes.clone());
        }
    }

    #[inline]
    fn gate(&mut self, batch: BatchNo, released: BatchNo) {
        let newest = self.gates.back().map_or(released, |gate| gate.batch);
        if batch > newest {
            self.gates.push_back(Gate { start: self.end(), batch });
        }
    }

    /// Makes all later bytes wait for the delivery with this number.
    pub(super) fn await_delivery(&mut self, number: u64) {
        if self.awaited.back().is_none_or(|(_, newest)| *newest < number) {
            self.awaited.push_back((self.end(), number));
        }
    }

    /// Lets the bytes pass that wait for deliveries up to this number.
    pub(super) fn complete_deliveries(&mut self, completed: u64) {
        while self.awaited.pop_front_if(|(_, number)| *number <= completed).is_some() {}
    }

    /// Whether some bytes are waiting for a delivery.
    pub(super) fn awaits_delivery(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// The value of [`Self::n_written`] once all present bytes have been sent.
    pub(super) fn end(&self) -> u64 {
        self.n_written + self.len() as u64
    }

    /// Turns the tail into a chunk. A buffer grows by doubling, so it may have to be trimmed.
    #[cold]
    fn seal_tail(&mut self) {
        let tail = std::mem::take(&mut self.tail);
        let is_sparse = tail.capacity() - tail.len() > tail.len() / 8;
        self.push_chunk(if is_sparse { Bytes::copy_from_slice(&tail) } else { tail.freeze() });
    }

    fn push_chunk(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.chunk_bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// Returns the next bytes that may be sent.
    pub(super) fn ready(&mut self, released: BatchNo) -> &[u8] {
        while self.gates.front().is_some_and(|gate| gate.batch <= released) {
            self.gates.pop_front();
        }
        let end = self.gates.front().map_or(u64::MAX, |gate| gate.start - self.n_written);
        let end = self.awaited.front().map_or(end, |(start, _)| end.min(start - self.n_written));
        let next = self.chunks.front().map_or(&self.tail[..], |chunk| &chunk[self.offset..]);
        &next[..usize::try_from(end).unwrap_or(usize::MAX).min(next.len())]
    }

    /// Discards bytes that [`Self::ready`] has returned and that have been sent.
    pub(super) fn consume(&mut self, n_bytes: usize) {
        self.n_written += n_bytes as u64;
        if self.chunks.is_empty() && self.tail.capacity() > CHUNK_BYTES {
            let tail = std::mem::take(&mut self.tail);
            self.push_chunk(tail.freeze());
        }
        let Some(chunk) = self.chunks.front() else { return self.tail.advance(n_bytes) };
        self.offset += n_bytes;
        if self.offset == chunk.len() {
            self.chunk_bytes -= std::mem::take(&mut self.offset);
            self.chunks.pop_front();
        }
    }

    /// Whether some bytes are waiting for a batch.
    pub(super) fn is_gated(&self) -> bool {
        !self.gates.is_empty()
    }

    /// The number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        self.held_bytes() - self.offset
    }

    /// The bytes in memory, including the part of a chunk that has been sent.
    pub(super) fn held_bytes(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    pub(super) const fn n_written(&self) -> u64 {
        self.n_written
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held_bytes() == 0
    }
}

impl ReplySink for Output {
    #[inline]
    fn buffer(&mut self) -> &mut BytesMut {
        if self.tail.len() >= CHUNK_BYTES {
            self.seal_tail();
        }
        &mut self.tail
    }

    fn share(&mut self, bytes: Bytes) {
        self.seal_tail();
        self.push_chunk(bytes);
    }
}
