//! Pure. Validates JSON text and normalizes it, in one pass.
//!
//! Most input is normalized already, so it is copied in long runs, which end only where the
//! output differs.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use crate::budget::{Allowance, Budget, MAX_DEPTH};
use crate::error::{Error, Syntax};
use crate::scan::{between, plain_end, string_end, tail, value_end};
use crate::string::{escape, read_escape};
use crate::value::Value;

/// Positions in the output are kept in 32 bits.
const MAX_OUTPUT_BYTES: usize = 1 << 31;
/// A decimal number with at most this many digits is the shortest text for its `f64`.
const MAX_EXACT_DIGITS: usize = 15;
/// The budget hears of the work in portions of this many bytes of input.
const PORTION_BYTES: usize = 64 << 10;

/// Returns the normalized form of JSON text. A duplicate member keeps its first position and its
/// last value.
///
/// # Errors
/// Fails if the text is not JSON, or is nested more than [`MAX_DEPTH`] levels deep.
pub fn normalize(text: &[u8]) -> Result<Vec<u8>, Error> {
    Fragment::parse(text, &mut { Allowance::UNLIMITED }).map(Fragment::into_text)
}

/// A normalized value that is not part of a document yet.
#[derive(Clone, Debug)]
pub struct Fragment {
    pub(crate) text: Vec<u8>,
    /// The levels of arrays and objects in the input.
    pub(crate) depth: usize,
}

impl Fragment {
    /// Like [`normalize`], within a budget.
    pub fn parse(input: &[u8], budget: &mut dyn Budget) -> Result<Self, Error> {
        let max_bytes = budget.max_document_bytes().min(MAX_OUTPUT_BYTES);
        let mut parser = Parser {
            input,
            at: 0,
            copied: 0,
            spent: 0,
            out: Vec::with_capacity(input.len().min(max_bytes)),
            members: Vec::new(),
            depth: 0,
            max_bytes,
            budget,
        };
        if let Err(error) = str::from_utf8(input) {
            parser.at = error.valid_up_to();
            return Err(parser.error(Syntax::InvalidUnicode));
        }
        parser.value(0)?;
        if parser.next_token().is_some() {
            return Err(parser.error(Syntax::TrailingCharacters));
        }
        parser.check_budget()?;
        parser.flush();
        parser.out.shrink_to_fit();
        Ok(Self { text: parser.out, depth: parser.depth })
    }

    /// The value.
    pub fn value(&self) -> Value<'_> {
        Value::root(&self.text)
    }

    /// The normalized text.
    pub fn into_text(self) -> Vec<u8> {
        self.text
    }
}

struct Parser<'a> {
    input: &'a [u8],
    at: usize,
    /// The input from here up to `at` belongs at the end of `out`, but has not been copied yet.
    copied: usize,
    /// The position up to which the budget has counted the input.
    spent: usize,
    out: Vec<u8>,
    /// For each member of the open objects, the hash of its name and its position in the output.
    members: Vec<(u32, u32)>,
    depth: usize,
    max_bytes: usize,
    budget: &'a mut dyn Budget,
}

