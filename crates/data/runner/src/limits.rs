//! Pure. Resource limits for a single command, script or transaction.

use std::time::Duration;

use commands::CommandError;
use ring::DatabaseSet;
use router_protocol::settings::Closed;

/// The error for a write that its shard has no room for.
pub const DISK_FULL: &str = resp::refusal!(
    "ERR disk full: only the volume's reserve is left, so writes that \
    grow the data are refused; enlarge the volume, add a shard, or delete keys (their space \
    is reclaimed within 30 seconds)"
);

/// What one request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a written value, in bytes.
    pub max_value_bytes: usize,
    /// Maximum size of the reply, in bytes.
    pub max_reply_bytes: usize,
    /// The memory that is reserved for the running request, in bytes.
    pub max_working_bytes: usize,
    /// Maximum bytes that a script or transaction may write before it is aborted.
    pub max_atomic_bytes: usize,
    /// The limit on CPU time.
    pub max_transaction_time: Duration,
    /// The databases in which the JSON commands exist.
    pub documents: DatabaseSet,
    /// The databases that the request may not use, because they are being filled.
    pub closed: Closed,
    /// See [`commands::Context::allows_prefix`].
    pub allows_prefix: bool,
    /// See [`commands::Context::pages_strings`].
    pub pages_strings: bool,
}

impl Limits {
    /// Aborts the request if it may not read, or write, in this database.
    #[cold]
    pub(crate) fn check_open(&self, database: u8, writes: bool) -> Result<(), CommandError> {
        self.closed.refusal(database, writes).map_or(Ok(()), |text| Err(CommandError::limit(text)))
    }

    /// The memory for elements of collections. An element of the largest size may count three
    /// times: in the head, in a lookup and in the reply.
    #[inline]
    pub(crate) fn max_element_bytes(&self) -> usize {
        self.max_working_bytes.max(3 * self.max_value_bytes)
    }

    /// The maximum size of a script's Lua heap.
    pub(crate) fn max_script_bytes(&self) -> usize {
        (self.max_working_bytes / 8 * 5).min(scripting::MAX_MEMORY_BYTES)
    }
}

/// The error for a request whose writes exceed `max_bytes`.
#[cold]
pub fn too_many_writes(max_bytes: usize) -> CommandError {
    CommandError::too_large(format!(
        "ERR a script or transaction may write at most {max_bytes} bytes; split it, or raise \
         --max-value-bytes above that"
    ))
}
