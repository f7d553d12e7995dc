//! Pure. The options of SCAN.

use crate::{Command, is_keyword};

use super::{Glob, NOT_AN_INTEGER, SYNTAX_ERROR, parse_integer};

/// How many keys SCAN looks at where the client does not say.
const DEFAULT_COUNT: usize = 10;

/// Which keys SCAN returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanOptions {
    /// They fit this pattern.
    pub pattern: Option<Glob>,
    /// Their values are of this type, as TYPE calls it.
    pub kind: Option<&'static str>,
}

/// The types of values. None is of [`NO_TYPE`].
const TYPES: [&str; 2] = ["string", "hash"];
const NO_TYPE: &str = "other";

impl ScanOptions {
    /// Whether the key is to be returned, with a value of that type.
    ///
    /// # Errors
    /// As [`Glob::matches`].
    pub fn fit(&self, key: &[u8], kind: &str) -> Result<bool, &'static str> {
        if self.kind.is_some_and(|wanted| wanted != kind) {
            return Ok(false);
        }
        self.pattern.as_ref().map_or(Ok(true), |pattern| pattern.matches(key))
    }

    /// Reads `[MATCH p] [COUNT n] [TYPE t]` from a word on; gives the count too.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(command: &Command, first: usize) -> Result<(Self, usize), &'static str> {
        let (mut options, mut count) = (Self::default(), DEFAULT_COUNT);
        let mut words = command.args().skip(first);
        while let Some(word) = words.next() {
            let value = words.next().ok_or(SYNTAX_ERROR)?;
            if is_keyword(word, "MATCH") {
                options.pattern = (value != b"*").then(|| Glob::new(value));
            } else if is_keyword(word, "TYPE") {
                let known = TYPES.into_iter().find(|name| is_keyword(value, name));
                options.kind = Some(known.unwrap_or(NO_TYPE));
            } else if is_keyword(word, "COUNT") {
                count = parse_count(value)?;
            } else {
                return Err(SYNTAX_ERROR);
            }
        }
        Ok((options, count))
    }
}

/// How many keys to look at, 1 at least.
///
/// # Errors
/// The text of the error reply.
pub fn parse_count(word: &[u8]) -> Result<usize, &'static str> {
    let count = parse_integer(word).ok_or(NOT_AN_INTEGER)?;
    usize::try_from(count).ok().filter(|count| *count > 0).ok_or(SYNTAX_ERROR)
}
