//! Pure. Why a document, a path or an edit is refused. RedisJSON's wording is kept where it has
//! the same error.

use crate::budget::{Exhausted, MAX_DEPTH, MAX_FILTER_DEPTH, MAX_PATH_BYTES};

/// Why an operation failed. The texts have no error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is not JSON.
    #[error("{reason} at line {line} column {column}")]
    Syntax {
        /// What is wrong.
        reason: Syntax,
        /// Counts from 1.
        line: usize,
        /// Counts bytes from 1.
        column: usize,
    },
    /// The text, or the result of an edit, is nested too deeply.
    #[error("recursion limit exceeded: a document may have at most {MAX_DEPTH} levels; flatten it")]
    TooDeep,
    /// The result would be larger than this many bytes.
    #[error("the document would be over the limit of {0} bytes (max value size)")]
    TooLarge(usize),
    /// The path is malformed.
    #[error("Error occurred at position {position}, expected {expected}")]
    Path {
        /// Counts bytes from 0, in the form of the path that starts with `$`.
        position: usize,
        /// What would be valid there.
        expected: &'static str,
    },
    /// The path is over one of its limits.
    #[error(
        "a path may have at most {MAX_PATH_BYTES} bytes and {MAX_FILTER_DEPTH} levels of filters \
         and parentheses; simplify it"
    )]
    PathTooComplex,
    /// The regular expressions of a path would take too much memory or time.
    #[error("the regular expressions are too large, or search too long a string; simplify them")]
    PatternTooCostly,
    /// The path selects more than this many values.
    #[error("the path matches more than {0} values; use a narrower path or a slice")]
    TooManyMatches(usize),
    /// A member can be added only at a path of single names and indexes.
    #[error("wrong static path")]
    NotStatic,
    /// The element to replace does not exist.
    #[error("array index out of range")]
    NoSuchElement,
    /// The position of an insertion is outside the array.
    #[error("index out of bounds")]
    OutOfBounds,
    /// The result of an operation on two integers does not fit in 64 bits.
    #[error("numeric overflow; use a floating-point operand, such as 1.0")]
    Overflow,
    /// The result of an operation is infinite or undefined.
    #[error("result is not a number")]
    NotANumber,
    /// The budget has stopped the work.
    #[error("the work is over its limit")]
    Exhausted,
}

impl From<Exhausted> for Error {
    fn from(_: Exhausted) -> Self {
        Self::Exhausted
    }
}

/// A way in which text is not JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its message")]
pub enum Syntax {
    #[error("EOF while parsing a value")]
    EndInValue,
    #[error("EOF while parsing a string")]
    EndInString,
    #[error("EOF while parsing a list")]
    EndInArray,
    #[error("EOF while parsing an object")]
    EndInObject,
    #[error("expected value")]
    ExpectedValue,
    #[error("expected ident")]
    ExpectedWord,
    #[error("expected `:`")]
    ExpectedColon,
    #[error("expected `,` or `]`")]
    ExpectedElement,
    #[error("expected `,` or `}}`")]
    ExpectedMember,
    #[error("key must be a string")]
    ExpectedName,
    #[error("trailing comma")]
    TrailingComma,
    #[error("trailing characters")]
    TrailingCharacters,
    #[error("invalid number")]
    InvalidNumber,
    #[error("number out of range")]
    NumberOutOfRange,
    #[error("invalid escape")]
    InvalidEscape,
    #[error("invalid unicode code point")]
    InvalidUnicode,
    #[error("control character (\\u0000-\\u001F) found while parsing a string")]
    ControlCharacter,
}
