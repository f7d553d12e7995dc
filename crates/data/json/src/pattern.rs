//! Pure. The regular expressions of filters. A search cannot be interrupted, and its time is at
//! most proportional to the size of the expression times that of the string, so both are limited.

use regex_lite::{Regex, RegexBuilder};

use crate::budget::Budget;
use crate::error::Error;

/// The library does not tell the size of a compiled expression, so these limits are tried in turn.
const SIZE_CLASSES: [usize; 4] = [1 << 10, 4 << 10, 16 << 10, MAX_PATTERN_BYTES];
/// Maximum size of one compiled expression, in bytes.
pub(crate) const MAX_PATTERN_BYTES: usize = 64 << 10;
/// Maximum product of the sizes of a compiled expression and of a string, in bytes.
const MAX_SEARCH_COST: usize = 1 << 30;

/// A compiled regular expression.
#[derive(Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    /// An upper bound on its size.
    pub(crate) n_bytes: usize,
}

impl Pattern {
    /// Returns `None` if the expression is invalid or too large.
    pub(crate) fn compile(source: &[u8]) -> Option<Self> {
        let source = str::from_utf8(source).ok().filter(|it| it.len() <= MAX_PATTERN_BYTES)?;
        SIZE_CLASSES.into_iter().find_map(|n_bytes| {
            let regex = RegexBuilder::new(source).size_limit(n_bytes).build().ok()?;
            Some(Self { regex, n_bytes })
        })
    }

    /// Whether any part of `content` matches.
    pub(crate) fn is_in(&self, content: &[u8], budget: &mut dyn Budget) -> Result<bool, Error> {
        let cost = self.n_bytes.saturating_mul(content.len());
        if cost > MAX_SEARCH_COST {
            return Err(Error::PatternTooCostly);
        }
        budget.spend(cost)?;
        Ok(str::from_utf8(content).is_ok_and(|content| self.regex.is_match(content)))
    }
}
