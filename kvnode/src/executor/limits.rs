//! Pure. Resource limits for a single command, script or transaction.

use std::time::Duration;

use commands::{CommandError, ShardSession};
use resp::redis::Reply;
use ring::DatabaseSet;
use router_protocol::settings::Closed;

use crate::Config;

/// Maximum bytes written by one script or transaction. Raised if a single value may be larger.
const MAX_ATOMIC_BYTES: usize = 128 << 20;
/// Maximum size of a write excluding its value: the key and bookkeeping.
const MAX_WRITE_OVERHEAD_BYTES: usize = 1 << 20;
/// Keeps a receipt within one string of a reply, and its commit within a frame.
const MAX_LOGGED_BYTES: usize = resp::MAX_BULK_BYTES - MAX_WRITE_OVERHEAD_BYTES;
/// The memory that a write needs for each key until it is committed, apart from the value.
const WRITTEN_KEY_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExecutorLimits {
    pub(crate) max_value_bytes: usize,
    pub(crate) max_reply_bytes: usize,
    /// The memory that is reserved for the running command.
    pub(crate) max_working_bytes: usize,
    /// Maximum size of uncommitted writes. Above it, commands wait.
    pub(crate) max_pending_bytes: usize,
    /// Maximum bytes that a script or transaction may write before it is aborted.
    pub(crate) max_atomic_bytes: usize,
    /// CPU time limit of one command, script or transaction.
    pub(crate) max_transaction_time: Duration,
    /// The databases that have the JSON commands, if those are neither all nor none. A request's
    /// header speaks only for its own database, and a script can select another.
    pub(crate) documents: Option<DatabaseSet>,
    /// The databases that a restore or an import is filling.
    pub(crate) closed: Closed,
    /// Whether the cluster version allows paged strings.
    pub(crate) pages_strings: bool,
}

impl ExecutorLimits {
    pub(crate) fn of(config: &Config) -> Self {
        let max_working_bytes = config.memory.command_bytes;
        let one_value_bytes = config.value_bytes_max + MAX_WRITE_OVERHEAD_BYTES;
        // The rest is for the value that is being read when the limit is reached.
        let reply_bytes = (max_working_bytes / 4 * 3).max(one_value_bytes);
        Self {
            max_value_bytes: config.value_bytes_max,
            max_reply_bytes: config.reply_bytes_max.min(reply_bytes),
            max_working_bytes,
            max_pending_bytes: config.pending_bytes_max,
            max_atomic_bytes: MAX_ATOMIC_BYTES.min(max_working_bytes / 8 * 5).max(one_value_bytes),
            max_transaction_time: config.script_time_max,
            documents: None,
            closed: Closed::NONE,
            pages_strings: false,
        }
    }

    /// Checks that a command may write this many keys.
    #[inline]
    pub(crate) fn check_written_keys(&self, n_keys: usize) -> Result<(), CommandError> {
        let limit = self.max_working_bytes / WRITTEN_KEY_BYTES;
        if n_keys <= limit {
            return Ok(());
        }
        Err(CommandError::limit(format!(
            "ERR a write to {n_keys} keys is over the limit of {limit}; send several commands"
        )))
    }

    /// The most that the writes of a request and its receipt may take together, in bytes.
    #[inline]
    pub(crate) fn max_logged_bytes(&self) -> usize {
        let with_one_value = self.max_atomic_bytes.saturating_add(self.max_value_bytes);
        (self.max_working_bytes / 8 * 5).max(with_one_value).min(MAX_LOGGED_BYTES)
    }

    /// The limits that apply to each request.
    #[inline]
    pub(crate) const fn per_request(&self) -> runner::Limits {
        runner::Limits {
            documents: DatabaseSet::ALL,
            closed: Closed::NONE,
            allows_prefix: true,
            pages_strings: self.pages_strings,
            max_value_bytes: self.max_value_bytes,
            max_reply_bytes: self.max_reply_bytes,
            max_working_bytes: self.max_working_bytes,
            max_atomic_bytes: self.max_atomic_bytes,
            max_transaction_time: self.max_transaction_time,
        }
    }

    /// The limits of the request that is running in `session`.
    #[inline]
    pub(crate) fn for_session(&self, session: &ShardSession) -> runner::Limits {
        let documents = match self.documents {
            Some(documents) if session.is_router => documents,
            _ if session.has_documents() => DatabaseSet::ALL,
            _ => DatabaseSet::EMPTY,
        };
        let is_bulk = || session.header.as_ref().is_some_and(|header| header.context.is_bulk);
        runner::Limits {
            documents,
            closed: if self.closed.is_any() && is_bulk() { Closed::NONE } else { self.closed },
            max_reply_bytes: self.max_reply_bytes.min(session.max_reply_bytes),
            ..self.per_request()
        }
    }
}

/// Checks that the peer can take the reply to a write, which must not commit otherwise.
pub(super) fn check_reply(session: &ShardSession, reply: &Reply) -> Result<(), CommandError> {
    let limit = session.max_reply_bytes;
    if reply.n_bytes() <= limit {
        return Ok(());
    }
    Err(CommandError::too_large(format!(
        "ERR reply is over the limit of {limit} bytes; nothing was applied; request less, or give \
         the router more memory (--max-clients-bytes)"
    )))
}

#[cfg(test)]
mod tests {
    use handoff::ClusterId;
    use net::link::MAX_FRAME_BYTES;

    use super::*;

    #[test]
    fn the_largest_commit_fits_in_a_wal_frame_and_a_replication_frame() {
        let mut config = Config::for_directory("kv-0".into(), ClusterId(1), "data".into());
        config.value_bytes_max = resp::MAX_BULK_BYTES;
        let limits = ExecutorLimits::of(&config);
        // A batch accepts commands until the pending limit, and the last can be of maximum size.
        let last = limits.max_atomic_bytes.max(config.decoder_limits().max_command_bytes);
        let last = last.max(limits.max_logged_bytes());
        assert!(limits.max_pending_bytes + last < MAX_FRAME_BYTES);
        assert!(u32::try_from(MAX_FRAME_BYTES).is_ok());
    }
}
