//! Pure. JSON documents, which are stored as normalized text (ADR 67).
//!
//! Normalized text has no white space, no duplicate members, and one spelling for each string and
//! number. A [`Path`] selects [`Value`]s, which are ranges of that text, and an [`Edit`] splices
//! it. No tree is built, because one can take many times the memory of its text.
//!
//! Stored text is not validated again. If it is damaged, results are meaningless, but every
//! function still returns.

#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod budget;
mod compare;
mod digits;
mod draft;
mod edit;
mod error;
mod finder;
mod format;
mod merge;
mod normalize;
mod number;
mod path;
mod pattern;
mod scan;
mod select;
mod string;
mod value;

pub use budget::{Allowance, Budget, Exhausted, MAX_DEPTH, MAX_FILTER_DEPTH, MAX_PATH_BYTES};
pub use compare::position;
pub use digits::keeps_numbers;
pub use draft::Draft;
pub use edit::{Edit, Elements};
pub use error::{Error, Syntax};
pub use format::Format;
pub use normalize::{Fragment, normalize};
pub use number::{Number, Operation};
pub use path::Path;
pub use select::{Document, select};
pub use string::quote;
pub use value::{Type, Value};

#[cfg(test)]
mod tests;
