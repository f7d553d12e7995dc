//! Pure. Finds where the tokens of JSON text end. Each function takes a position in the text, and
//! returns one that is at most its length.

/// Most strings are shorter than this, and end before `memchr` would have paid for its call.
const SHORT_STRING_BYTES: usize = 32;

/// The text from `start` on.
pub(crate) fn tail(text: &[u8], start: usize) -> &[u8] {
    text.get(start..).unwrap_or_default()
}

/// The text from `start` up to `end`.
pub(crate) fn between(text: &[u8], start: usize, end: usize) -> &[u8] {
    text.get(start..end).unwrap_or_default()
}

/// Whether a byte needs an escape in a string.
pub(crate) const fn is_special(byte: u8) -> bool {
    matches!(byte, b'"' | b'\\' | ..b' ')
}

/// Finds the first [special](is_special) byte from `at` on. Tests eight bytes at a time.
#[inline]
pub(crate) fn plain_end(text: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // Sets the top bit of the first byte that is below `limit`, and of no earlier byte.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
    while let Some(chunk) = tail(text, at).first_chunk() {
        let word = u64::from_le_bytes(*chunk);
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = (equal(b'"') | equal(b'\\') | below(word, b' ')) & (ONES << 7);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    tail(text, at).iter().position(|byte| is_special(*byte)).map_or(text.len(), |n| at + n)
}

/// Finds the end of the string whose opening quote is at `start`.
#[inline]
pub(crate) fn string_end(text: &[u8], start: usize) -> usize {
    let mut at = plain_end(text.get(..=start + SHORT_STRING_BYTES).unwrap_or(text), start + 1);
    loop {
        match text.get(at) {
            Some(b'"') => return at + 1,
            Some(b'\\') => at += 2,
            Some(_) => {
                at = memchr::memchr2(b'"', b'\\', tail(text, at)).map_or(text.len(), |n| at + n);
            }
            None => return text.len(),
        }
    }
}

/// Finds the end of the value at `start` in normalized text.
#[inline]
pub(crate) fn value_end(text: &[u8], start: usize) -> usize {
    match text.get(start) {
        Some(b'"') => string_end(text, start),
        Some(b'[' | b'{') => container_end(text, start),
        _ => {
            let length = tail(text, start).iter().position(|it| matches!(it, b',' | b']' | b'}'));
            length.map_or(text.len(), |length| start + length)
        }
    }
}

fn container_end(text: &[u8], start: usize) -> usize {
    let mut depth = 1_usize;
    let mut at = start + 1;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => {
                at = string_end(text, at);
                continue;
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth == 1 => return at + 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    text.len()
}
