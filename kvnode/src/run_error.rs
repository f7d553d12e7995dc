//! Pure. Why a node could not start, or ended.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

use shell::exit;
use store::OpenError;

/// Why a node could not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Another process listens there.
    #[error(
        "{purpose} port: {address} is in use by another process; stop that one, or choose another \
         address with {option}"
    )]
    AddressInUse {
        /// For what.
        purpose: &'static str,
        /// Where.
        address: SocketAddr,
        /// The option that says where.
        option: &'static str,
    },
    /// The operating system lets nobody listen there.
    #[error("{purpose} port: cannot listen on {address}: {source}; choose another with {option}")]
    Listen {
        /// For what.
        purpose: &'static str,
        /// Where.
        address: SocketAddr,
        /// The option that says where.
        option: &'static str,
        /// What the operating system said.
        source: io::Error,
    },
    /// The data directory could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The data directory is another server's, or its records do not fit together.
    #[error("{0:#}")]
    Refused(anyhow::Error),
    /// Threads or handlers could not be made.
    #[error("cannot start: {0}")]
    Start(#[source] io::Error),
    /// A part of the process ended by itself.
    #[error("the {part} ended by itself: {reason}")]
    Ended {
        /// Which part.
        part: &'static str,
        /// Why, if it said so.
        reason: String,
    },
}

impl RunError {
    /// The exit code that says so to a supervisor.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::AddressInUse { .. } | Self::Listen { .. } => exit::UNAVAILABLE,
            Self::Open(_) | Self::Refused(_) => exit::STORAGE,
            Self::Start(_) | Self::Ended { .. } => exit::FAILURE,
        }
    }

    pub(crate) fn ended(part: &'static str, reason: &dyn Display) -> Self {
        Self::Ended { part, reason: reason.to_string() }
    }
}
