//! Pure. Compresses frames against those that the same connection has carried before (ADR 61).
//!
//! A write to a collection logs a whole page, which repeats most of the page's previous version.
//! The compressed frames of a connection form one LZ4 frame with linked blocks. Each has the kind
//! [`COMPRESSED`], the length of the frame that it stands for (4 bytes), and the next blocks.

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};

use bytes::{Buf as _, BufMut as _, Bytes};
use consensus::Message;
use engine::has_long_value;
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use net::link::{LENGTH_BYTES, set_frame_len};

use super::wire::{COMPRESSED, MalformedFrame};

/// Entries with only shorter values are small writes, for which CPU time matters more than bytes.
const MIN_VALUE_BYTES: usize = 512;
/// The longest frame that a compressed one may stand for.
const MAX_FRAME_BYTES: usize = 256 << 10;
/// Compression pays if it saves at least one in this many bytes.
const MIN_SAVING_DIVISOR: usize = 8;
/// After this many frames in a row for which it has not, only one in [`PROBE_INTERVAL`] is tried.
/// The first version of a page has nothing to repeat, so a single one proves nothing.
const MAX_FAILURES: u64 = 16;
const PROBE_INTERVAL: u64 = 32;

/// Whether a message has entries that may shrink enough to pay for the attempt.
pub(super) fn is_worth_compressing(message: &Message) -> bool {
    message.entries.iter().any(|entry| has_long_value(&entry.data, MIN_VALUE_BYTES))
}

/// The sending side of one connection.
#[derive(Default)]
pub(super) struct Compressor {
    /// Its buffers are allocated only if the connection needs them.
    encoder: Option<FrameEncoder<Vec<u8>>>,
    /// The frames since the last one that has shrunk.
    n_failures: u64,
}

impl Compressor {
    /// Takes and returns a frame with its length prefix. Every result must be sent, in order.
    /// Returns `None` if the frame is to be sent as it is.
    pub(super) fn compress(&mut self, frame: &[u8]) -> Option<Bytes> {
        let content = frame.get(LENGTH_BYTES..).filter(|it| it.len() <= MAX_FRAME_BYTES)?;
        self.n_failures += 1;
        // Probes come in pairs, so that the second can repeat the first.
        if self.n_failures > MAX_FAILURES && self.n_failures % (2 * PROBE_INTERVAL) >= 2 {
            return None;
        }
        let encoder = self.encoder.get_or_insert_with(|| {
            let info =
                FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Linked);
            FrameEncoder::with_frame_info(info, Vec::new())
        });
        let output = encoder.get_mut();
        output.put_bytes(0, LENGTH_BYTES);
        output.put_u8(COMPRESSED);
        output.put_u32(content.len() as u32);
        // Writing to memory does not fail. If it did, the peer would end the connection.
        let _ = encoder.write_all(content).and_then(|()| encoder.flush());
        let mut compressed = std::mem::take(encoder.get_mut());
        set_frame_len(&mut compressed);
        if compressed.len() <= frame.len() - frame.len() / MIN_SAVING_DIVISOR {
            self.n_failures = 0;
        }
        Some(compressed.into())
    }
}

/// The receiving side of one connection.
#[derive(Default)]
pub(super) struct Decompressor(Option<FrameDecoder<VecDeque<u8>>>);

impl Decompressor {
    /// Takes and returns a frame without its length prefix. One that is not compressed stays as it
    /// is. After an error, the connection must be closed.
    pub(super) fn decompress(&mut self, frame: Bytes) -> Result<Bytes, MalformedFrame> {
        let [COMPRESSED, blocks @ ..] = &frame[..] else { return Ok(frame) };
        let mut blocks = blocks;
        let n_bytes = blocks.try_get_u32().map_err(|_| MalformedFrame)? as usize;
        if n_bytes > MAX_FRAME_BYTES || blocks.len() > 2 * MAX_FRAME_BYTES {
            return Err(MalformedFrame);
        }
        let decoder = self.0.get_or_insert_with(|| FrameDecoder::new(VecDeque::new()));
        decoder.get_mut().extend(blocks);
        let mut content = vec![0; n_bytes];
        decoder.read_exact(&mut content).map_err(|_| MalformedFrame)?;
        decoder.get_ref().is_empty().then(|| content.into()).ok_or(MalformedFrame)
    }
}

