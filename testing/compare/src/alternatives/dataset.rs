//! Pure. Values that resemble JSON and compress about 2:1.

use std::io::{self, BufWriter, Write};

use shell::rng::SplitMix64;

use crate::redis_client::protocol::{KEY_BYTES, key};

pub(super) const VALUE_BYTES: u32 = 1_000;
/// Values are slices of one text, so that generating them costs no more than reading a file. The
/// text is far longer than a compressor's window, so that values rarely overlap within it.
const MAX_TEXT_BYTES: u64 = 128 << 20;
const WRITE_BUFFER_BYTES: usize = 64 << 10;
const FIELDS: [&str; 8] =
    ["account", "session", "device_id", "referrer", "campaign", "last_order", "locale", "token"];
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A deterministic set of string keys.
pub(super) struct Dataset {
    pub(super) keys: u64,
    text: Vec<u8>,
}

impl Dataset {
    pub(super) fn new(keys: u64) -> Self {
        let length = keys.saturating_mul(VALUE_BYTES.into()).min(MAX_TEXT_BYTES) as usize;
        let (mut random, mut text) = (SplitMix64::new(0), Vec::new());
        for field in FIELDS.iter().cycle() {
            if text.len() >= length {
                break;
            }
            let bytes =
                [random.next_u64(), random.next_u64()].into_iter().flat_map(u64::to_le_bytes);
            text.extend(["\"", field, "\":\""].into_iter().flat_map(str::bytes));
            text.extend(bytes.map(|byte| ALPHABET[usize::from(byte) % ALPHABET.len()]));
            text.extend(b"\",");
        }
        Self { keys, text }
    }

    /// The total size of the values.
    pub(super) fn bytes(&self) -> u64 {
        self.keys * u64::from(VALUE_BYTES)
    }

    /// Writes one `SET` command for each key.
    pub(super) fn write_commands(&self, output: impl Write) -> io::Result<()> {
        let mut output = BufWriter::with_capacity(WRITE_BUFFER_BYTES, output);
        let values = self.text.as_chunks::<{ VALUE_BYTES as usize }>().0.iter().cycle();
        for (key, value) in (0..self.keys).map(key).zip(values) {
            write!(output, "*3\r\n$3\r\nSET\r\n${KEY_BYTES}\r\n{key}\r\n${VALUE_BYTES}\r\n")?;
            output.write_all(value)?;
            output.write_all(b"\r\n")?;
        }
        output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis_client::protocol::command;

    #[test]
    fn each_key_is_set_to_its_own_part_of_the_text() {
        let (dataset, mut written) = (Dataset::new(2), Vec::new());
        dataset.write_commands(&mut written).unwrap();
        let set = |number, value| command(&[b"SET", key(number).as_bytes(), value]);
        let expected = [set(0, &dataset.text[..1_000]), set(1, &dataset.text[1_000..2_000])];
        assert_eq!(written, expected.concat());
    }
}
