//! Pure. Errors observed by test clients, and their classification.

use serde::{Deserialize, Serialize};

/// The kind of an error, from the client's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// `-TRYAGAIN`: refused after a bounded wait, and not applied.
    TryAgain,
    /// `-LOADING`: refused, and not applied.
    Loading,
    /// `-ERR disk full`: refused, and not applied.
    DiskFull,
    /// `-ERR outcome unknown`: a write that may or may not have been applied.
    OutcomeUnknown,
    /// Any other unexpected reply.
    #[serde(rename = "answer")]
    UnexpectedReply,
    /// The connection failed, broke or timed out.
    Connection,
}

impl ErrorKind {
    /// Classifies an error reply by its prefix.
    #[must_use]
    pub fn from_reply(text: &str) -> Self {
        let prefixes = [
            ("TRYAGAIN", Self::TryAgain),
            ("LOADING", Self::Loading),
            ("ERR disk full", Self::DiskFull),
            ("ERR outcome unknown", Self::OutcomeUnknown),
        ];
        let found = prefixes.iter().find(|(prefix, _)| text.starts_with(prefix));
        found.map_or(Self::UnexpectedReply, |(_, kind)| *kind)
    }

    /// Whether the error guarantees that the command was not applied.
    #[must_use]
    pub const fn is_refusal(self) -> bool {
        matches!(self, Self::TryAgain | Self::Loading | Self::DiskFull)
    }
}

/// An error that a client observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientError {
    /// The kind of error.
    pub kind: ErrorKind,
    /// The keys involved; empty if the client could not connect.
    pub keys: Vec<String>,
    /// When the operation was called, in Unix milliseconds.
    pub called_ms: u64,
    /// When the error arrived, in Unix milliseconds.
    #[serde(rename = "answered_ms")]
    pub replied_ms: u64,
    /// A description of the operation and its result.
    pub text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_prefix() {
        assert_eq!(ErrorKind::from_reply("TRYAGAIN kv-1 is down"), ErrorKind::TryAgain);
        assert_eq!(ErrorKind::from_reply("ERR unknown command"), ErrorKind::UnexpectedReply);
        assert!(ErrorKind::from_reply("ERR disk full").is_refusal());
        assert!(!ErrorKind::from_reply("ERR outcome unknown: x").is_refusal());
    }
}