impl Parser<'_> {
    #[cold]
    fn error(&self, reason: Syntax) -> Error {
        let read = between(self.input, 0, self.input.len().min(self.at + 1));
        let line_start = memchr::memrchr(b'\n', read).map_or(0, |at| at + 1);
        let line = 1 + memchr::memchr_iter(b'\n', read).count();
        Error::Syntax { reason, line, column: read.len() - line_start }
    }

    fn check_budget(&mut self) -> Result<(), Error> {
        self.budget.spend(self.at - self.spent)?;
        self.spent = self.at;
        if self.output_bytes() <= self.max_bytes {
            Ok(())
        } else {
            Err(Error::TooLarge(self.max_bytes))
        }
    }

    fn peek(&self) -> Option<u8> {
        self.input.get(self.at).copied()
    }

    const fn output_bytes(&self) -> usize {
        self.out.len() + self.at - self.copied
    }

    fn flush(&mut self) {
        self.drop_from(self.at);
    }

    /// Leaves the input from `start` up to the current position out of the output.
    fn drop_from(&mut self, start: usize) {
        self.out.extend_from_slice(between(self.input, self.copied, start));
        self.copied = self.at;
    }

    /// Skips white space, and returns the byte after it.
    #[inline]
    fn next_token(&mut self) -> Option<u8> {
        let start = self.at;
        while let Some(b' ' | b'\n' | b'\t' | b'\r') = self.peek() {
            self.at += 1;
        }
        if self.at > start {
            self.drop_from(start);
        }
        self.peek()
    }

    fn value(&mut self, depth: usize) -> Result<(), Error> {
        if self.at - self.spent > PORTION_BYTES {
            self.check_budget()?;
        }
        match self.next_token() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'[' | b'{') if depth == MAX_DEPTH => Err(Error::TooDeep),
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            Some(b't') => self.word(b"true"),
            Some(b'f') => self.word(b"false"),
            Some(b'n') => self.word(b"null"),
            Some(_) => Err(self.error(Syntax::ExpectedValue)),
            None => Err(self.error(Syntax::EndInValue)),
        }
    }

    fn word(&mut self, word: &[u8]) -> Result<(), Error> {
        for expected in word {
            match self.peek() {
                Some(byte) if byte == *expected => self.at += 1,
                Some(_) => return Err(self.error(Syntax::ExpectedWord)),
                None => return Err(self.error(Syntax::EndInValue)),
            }
        }
        Ok(())
    }

    /// Moves to the next child of a container, or past its `closer`. Returns whether there is one.
    #[inline]
    fn next_child(&mut self, closer: u8, is_first: bool) -> Result<bool, Error> {
        let reason = match self.next_token() {
            Some(byte) if byte == closer => {
                self.at += 1;
                return Ok(false);
            }
            Some(_) if is_first => return Ok(true),
            Some(b',') => {
                self.at += 1;
                match self.next_token() {
                    Some(byte) if byte == closer => Syntax::TrailingComma,
                    Some(_) => return Ok(true),
                    None => Syntax::EndInValue,
                }
            }
            Some(_) if closer == b']' => Syntax::ExpectedElement,
            Some(_) => Syntax::ExpectedMember,
            None if closer == b']' => Syntax::EndInArray,
            None => Syntax::EndInObject,
        };
        Err(self.error(reason))
    }

    fn array(&mut self, depth: usize) -> Result<(), Error> {
        self.depth = self.depth.max(depth);
        self.at += 1;
        let mut is_first = true;
        while self.next_child(b']', is_first)? {
            self.value(depth)?;
            is_first = false;
        }
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<(), Error> {
        self.depth = self.depth.max(depth);
        let start = self.output_bytes();
        let first = self.members.len();
        self.at += 1;
        while self.next_child(b'}', self.members.len() == first)? {
            self.name()?;
            match self.next_token() {
                Some(b':') => self.at += 1,
                Some(_) => return Err(self.error(Syntax::ExpectedColon)),
                None => return Err(self.error(Syntax::EndInObject)),
            }
            self.value(depth)?;
        }
        let members = self.members.get_mut(first..).unwrap_or_default();
        members.sort_unstable_by_key(|(hash, _)| *hash);
        if !members.is_sorted_by(|left, right| left.0 < right.0) {
            self.remove_duplicates(start, first)?;
        }
        self.members.truncate(first);
        Ok(())
    }

    fn name(&mut self) -> Result<(), Error> {
        if self.peek() != Some(b'"') {
            return Err(self.error(Syntax::ExpectedName));
        }
        let input_start = self.at;
        let start = self.output_bytes();
        self.string()?;
        let name = if self.copied <= input_start {
            between(self.input, input_start, self.at)
        } else {
            self.flush();
            tail(&self.out, start)
        };
        let position = u32::try_from(start).map_err(|_| Error::TooLarge(self.max_bytes))?;
        self.members.push((FixedState::default().hash_one(name) as u32, position));
        Ok(())
    }

    /// Rewrites the object from `start` to the end of the output, if any of its names are equal.
    /// Its members start at index `first`, and are sorted by hash.
    #[cold]
    fn remove_duplicates(&mut self, start: usize, first: usize) -> Result<(), Error> {
        self.flush();
        self.budget.spend(self.out.len() - start)?;
        let out = &self.out;
        let name = |at: u32| between(out, at as usize, string_end(out, at as usize));
        let members = self.members.get_mut(first..).unwrap_or_default();
        let mut has_duplicates = false;
        // Each entry becomes the first and the last position of a name, or else `DROPPED`.
        const DROPPED: (u32, u32) = (u32::MAX, u32::MAX);
        for same_hash in members.chunk_by_mut(|left, right| left.0 == right.0) {
            same_hash.sort_unstable_by_key(|(_, at)| (name(*at), *at));
            for same_name in same_hash.chunk_by_mut(|left, right| name(left.1) == name(right.1)) {
                let [kept, others @ ..] = same_name else { continue };
                *kept = (kept.1, others.last().map_or(kept.1, |last| last.1));
                has_duplicates |= !others.is_empty();
                others.fill(DROPPED);
            }
        }
        if !has_duplicates {
            return Ok(());
        }
        members.sort_unstable();
        let mut object = Vec::new();
        for (_, at) in members.iter().take_while(|entry| **entry != DROPPED) {
            let at = *at as usize;
            object.push(if object.is_empty() { b'{' } else { b',' });
            object.extend_from_slice(between(out, at, value_end(out, string_end(out, at) + 1)));
        }
        self.out.truncate(start);
        self.out.append(&mut object);
        self.out.push(b'}');
        Ok(())
    }

    fn string(&mut self) -> Result<(), Error> {
        self.at += 1;
        loop {
            self.at = plain_end(self.input, self.at);
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => self.escape()?,
                Some(_) => return Err(self.error(Syntax::ControlCharacter)),
                None => return Err(self.error(Syntax::EndInString)),
            }
        }
    }

    fn escape(&mut self) -> Result<(), Error> {
        let start = self.at;
        match read_escape(tail(self.input, start)) {
            Ok((character, 2)) if character != '/' => self.at += 2,
            Ok((character, length)) => {
                self.at += length;
                self.drop_from(start);
                escape(character.encode_utf8(&mut [0; 4]).as_bytes(), &mut self.out);
            }
            Err(reason) => {
                self.at += 1;
                return Err(self.error(reason));
            }
        }
        Ok(())
    }

    /// Skips at least one digit, and returns how many.
    fn digits(&mut self) -> Result<usize, Error> {
        let count = tail(self.input, self.at).iter().take_while(|it| it.is_ascii_digit()).count();
        self.at += count;
        match (count, self.peek()) {
            (0, Some(_)) => Err(self.error(Syntax::InvalidNumber)),
            (0, None) => Err(self.error(Syntax::EndInValue)),
            _ => Ok(count),
        }
    }

    fn number(&mut self) -> Result<(), Error> {
        let start = self.at;
        self.at += usize::from(self.peek() == Some(b'-'));
        let unsigned = tail(self.input, self.at);
        if let [b'0', b'0'..=b'9', ..] = unsigned {
            self.at += 1;
            return Err(self.error(Syntax::InvalidNumber));
        }
        let mut n_digits = self.digits()?;
        let has_fraction = self.peek() == Some(b'.');
        if has_fraction {
            self.at += 1;
            n_digits += self.digits()?;
        }
        let has_exponent = matches!(self.peek(), Some(b'e' | b'E'));
        if has_exponent {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }
        let text = between(self.input, start, self.at);
        let is_normalized = match text {
            _ if has_exponent => false,
            [.., b'.', b'0'] => n_digits <= MAX_EXACT_DIGITS,
            [.., b'0'] if has_fraction => false,
            // Smaller numbers are written with an exponent.
            _ if has_fraction => n_digits <= MAX_EXACT_DIGITS && !unsigned.starts_with(b"0.00000"),
            b"-0" => false,
            _ => {
                n_digits <= MAX_EXACT_DIGITS
                    || parse::<i64>(text).is_some()
                    || parse::<u64>(text).is_some()
            }
        };
        if !is_normalized {
            let Some(float) = parse::<f64>(text).filter(|it| it.is_finite()) else {
                self.at -= 1;
                return Err(self.error(Syntax::NumberOutOfRange));
            };
            self.drop_from(start);
            self.out.extend_from_slice(ryu::Buffer::new().format(float).as_bytes());
        }
        Ok(())
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
