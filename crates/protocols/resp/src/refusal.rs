//! Pure. The errors for requests that Redis would have run, such as those beyond a limit.
//!
//! A client does not expect them, so it may have pipelined a deletion behind the request. Their
//! text has a mark by which shards and routers know to stop that pipeline. RESP has no error types,
//! and only the text passes unchanged through receipts, merged replies and other routers.

use std::borrow::Cow;
use std::fmt;

/// Builds the text of a [`Refusal`](crate::redis::Refusal) from a literal, for use in a constant.
#[macro_export]
macro_rules! refusal {
    ($reason:literal) => {
        concat!($reason, " (refused by ringkv)")
    };
}

const MARK: &str = refusal!("");
const UNDECLARED_KEYS: &str = "; the script used keys that it does not declare";

/// An error that Redis would not give. It holds the reason, which starts with an error code, and
/// displays as the text of the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal<T>(pub T);

impl<T: AsRef<str>> Refusal<T> {
    /// Adds that the refused script has used keys that its router cannot know.
    pub fn with_undeclared_keys(self) -> Refusal<String> {
        let reason = self.0.as_ref();
        Refusal(format!("{}{UNDECLARED_KEYS}", reason.strip_suffix(MARK).unwrap_or(reason)))
    }
}

impl<T: AsRef<str>> fmt::Display for Refusal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = self.0.as_ref();
        write!(f, "{reason}{}", if reason.contains(MARK) { "" } else { MARK })
    }
}

impl<T: AsRef<str>> From<Refusal<T>> for Cow<'static, str> {
    fn from(refusal: Refusal<T>) -> Self {
        refusal.to_string().into()
    }
}

/// Whether the text of an error is that of a [`Refusal`], to which nothing has been added.
pub fn is_bare_refusal(text: &str) -> bool {
    text.ends_with(MARK)
}

/// Whether the text of an error includes that of a [`Refusal`].
pub(crate) fn has_mark(text: &[u8]) -> bool {
    contains(text, MARK)
}

/// Whether a refusal, or its frame, was built [with](Refusal::with_undeclared_keys) such keys.
pub fn has_undeclared_keys(text: &[u8]) -> bool {
    contains(text, UNDECLARED_KEYS)
}

fn contains(text: &[u8], part: &str) -> bool {
    text.windows(part.len()).any(|window| window == part.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{is_refusal, is_refusal_frame};

    #[test]
    fn a_refusal_is_recognized_whatever_surrounds_it() {
        let text = Refusal("ERR too large").to_string();
        assert_eq!(text, refusal!("ERR too large"));
        assert_eq!(Refusal(&text).to_string(), text);
        assert!(is_refusal_frame(format!("-EXECABORT because of: {text}; advice\r\n").as_bytes()));
        assert!(is_refusal("ERR reply is over the limit of 9 bytes"));
        assert!(!is_refusal_frame(format!("+{text}\r\n").as_bytes()));
        assert!(!is_refusal("WRONGTYPE not a list"));
    }

    #[test]
    fn a_refusal_says_whether_its_keys_are_unknown() {
        let text = refusal!("ERR too slow");
        let extended = Refusal(text).with_undeclared_keys().to_string();
        assert!(is_bare_refusal(&extended) && has_undeclared_keys(extended.as_bytes()));
        assert!(!has_undeclared_keys(text.as_bytes()));
    }
}
