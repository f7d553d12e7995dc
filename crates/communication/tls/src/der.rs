//! Pure. The framing of DER elements. yasna adds the length of an element that it skips to its
//! position without checking for overflow, so a damaged length makes it panic or loop forever.

/// The tag bit of an element that consists of further elements.
const CONSTRUCTED: u8 = 0x20;
/// The tag bits that announce further tag bytes, which X.509 never needs.
const LONG_TAG: u8 = 0x1f;

/// The tag and the contents of the first element, and the bytes after it. `None` if the element is
/// incomplete or has an indefinite length.
pub(crate) fn split(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = der.split_first_chunk::<2>()?;
    let (length, rest) = match first {
        _ if tag & LONG_TAG == LONG_TAG => return None,
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x84 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            (bytes.iter().fold(0_usize, |length, byte| (length << 8) | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(length)?;
    Some((tag, contents, rest))
}

/// Whether every element, at any depth, ends within the element that contains it.
pub(crate) fn is_well_formed(der: &[u8]) -> bool {
    let mut pending = vec![der];
    while let Some(mut elements) = pending.pop() {
        while !elements.is_empty() {
            let Some((tag, contents, rest)) = split(elements) else { return false };
            if tag & CONSTRUCTED != 0 {
                pending.push(contents);
            }
            elements = rest;
        }
    }
    true
}
