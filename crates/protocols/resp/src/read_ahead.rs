//! Pure. Buffers input while a connection cannot accept more commands. Without this, a client that
//! writes its whole pipeline before reading any reply would deadlock.

use std::collections::VecDeque;

use bytes::BytesMut;

/// Approximate chunk size. Chunking avoids moving data as the queue grows, and frees memory as the
/// queue is decoded.
const CHUNK_BYTES: usize = 64 << 10;

/// A queue of received bytes that have not yet been moved to the decoder's buffer.
#[derive(Debug, Default)]
pub struct ReadAhead {
    full: VecDeque<BytesMut>,
    full_bytes: usize,
    last: BytesMut,
}

impl ReadAhead {
    /// The number of queued bytes.
    pub fn len(&self) -> usize {
        self.full_bytes + self.last.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.full.is_empty() && self.last.is_empty()
    }

    /// Returns the buffer to which newly received bytes should be appended.
    pub fn write_buffer(&mut self) -> &mut BytesMut {
        if self.last.len() >= CHUNK_BYTES {
            self.full_bytes += self.last.len();
            self.full.push_back(std::mem::take(&mut self.last));
        }
        if self.last.capacity() == 0 {
            self.last = BytesMut::with_capacity(CHUNK_BYTES);
        }
        &mut self.last
    }

    /// Moves the oldest chunk to the end of `buffer`. Returns false if the queue is empty.
    pub fn refill(&mut self, buffer: &mut BytesMut) -> bool {
        self.refill_at_most(buffer, usize::MAX)
    }

    /// Like [`Self::refill`], but moves no more than `max_bytes`.
    pub fn refill_at_most(&mut self, buffer: &mut BytesMut, max_bytes: usize) -> bool {
        if self.is_empty() {
            return false;
        }
        let mut next = match self.full.pop_front() {
            Some(chunk) => {
                self.full_bytes -= chunk.len();
                chunk
            }
            None => std::mem::take(&mut self.last),
        };
        if next.len() > max_bytes {
            self.full_bytes += next.len() - max_bytes;
            self.full.push_front(next.split_off(max_bytes));
        }
        buffer.extend_from_slice(&next);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_out_in_order() {
        let mut ahead = ReadAhead::default();
        let sent: Vec<u8> = (0..=250).cycle().take(3 * CHUNK_BYTES + 7).collect();
        for some in sent.chunks(1_000) {
            ahead.write_buffer().extend_from_slice(some);
        }
        assert_eq!(ahead.len(), sent.len());
        let mut buffer = BytesMut::from(&b"before"[..]);
        while ahead.refill_at_most(&mut buffer, 50_000) {
            assert_eq!(buffer.len() - b"before".len(), sent.len() - ahead.len());
        }
        assert!(ahead.is_empty());
        assert_eq!(buffer, [b"before", &sent[..]].concat());
    }
}
