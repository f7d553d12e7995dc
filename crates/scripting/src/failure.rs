//! Pure. The two ways in which a script fails: errors, which it can catch, and aborts.

use crate::limits::{
    MAX_BUFFER_BYTES, MAX_MEMORY_BYTES, MAX_REPLY_DEPTH, MAX_TEXT_BYTES, MAX_VALUES,
};

/// Why a script was stopped where Redis would have let it go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Abort {
    #[error("the script ran for too long")]
    Time,
    #[error(
        "not enough memory for the script ({} MiB, and {} MiB for one string or command)",
        MAX_MEMORY_BYTES >> 20,
        MAX_BUFFER_BYTES >> 20
    )]
    Memory,
    #[error("the script nests its calls too deeply")]
    Stack,
    #[error("the script's data or pattern is nested too deeply")]
    Nesting,
    #[error("the script passes too many values to or from a function (at most {MAX_VALUES})")]
    Values,
    #[error("a script has at most {MAX_TEXT_BYTES} bytes")]
    TextSize,
    #[error("the reply of the script is too long")]
    ReplySize,
    #[error("the reply of the script has more than {MAX_REPLY_DEPTH} levels")]
    ReplyDepth,
    #[error("{0} is not supported in scripts")]
    Unsupported(String),
    #[error("the interpreter failed: {0}")]
    Interpreter(String),
    /// The host's error reply.
    #[error("{0}")]
    Host(String),
}

impl Abort {
    /// The text of the error reply.
    pub(crate) fn into_text(self) -> String {
        match self {
            Self::Host(text) => text,
            Self::Time | Self::Memory | Self::ReplySize | Self::Values => {
                format!("ERR {self}; nothing was applied; let it do less at a time")
            }
            _ => format!("ERR {self}; nothing was applied"),
        }
    }
}

impl From<Abort> for mlua::Error {
    fn from(abort: Abort) -> Self {
        Self::external(abort)
    }
}

impl From<mlua::Error> for Abort {
    fn from(error: mlua::Error) -> Self {
        let mut cause = &error;
        while let mlua::Error::CallbackError { cause: inner, .. } = cause {
            cause = inner;
        }
        match cause {
            mlua::Error::MemoryError(_) => Self::Memory,
            other => other.downcast_ref().cloned().unwrap_or_else(|| {
                Self::Interpreter(other.to_string().lines().next().unwrap_or_default().to_owned())
            }),
        }
    }
}

/// Why a library function has no result.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The message of an error that Redis raises too, without its position.
    Error(Vec<u8>),
    Abort(Box<Abort>),
}

impl Failure {
    pub(crate) fn error(message: impl Into<Vec<u8>>) -> Self {
        Self::Error(message.into())
    }

    /// Lua's error for the argument at a position from 1. The name of the function depends on the
    /// call site, so it is filled in when the error is raised.
    pub(crate) fn bad_argument(position: usize, reason: impl AsRef<[u8]>) -> Self {
        let start = format!("bad argument #{position} to '?' (");
        Self::Error([start.as_bytes(), reason.as_ref(), b")"].concat())
    }
}

impl From<Abort> for Failure {
    fn from(abort: Abort) -> Self {
        Self::Abort(Box::new(abort))
    }
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        Abort::from(error).into()
    }
}
