//! Pure. Redis glob patterns for keys and channels: `*`, `?`, `[a-c]`, `[^x]` and `\` escapes.

use std::cell::Cell;

use bytes::Bytes;

/// Maximum matching steps of one command, summed over all patterns and texts. This many steps take
/// a few tenths of a second.
pub(crate) const MAX_STEPS: usize = 64 << 20;
const TOO_EXPENSIVE: &str =
    crate::refusal!("ERR the pattern takes too long to match; use a simpler one");

/// A glob pattern. Matching takes O(pattern length * text length) steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Glob {
    pattern: Bytes,
    steps_left: Cell<usize>,
}

impl Glob {
    /// Creates a pattern. Every byte string is a valid pattern.
    pub fn new(pattern: &[u8]) -> Self {
        // Shorten each run of stars to two, because longer runs match the same texts more slowly.
        // One would not do, because the first star may be escaped.
        let mut kept = Vec::with_capacity(pattern.len());
        for byte in pattern {
            if *byte != b'*' || !kept.ends_with(b"**") {
                kept.push(*byte);
            }
        }
        Self { pattern: kept.into(), steps_left: Cell::new(MAX_STEPS) }
    }

    /// Whether the pattern matches all of `text`.
    ///
    /// # Errors
    /// Returns the text of the error reply once the pattern has exhausted its step limit.
    pub fn matches(&self, text: &[u8]) -> Result<bool, &'static str> {
        matches(&self.pattern, text, &self.steps_left)
    }
}

/// Like [`Glob::matches`], with a budget that several patterns can share.
pub(crate) fn matches(
    mut pattern: &[u8],
    text: &[u8],
    steps_left: &Cell<usize>,
) -> Result<bool, &'static str> {
    let mut rest = text;
    // On a mismatch, backtrack to the last star and let it consume one more byte.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        // A class may be as long as the rest of the pattern.
        let steps = if pattern.starts_with(b"[") { pattern.len() } else { 1 };
        steps_left.set(steps_left.get().checked_sub(steps).ok_or(TOO_EXPENSIVE)?);
        let matched = match (pattern, rest) {
            ([b'*', after @ ..], _) => {
                retry = Some((after, rest));
                Some((after, rest))
            }
            ([], []) => return Ok(true),
            (_, []) => return Ok(false),
            (_, [byte, others @ ..]) => take_one(pattern, *byte).map(|after| (after, others)),
        };
        (pattern, rest) = match (matched, retry) {
            (Some(next), _) => next,
            (None, Some((after, [_, from @ ..]))) => {
                retry = Some((after, from));
                (after, from)
            }
            (None, _) => return Ok(false),
        };
    }
}

/// If the first element of `pattern` matches `byte`, returns the rest of the pattern.
fn take_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', after @ ..] => Some(after),
        [b'[', b'^', class @ ..] => take_class(class, byte, false),
        [b'[', class @ ..] => take_class(class, byte, true),
        [b'\\', own, after @ ..] | [own, after @ ..] => (*own == byte).then_some(after),
    }
}

/// Returns the pattern after a character class if the class accepts `byte`. `expected` is false
/// for a negated class. An unclosed class extends to the end of the pattern.
fn take_class(mut class: &[u8], byte: u8, expected: bool) -> Option<&[u8]> {
    let mut contains = false;
    loop {
        let (low, high, after) = match class {
            [] => break,
            [b']', after @ ..] => {
                class = after;
                break;
            }
            [b'\\', one, after @ ..] => (one, one, after),
            [one, b'-', other, after @ ..] => (one.min(other), one.max(other), after),
            [one, after @ ..] => (one, one, after),
        };
        contains |= (*low..=*high).contains(&byte);
        class = after;
    }
    (contains == expected).then_some(class)
}
