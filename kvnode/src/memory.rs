//! Shell. A shard's memory budget, and the parts of it that each kind of work may use (ADR 37).

pub(crate) mod share;

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use shell::memory::MemoryBudget;

/// Buffers up to this size are not counted, so that small commands never touch the budget.
pub(crate) const UNCOUNTED_BYTES: usize = 64 << 10;
/// With this much, a command reaches its fixed limits first.
const MAX_COMMAND_BYTES: usize = 512 << 20;
/// The budget of a process without a memory limit.
pub(crate) const DEFAULT_BUDGET_BYTES: usize = 4 << 30;

/// The memory budget of a shard or a replica. Clones refer to the same budget.
#[derive(Clone, Debug)]
pub struct ShardMemory {
    /// The standing reservation of the running command. One is enough, because commands run one at
    /// a time, and the next waits until `shared` has room for what the last has left behind.
    pub(crate) command_bytes: usize,
    /// The rest of the budget. The other fields are parts of it.
    pub(crate) shared: MemoryBudget,
    /// Requests that are arriving or queued. They grow into this part, but never wait for it.
    pub(crate) requests: MemoryBudget,
    /// One request that has found no room in `requests`. It waits for all of this part, so it never
    /// has to wait again for the rest of its bytes.
    pub(crate) overflow: MemoryBudget,
    /// Replies that have not been sent. Within its capacity, commands run however full the budget
    /// is, because the memory may be held by requests that wait to run.
    pub(crate) replies: MemoryBudget,
    /// Contains `replies`, and limits how far they may exceed their capacity.
    replies_limit: MemoryBudget,
    /// Records on their way to another shard or to a backup.
    pub(crate) outgoing: MemoryBudget,
    /// Records from another shard that have not been stored yet.
    pub(crate) incoming: MemoryBudget,
}

impl ShardMemory {
    /// Divides a budget of `budget_bytes`. Requests and replies each get up to half of
    /// `max_clients_bytes`.
    pub(crate) fn new(budget_bytes: usize, max_clients_bytes: usize) -> Self {
        let command_bytes = (budget_bytes / 5 * 2).min(MAX_COMMAND_BYTES);
        let shared_bytes = budget_bytes - command_bytes;
        let shared = MemoryBudget::new(shared_bytes);
        let replies_limit = shared.part((shared_bytes / 3 * 2).min(max_clients_bytes / 2));
        Self {
            command_bytes,
            requests: shared.part((shared_bytes / 6).min(max_clients_bytes / 2)),
            overflow: shared.part(command_bytes / 8 * 3),
            replies: replies_limit.part(shared_bytes / 32),
            replies_limit,
            outgoing: shared.part(shared_bytes / 4),
            incoming: shared.part(shared_bytes / 4),
            shared,
        }
    }

    /// The size of the whole budget, in bytes.
    pub(crate) fn budget_bytes(&self) -> usize {
        self.command_bytes + self.shared.capacity()
    }

    /// Whether earlier replies have left room for the next command.
    #[inline]
    pub(crate) fn admits_command(&self) -> bool {
        !self.replies.is_overdrawn()
            || !(self.shared.is_overdrawn() || self.replies_limit.is_overdrawn())
    }

    /// Waits until [`Self::admits_command`] may have become true.
    pub(crate) async fn wait_for_admission(&self) {
        self.replies_limit.wait_while_overdrawn().await;
        tokio::select! {
            biased;
            () = self.shared.wait_while_overdrawn() => {}
            () = self.replies.wait_while_overdrawn() => {}
        }
    }

    /// Sums a count over the budgets that work waits for. A wait for `replies` is also one for
    /// `shared`.
    fn sum(&self, count: impl Fn(&MemoryBudget) -> u64) -> u64 {
        let Self { shared, overflow, replies_limit, outgoing, incoming, .. } = self;
        [shared, overflow, replies_limit, outgoing, incoming].into_iter().map(count).sum()
    }
}

impl Default for ShardMemory {
    fn default() -> Self {
        Self::new(DEFAULT_BUDGET_BYTES, usize::MAX)
    }
}

impl Collector for ShardMemory {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let gauges = [
            (
                "ringkv_memory_budget_bytes",
                "Size of the memory budget for requests, replies, writes and transfers.",
                self.budget_bytes() as u64,
            ),
            (
                "ringkv_memory_reserved_bytes",
                "Bytes of the memory budget that are reserved, including for the running command.",
                (self.command_bytes + self.shared.used()) as u64,
            ),
            (
                "ringkv_memory_waiting",
                "Commands and transfers that are waiting for memory.",
                self.sum(|budget| budget.n_waiting() as u64),
            ),
        ];
        for (name, help, value) in gauges {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX))?;
        }
        let help = "Times that a command or a transfer had to wait for memory.";
        let waits =
            encoder.encode_descriptor("ringkv_memory_waits", help, None, MetricType::Counter)?;
        ConstCounter::new(self.sum(MemoryBudget::n_waits)).encode(waits)
    }
}
