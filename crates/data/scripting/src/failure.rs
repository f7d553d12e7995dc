//! Pure. The two ways in which a script fails: catchable errors and uncatchable aborts.

use resp::redis::{MAX_SCRIPT_BYTES, Refusal};

use crate::limits::{
    MAX_BUFFER_BYTES, MAX_MEMORY_BYTES, MAX_REPLY_DEPTH, MAX_TEXT_BYTES, MAX_VALUES,
};

/// The reason for stopping a script that Redis would have allowed to continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Abort {
    #[error("the script ran for too long")]
    Time,
    #[error("Script killed by user request")]
    Killed,
    #[error(
        "not enough memory for the script ({} MiB, and {} MiB for one string or command)",
        MAX_MEMORY_BYTES >> 20,
        MAX_BUFFER_BYTES >> 20
    )]
    Memory,
    /// Like `Memory`, under a lower limit of this many bytes.
    #[error("not enough memory for the script ({0} bytes under the shard's memory limit)")]
    ShardMemory(usize),
    #[error("the script nests its calls too deeply")]
    Stack,
    #[error("the script's data or pattern is nested too deeply")]
    Nesting,
    #[error("the script passes too many values to or from a function (at most {MAX_VALUES})")]
    Values,
    #[error("loadstring and load are limited to {MAX_TEXT_BYTES} bytes")]
    TextSize,
    #[error("a script is limited to {MAX_SCRIPT_BYTES} bytes")]
    ScriptSize,
    #[error("the script takes too long to compile")]
    CompileTime,
    #[error("the names and descriptions of the functions are too long")]
    RegistrationSize,
    #[error("the reply of the script is too long")]
    ReplySize,
    #[error("the reply of the script has more than {MAX_REPLY_DEPTH} levels")]
    ReplyDepth,
    #[error("{0} is not supported in scripts")]
    Unsupported(String),
    #[error("the interpreter failed: {0}")]
    Interpreter(String),
    /// The host aborted the script with this error reply.
    #[error("{0}")]
    Host(String),
}

impl Abort {
    /// Like [`Self::into_text`], for a caller that cannot tell it from an error in the script.
    pub(crate) fn into_refusal(self) -> String {
        Refusal(self.into_text()).to_string()
    }

    /// Returns the text of the error reply.
    pub(crate) fn into_text(self) -> String {
        match self {
            Self::Host(text) => text,
            Self::Time => format!(
                "ERR {self}; nothing was applied; do less work per script, or raise \
                 --max-script-ms (node.maxScriptMilliseconds)"
            ),
            Self::Memory | Self::ShardMemory(_) | Self::ReplySize | Self::Values => {
                format!("ERR {self}; nothing was applied; do less work per script")
            }
            Self::ScriptSize | Self::CompileTime => {
                format!("ERR {self}; nothing was applied; split the script")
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

/// The failure of a library function.
#[derive(Debug)]
pub(crate) enum LibraryError {
    /// A catchable error that Redis also raises. The message excludes the source position.
    Error(Vec<u8>),
    Abort(Box<Abort>),
}

impl LibraryError {
    pub(crate) fn error(message: impl Into<Vec<u8>>) -> Self {
        Self::Error(message.into())
    }

    /// Builds Lua's "bad argument" error for a 1-based position. The function name depends on the
    /// call site, so it is filled in when the error is raised.
    pub(crate) fn bad_argument(position: usize, reason: impl AsRef<[u8]>) -> Self {
        let start = format!("bad argument #{position} to '?' (");
        Self::Error([start.as_bytes(), reason.as_ref(), b")"].concat())
    }
}

impl From<Abort> for LibraryError {
    fn from(abort: Abort) -> Self {
        Self::Abort(Box::new(abort))
    }
}

impl From<mlua::Error> for LibraryError {
    fn from(error: mlua::Error) -> Self {
        Abort::from(error).into()
    }
}
