//! Pure. What one command, script or transaction may take.

use std::time::Duration;

use crate::Config;

/// The processor time of one command or transaction. All other clients of the shard wait that long.
pub(crate) const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(2);
/// The bytes that one script or transaction may write, unless a single value may be larger.
const MAX_ATOMIC_BYTES: usize = 128 << 20;
/// What a write takes beside its value, at most: the key, and bookkeeping.
const MAX_WRITE_OVERHEAD_BYTES: usize = 1 << 20;

/// What commands may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExecutorLimits {
    /// The longest value.
    pub(crate) max_value_bytes: usize,
    /// The longest reply to one command.
    pub(crate) max_reply_bytes: usize,
    /// How much may wait to be committed; past it commands wait.
    pub(crate) max_pending_bytes: usize,
    /// The most that a script or a transaction may write; past it, it is aborted.
    pub(crate) max_atomic_bytes: usize,
    /// See [`MAX_TRANSACTION_TIME`].
    pub(crate) max_transaction_time: Duration,
}

impl ExecutorLimits {
    /// The limits of a server with this configuration.
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            max_value_bytes: config.value_bytes_max,
            max_reply_bytes: config.reply_bytes_max,
            max_pending_bytes: config.pending_bytes_max,
            max_atomic_bytes: MAX_ATOMIC_BYTES
                .max(config.value_bytes_max + MAX_WRITE_OVERHEAD_BYTES),
            max_transaction_time: MAX_TRANSACTION_TIME,
        }
    }
}

#[cfg(test)]
mod tests {
    use handoff::ClusterId;
    use net::link::MAX_FRAME_BYTES;

    use super::*;

    #[test]
    fn the_largest_commit_fits_a_frame_of_the_journal_and_of_replication() {
        let mut config = Config::for_directory("kv-0".into(), ClusterId(1), "data".into());
        config.value_bytes_max = resp::MAX_BULK_BYTES;
        let limits = ExecutorLimits::of(&config);
        // A batch takes commands until too much is pending, so the last one may be the largest.
        let last = limits.max_atomic_bytes.max(config.decoder_limits().max_command_bytes);
        assert!(limits.max_pending_bytes + last < MAX_FRAME_BYTES);
        assert!(u32::try_from(MAX_FRAME_BYTES).is_ok());
    }
}
