//! Pure. Encodes the lengths and strings that all values consist of.

use bytes::BufMut as _;

pub(crate) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// Uses the shortest encoding, which keeps a payload close to the size of the stored value. A
/// stored hash has 4-byte lengths, and only a string of at least 16 KiB needs a longer one here.
pub(crate) fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        ..0x40 => out.push(length as u8),
        0x40..0x4000 => out.put_u16(0x4000 | length as u16),
        0x4000..=0xffff_ffff => {
            out.push(0x80);
            out.put_u32(length as u32);
        }
        _ => {
            out.push(0x81);
            out.put_u64(length);
        }
    }
}