/// Checks a frame as a connection would receive it, and the same bytes as the blocks of a
/// compressed one. Used by [`crate::fuzzing`].
#[cfg(feature = "testing")]
pub(crate) fn fuzz(frame: Bytes) {
    let mut decompressor = Decompressor::default();
    let first = Compressor::default().compress(b"....history").expect("a short frame");
    assert_eq!(decompressor.decompress(first.slice(LENGTH_BYTES..)), Ok("history".into()));
    let _ = decompressor.decompress([&[COMPRESSED, 0, 0], &frame[..]].concat().into());
    if let Ok(frame) = Decompressor::default().decompress(frame) {
        super::wire::fuzz(frame);
    }
}

#[cfg(test)]
mod tests {
    use consensus::Entry;
    use engine::{Change, ColumnFamily, encode_changes};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use shell::rng::SplitMix64;

    use super::*;

    fn noise(seed: u64, n_bytes: usize) -> Vec<u8> {
        let mut random = SplitMix64::new(seed);
        std::iter::repeat_with(|| random.next_u64() as u8).take(n_bytes).collect()
    }

    /// Passes frames with these contents over one connection. Returns the bytes sent for each.
    fn transfer(contents: impl IntoIterator<Item = Vec<u8>>) -> Vec<usize> {
        let mut compressor = Compressor::default();
        let mut decompressor = Decompressor::default();
        let send = |content: Vec<u8>| {
            let frame = Bytes::from([&[0, 0, 0, 0, 2], &content[..]].concat());
            let sent = compressor.compress(&frame).unwrap_or_else(|| frame.clone());
            let received = decompressor.decompress(sent.slice(LENGTH_BYTES..));
            assert!(received == Ok(frame.slice(LENGTH_BYTES..)));
            sent.len()
        };
        contents.into_iter().map(send).collect()
    }

    #[test]
    fn a_growing_page_costs_little_more_than_what_was_added() {
        let pages = (0..100).flat_map(|page| (6..40).map(move |it| noise(page, it * 100)));
        let sent: usize = transfer(pages.clone()).into_iter().sum();
        assert!(sent < pages.map(|it| it.len()).sum::<usize>() / 10, "{sent}");
    }

    #[test]
    fn noise_is_rarely_tried_until_the_data_shrinks_again() {
        let noisy = (0..640).map(|seed| noise(seed, 1_000));
        let sent = transfer(noisy.chain(std::iter::repeat_n(noise(0, 1_000), 100)));
        assert_eq!(sent[..640].iter().filter(|it| **it != 1_005).count(), 35);
        assert!(sent[706..].iter().all(|it| *it < 100), "{sent:?}");
    }

    #[test]
    fn only_messages_with_a_long_value_are_compressed() {
        let is_worth = |lengths: &[usize]| {
            let put = |n_bytes| {
                Change::Put(ColumnFamily::Records, "key".into(), noise(1, n_bytes).into())
            };
            let mut data = Vec::new();
            encode_changes(&Vec::from_iter(lengths.iter().copied().map(put)), &mut data);
            let entries = vec![Entry { data: data.into(), ..Entry::default() }].into();
            is_worth_compressing(&Message { entries, ..Message::default() })
        };
        assert!(is_worth(&[9, 0, MIN_VALUE_BYTES]));
        assert!(!is_worth(&[MIN_VALUE_BYTES - 1; 50]) && !is_worth(&[]));
    }

    #[test]
    fn a_longer_frame_than_the_limit_is_neither_compressed_nor_accepted() {
        let lengths = [MAX_FRAME_BYTES - 1, MAX_FRAME_BYTES];
        let sent = transfer(lengths.map(|n_bytes| vec![0; n_bytes]));
        assert!(sent[0] < 2_000 && sent[1] > MAX_FRAME_BYTES);
        let announced = [&[COMPRESSED], &(MAX_FRAME_BYTES as u32 + 1).to_be_bytes()[..]].concat();
        assert_eq!(Decompressor::default().decompress(announced.into()), Err(MalformedFrame));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn any_sequence_of_frames_arrives_whole(frames in vec((0_u64..3, 0_usize..70_000), 0..12)) {
            let sent = transfer(frames.iter().map(|(seed, n_bytes)| noise(*seed, *n_bytes)));
            prop_assert_eq!(sent.len(), frames.len());
        }
    }

    proptest! {
        #[test]
        fn a_damaged_frame_has_the_stated_length_or_fails(position: usize, byte: u8) {
            let frame = [vec![0; LENGTH_BYTES], noise(1, 40).repeat(5)].concat();
            let mut sent = Compressor::default().compress(&frame).unwrap()[LENGTH_BYTES..].to_vec();
            let position = 5 + position % (sent.len() - 5);
            sent[position] = byte;
            let received = Decompressor::default().decompress(sent.into());
            prop_assert!(received.ok().is_none_or(|it| it.len() == 200));
        }
    }
}
