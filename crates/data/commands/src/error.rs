//! Pure. The ways in which a command fails.

use std::borrow::Cow;

use resp::redis::{Refusal, Reply, is_bare_refusal};
use store::StoreError;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
const INTERRUPTED: &str = "TRYAGAIN a key is unavailable; the command was not applied";

/// Why a command failed. A failed command has applied nothing.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// An error that Redis would also return, as reply text starting with the error code.
    #[error("{0}")]
    Redis(Cow<'static, str>),
    /// The key holds another data type. Redis would also return this error.
    #[error("{WRONG_TYPE}")]
    WrongType,
    /// Redis would have succeeded, but the command hit a ringkv limit or an unsupported feature.
    #[error("{0}")]
    Limit(Cow<'static, str>),
    /// Like [`Self::Limit`], but some Redis servers refuse the call too, because they lack the
    /// command or are out of memory. A script may therefore catch the error.
    #[error("{0}")]
    Refused(Cow<'static, str>),
    /// Like [`Self::Limit`], for the size of a reply, of a copy or of a transaction's writes. The
    /// request may succeed in parts.
    #[error("{0}")]
    TooLarge(Cow<'static, str>),
    /// The keyspace cannot provide a record now. Its owner knows why, and discards the results.
    #[error("{INTERRUPTED}")]
    Interrupted,
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl CommandError {
    /// Creates a [`Self::Limit`] error.
    pub fn limit(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Limit(text.into())
    }

    /// Creates a [`Self::Refused`] error.
    pub fn refused(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Refused(text.into())
    }

    /// Creates a [`Self::TooLarge`] error.
    pub fn too_large(text: impl Into<Cow<'static, str>>) -> Self {
        Self::TooLarge(text.into())
    }

    /// Whether the error aborts the enclosing script or transaction. These continue after an error
    /// that Redis would also return.
    pub const fn aborts(&self) -> bool {
        !matches!(self, Self::Redis(_) | Self::WrongType)
    }

    /// Adds to a refusal that its script has used keys that the request does not declare.
    #[must_use]
    pub fn with_undeclared_keys(mut self) -> Self {
        if let Self::Limit(text) | Self::Refused(text) | Self::TooLarge(text) = &mut self {
            *text = Refusal(&*text).with_undeclared_keys().0.into();
        }
        self
    }

    /// Converts the error into an error reply.
    pub fn into_reply(self) -> Reply {
        Reply::Error(self.into_text())
    }

    /// Converts the error into the text of an error reply. One that Redis would not return becomes
    /// a [`Refusal`], which stops its client's pipeline.
    pub fn into_text(self) -> Cow<'static, str> {
        match self {
            Self::Redis(text) => text,
            Self::Limit(text) | Self::Refused(text) | Self::TooLarge(text) => Refusal(text).into(),
            Self::Interrupted => INTERRUPTED.into(),
            Self::WrongType => WRONG_TYPE.into(),
            Self::Store(error) => {
                let error = error.or_fatal();
                tracing::debug!(%error, "a command read damaged data");
                Refusal(format!("ERR {error}; see the server log")).into()
            }
        }
    }
}

impl From<&'static str> for CommandError {
    fn from(text: &'static str) -> Self {
        Cow::from(text).into()
    }
}

impl From<String> for CommandError {
    fn from(text: String) -> Self {
        Cow::from(text).into()
    }
}

impl From<Cow<'static, str>> for CommandError {
    fn from(text: Cow<'static, str>) -> Self {
        if is_bare_refusal(&text) { Self::Limit(text) } else { Self::Redis(text) }
    }
}

impl From<btree::Corrupt> for CommandError {
    fn from(error: btree::Corrupt) -> Self {
        StoreError::Corrupt(error.to_string()).into()
    }
}
