//! Pure. The fatal errors of a shard process, and their exit codes.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

use handoff::ClusterId;
use shell::exit;
use store::OpenError;

use crate::ownership::VolumeError;

/// The reason that a shard failed to start or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Another process is listening on the address.
    #[error(
        "{purpose} port: {address} is in use by another process; stop it, or choose another \
         address with {option}"
    )]
    AddressInUse {
        /// What the port is used for.
        purpose: &'static str,
        /// The requested address.
        address: SocketAddr,
        /// The command-line option that sets the address.
        option: &'static str,
    },
    /// Binding the address failed for another reason.
    #[error("{purpose} port: cannot listen on {address}: {source}; choose another with {option}")]
    Listen {
        /// What the port is used for.
        purpose: &'static str,
        /// The requested address.
        address: SocketAddr,
        /// The command-line option that sets the address.
        option: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// The data directory could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A file of a replica is corrupt or missing. Its host rebuilds it if that is safe.
    #[error(transparent)]
    DamagedReplica(OpenError),
    /// The data directory is locked, belongs to another shard or is inconsistent.
    #[error("{0:#}")]
    Refused(anyhow::Error),
    /// Threads or signal handlers could not be created.
    #[error("cannot start: {0}")]
    Start(#[source] io::Error),
    /// A component of the process stopped unexpectedly.
    #[error("the {part} stopped unexpectedly: {reason}")]
    Ended {
        /// The component's name.
        part: &'static str,
        /// The reason it reported, if any.
        reason: String,
    },
}

impl RunError {
    /// Returns the process exit code for this error.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::AddressInUse { .. } | Self::Listen { .. } => exit::UNAVAILABLE,
            Self::Open(_) | Self::Refused(_) => exit::STORAGE,
            Self::DamagedReplica(_) => exit::DAMAGED,
            Self::Start(_) | Self::Ended { .. } => exit::FAILURE,
        }
    }

    /// Returns the cluster that the data directory belongs to, if that is why it was refused.
    #[must_use]
    pub fn other_cluster(&self) -> Option<ClusterId> {
        let Self::Refused(error) = self else { return None };
        match error.downcast_ref()? {
            VolumeError::OtherCluster { found, .. } => Some(*found),
            _ => None,
        }
    }

    pub(crate) fn ended(part: &'static str, reason: &dyn Display) -> Self {
        Self::Ended { part, reason: reason.to_string() }
    }
}
