//! Pure. Patterns of KEYS and SCAN, as Redis reads them: `*`, `?`, `[a-c]`, `[^x]`, `\` quotes.

use std::cell::Cell;

use bytes::Bytes;

/// The steps that one pattern may take over all texts: a few tenths of a second.
const MAX_STEPS: usize = 64 << 20;
const TOO_EXPENSIVE: &str = "ERR the pattern takes too long to match; use a simpler one";

/// A pattern; every byte string is one. Matching takes at most pattern times text steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Glob {
    pattern: Bytes,
    steps_left: Cell<usize>,
}

impl Glob {
    /// The pattern in these bytes.
    pub fn new(pattern: &[u8]) -> Self {
        // More than two stars in a row mean what two do, wherever they stand, and take time.
        let mut kept = Vec::with_capacity(pattern.len());
        for byte in pattern {
            if *byte != b'*' || !kept.ends_with(b"**") {
                kept.push(*byte);
            }
        }
        Self { pattern: kept.into(), steps_left: Cell::new(MAX_STEPS) }
    }

    /// Whether the whole text fits.
    ///
    /// # Errors
    /// This pattern has used up its steps. The text of the error reply.
    pub fn matches(&self, text: &[u8]) -> Result<bool, &'static str> {
        let (mut pattern, mut rest) = (self.pattern.as_ref(), text);
        // Where to go on after a mismatch: behind the last star, which takes one byte more.
        let mut retry: Option<(&[u8], &[u8])> = None;
        loop {
            // A class may be as long as the rest of the pattern.
            let steps = if pattern.starts_with(b"[") { pattern.len() } else { 1 };
            self.steps_left.set(self.steps_left.get().checked_sub(steps).ok_or(TOO_EXPENSIVE)?);
            let fitting = match (pattern, rest) {
                ([b'*', after @ ..], _) => {
                    retry = Some((after, rest));
                    Some((after, rest))
                }
                ([], []) => return Ok(true),
                (_, []) => return Ok(false),
                (_, [byte, others @ ..]) => take_one(pattern, *byte).map(|after| (after, others)),
            };
            (pattern, rest) = match (fitting, retry) {
                (Some(next), _) => next,
                (None, Some((after, [_, from @ ..]))) => {
                    retry = Some((after, from));
                    (after, from)
                }
                (None, _) => return Ok(false),
            };
        }
    }
}

/// What follows the first part of a pattern, if that part fits the byte.
fn take_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', after @ ..] => Some(after),
        [b'[', b'^', class @ ..] => take_class(class, byte, false),
        [b'[', class @ ..] => take_class(class, byte, true),
        [b'\\', own, after @ ..] | [own, after @ ..] => (*own == byte).then_some(after),
    }
}

/// What follows a class, if it holds the byte or not, as wished; one that is not closed ends with
/// the pattern.
fn take_class(mut class: &[u8], byte: u8, wished: bool) -> Option<&[u8]> {
    let mut holds = false;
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
        holds |= (*low..=*high).contains(&byte);
        class = after;
    }
    (holds == wished).then_some(class)
}
