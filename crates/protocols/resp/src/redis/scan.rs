//! Pure. Parses and applies the MATCH, COUNT and TYPE options of SCAN.

use bytes::Bytes;

use crate::{Command, is_keyword};

use super::{DataType, Glob, NOT_AN_INTEGER, SYNTAX_ERROR, parse_integer};

/// The number of keys that SCAN examines without a COUNT option.
const DEFAULT_COUNT: usize = 10;

/// The filters that select which keys SCAN returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanOptions {
    /// The pattern that keys must match.
    pub pattern: Option<Glob>,
    /// The type that values must have, as named by TYPE.
    pub kind: Option<&'static str>,
}

/// Stands for the name of an unknown type, and matches no key.
const NO_TYPE: &str = "other";

impl ScanOptions {
    /// Whether a key whose value has the type `kind` passes the filters.
    ///
    /// # Errors
    /// Fails if [`Glob::matches`] does.
    pub fn matches(&self, key: &[u8], kind: &str) -> Result<bool, &'static str> {
        if self.kind.is_some_and(|wanted| wanted != kind) {
            return Ok(false);
        }
        self.pattern.as_ref().map_or(Ok(true), |pattern| pattern.matches(key))
    }

    /// Returns the MATCH and TYPE options of a valid SCAN, with their values.
    pub fn filter_arguments(scan: &Command) -> Vec<Bytes> {
        let names = (2..scan.len()).step_by(2).filter(|position| !scan.arg_is(*position, "COUNT"));
        let positions = names.flat_map(|position| [position, position + 1]);
        positions.filter_map(|position| scan.arg_bytes(position)).collect()
    }

    /// Parses `[MATCH p] [COUNT n] [TYPE t]` from argument `first` into the filters and the count.
    ///
    /// # Errors
    /// Returns the text of the error reply if an option is invalid.
    pub fn parse(command: &Command, first: usize) -> Result<(Self, usize), &'static str> {
        let (mut options, mut count) = (Self::default(), DEFAULT_COUNT);
        let mut words = command.args().skip(first);
        while let Some(word) = words.next() {
            let value = words.next().ok_or(SYNTAX_ERROR)?;
            if is_keyword(word, "MATCH") {
                options.pattern = (value != b"*").then(|| Glob::new(value));
            } else if is_keyword(word, "TYPE") {
                options.kind = Some(DataType::parse(value).map_or(NO_TYPE, DataType::name));
            } else if is_keyword(word, "COUNT") {
                count = parse_count(value)?;
            } else {
                return Err(SYNTAX_ERROR);
            }
        }
        Ok((options, count))
    }
}

/// Parses the value of a COUNT option.
///
/// # Errors
/// Returns the text of the error reply unless `word` is a positive integer.
pub fn parse_count(word: &[u8]) -> Result<usize, &'static str> {
    let count = parse_integer(word).ok_or(NOT_AN_INTEGER)?;
    usize::try_from(count).ok().filter(|count| *count > 0).ok_or(SYNTAX_ERROR)
}
