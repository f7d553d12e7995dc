//! Pure. The error type of all subcommands: a message for the user and an exit code.

use std::{fmt, io};

use shell::exit;

/// An error with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    error: anyhow::Error,
}

impl Failure {
    /// The arguments are invalid.
    pub(crate) fn usage(text: impl fmt::Display) -> Self {
        Self { code: exit::USAGE, error: anyhow::anyhow!("{text}") }
    }

    /// A required resource, such as a cluster, a port or a file, is unavailable.
    pub(crate) fn unavailable(text: impl fmt::Display) -> Self {
        Self { code: exit::UNAVAILABLE, error: anyhow::anyhow!("{text}") }
    }

    /// Stored data is corrupt, or could not be read or written.
    pub(crate) fn storage(error: anyhow::Error) -> Self {
        Self { code: exit::STORAGE, error }
    }

    /// Any other error.
    pub(crate) fn other(text: impl fmt::Display) -> Self {
        Self { code: exit::FAILURE, error: anyhow::anyhow!("{text}") }
    }

    /// An error with an explicit exit code.
    pub(crate) const fn with_code(code: u8, error: anyhow::Error) -> Self {
        Self { code, error }
    }

    /// A router or the operator failed. A port that is in use counts as unavailable.
    pub(crate) fn from_process(error: anyhow::Error) -> Self {
        let port_is_taken = error.chain().any(|cause| {
            let cause = cause.downcast_ref::<io::Error>();
            cause.is_some_and(|cause| cause.kind() == io::ErrorKind::AddrInUse)
        });
        let code = if port_is_taken { exit::UNAVAILABLE } else { exit::FAILURE };
        Self { code, error }
    }

    /// The underlying error, if it has this type.
    pub(crate) fn cause<E: std::error::Error + Send + Sync + 'static>(&self) -> Option<&E> {
        self.error.downcast_ref()
    }

    pub(crate) const fn code(&self) -> u8 {
        self.code
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.error)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self { code: exit::FAILURE, error }
    }
}

impl From<bulk::Error> for Failure {
    fn from(error: bulk::Error) -> Self {
        use bulk::Error::{Output, SnapshotGone, Unavailable, Unreachable};
        let code = match error {
            Unreachable { .. } | Unavailable { .. } | SnapshotGone(_) => exit::UNAVAILABLE,
            Output(_) => exit::STORAGE,
            _ => exit::FAILURE,
        };
        Self { code, error: error.into() }
    }
}
