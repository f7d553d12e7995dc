//! Shell. Limits the memory of the messages that wait to be written to one peer's connection.

use bytes::Bytes;
use consensus::{Entry, Message};
use parking_lot::Mutex;
use shell::memory::MemoryBudget;
use tokio::sync::mpsc::UnboundedSender;

use super::compression::{Compressor, is_worth_compressing};
use super::wire::Frame;

/// The size at which a queue is full. Its last message may exceed it.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Smaller messages are copied and not counted, because raft-rs limits their number.
const MIN_COUNTED_BYTES: usize = 64 << 10;

pub(super) struct SendQueue {
    frames: UnboundedSender<Bytes>,
    memory: MemoryBudget,
    /// `None` unless the peer accepts compressed frames.
    compressor: Option<Mutex<Compressor>>,
}

impl SendQueue {
    /// Nothing else may send on `frames`, because a large frame is sent in two parts.
    pub(super) fn new(frames: UnboundedSender<Bytes>, memory: &MemoryBudget) -> Self {
        Self { frames, memory: memory.part(MAX_QUEUED_BYTES), compressor: None }
    }

    pub(super) fn allow_compression(&mut self) {
        self.compressor.get_or_insert_default();
    }

    /// The bytes that can be added before the queue is full.
    pub(super) fn room(&self) -> usize {
        self.memory.capacity().saturating_sub(self.memory.used())
    }

    /// Queues a message, but drops a large one if the queue is full. The peer then rejects the next
    /// append, and gets the entries from the log. The task that reads the link detects its failure.
    pub(super) fn send(&self, message: Message) {
        let n_bytes = entry_bytes(&message.entries);
        if n_bytes < MIN_COUNTED_BYTES {
            let compressor = self.compressor.as_ref().filter(|_| is_worth_compressing(&message));
            let frame = Frame::Raft(message).encode();
            let compressed = compressor.and_then(|it| it.lock().compress(&frame));
            let _ = self.frames.send(compressed.unwrap_or(frame));
        } else if self.room() > 0 {
            let (start, rest) = Frame::encode_in_parts(&message);
            let _ = self.frames.send(start);
            let _ = self.frames.send(Bytes::from_owner(self.memory.charge(n_bytes).attach(rest)));
        }
    }
}

/// The size of the data of these entries, in bytes.
pub(super) fn entry_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}

#[cfg(test)]
mod tests {
    use consensus::MessageType;

    use super::*;

    fn append(data: &Bytes) -> Message {
        let entry = |index, data| Entry { index, data, ..Entry::default() };
        let entries = vec![entry(1, "first".into()), entry(2, data.clone())].into();
        Message { msg_type: MessageType::MsgAppend, entries, ..Message::default() }
    }

    #[test]
    fn a_stalled_peer_holds_one_large_entry_and_no_copy_of_it() {
        let (frames, mut queued) = tokio::sync::mpsc::unbounded_channel();
        let memory = MemoryBudget::unlimited();
        let queue = SendQueue::new(frames, &memory);
        let large = Bytes::from(vec![7; MAX_QUEUED_BYTES]);
        let small = Bytes::from("small");
        [&large, &large, &small].into_iter().for_each(|data| queue.send(append(data)));
        assert_eq!((queue.room(), memory.used()), (0, "first".len() + large.len()));

        let written: Vec<_> = std::iter::from_fn(|| queued.try_recv().ok()).collect();
        let expected = [&large, &small].map(|data| Frame::Raft(append(data)).encode());
        assert!(written.concat() == expected.concat());
        assert_eq!(written[1].as_ptr(), large.as_ptr());
        drop(written);
        assert_eq!((queue.room(), memory.used()), (MAX_QUEUED_BYTES, 0));
    }
}
