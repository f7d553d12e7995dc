//! Shell. The pacer, which says how long a store's background tasks must pause after each step
//! (ADR 60).
//!
//! Each [`Task`] has a priority, which gives it a share of the time. On a busy shard, the tasks of
//! one priority get at most [`MAX_FULL_SHARES`] such shares together. That bounds the sum of all
//! background work. A pause follows from the task's own step, so no task waits for the step of
//! another, and none starves. Reads from the disk also count against one common rate.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// What a random read counts for. The pacer allows 512 a second, a sixth of a small cloud disk.
pub const RANDOM_READ_BYTES: u64 = 16 << 10;
const READ_BYTES_PER_SECOND: u32 = 8 << 20;
/// For how long unused reads are saved up, so that key counts catch up quickly after a bulk load.
const READ_BURST: Duration = Duration::from_secs(32);
/// If more tasks of one priority are active on a busy shard, they divide this many shares.
const MAX_FULL_SHARES: u32 = 2;
/// The command rate from which a shard is busy.
const BUSY_COMMANDS_PER_SECOND: f64 = 1_000.0;
/// The least interval between two samples of that rate.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Whether clients compete with background work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    /// They send few commands, or none.
    #[default]
    Quiet,
    /// They need the CPU.
    Busy,
}

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Frees the space of dead records in SSTs, or of dead blobs on a full volume or after a trim.
    TableGarbage,
    /// Frees the pages of deleted collections.
    PageGarbage,
    /// Deletes flushed keys, or indexes small databases.
    Databases,
    /// Removes keys that expired long ago, or whose space is needed.
    LateExpiry,
    /// Rewrites SSTs for a purge that is late.
    LatePurge,
    /// Reads a range for its next owner.
    Handoff,
    /// Deletes a range that has been handed off.
    Trim,
    /// Reads a snapshot or the base of an archive.
    Backup,
    /// Counts keys that have never been counted.
    FirstCount,
    /// Rewrites SSTs for a purge that is on time.
    Purge,
    /// Rewrites the SSTs of an earlier format.
    Migration,
    /// Estimates the dead records in SSTs.
    GarbageEstimate,
    /// Looks for dead blobs.
    BlobCheck,
    /// Looks for pages that no key refers to.
    PageCheck,
    /// Drops stale entries from the expiry index.
    Pruning,
    /// Measures a database that has a limit, after a change too small to exceed it.
    DatabaseSize,
    /// Counts keys again after writes.
    Recount,
    /// Checks whether the expiry index is worth pruning.
    PruningCheck,
    /// Measures a volume.
    VolumeSize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Priority {
    /// Disk space or a deadline depends on it.
    Urgent,
    /// It is finite, and somebody waits for its end.
    Awaited,
    /// It has a distant deadline.
    Scheduled,
    /// It may find nothing to do.
    Routine,
    /// It only refreshes a figure.
    Optional,
}

impl Priority {
    /// The ratio of a pause to the step before it. An awaited task measures only the CPU time of
    /// its reads, which is a fraction of what it costs the other processes too.
    const fn pause_factor(self, load: Load) -> u32 {
        match (self, load) {
            (Self::Urgent, _) => 1,
            (Self::Awaited, Load::Quiet) => 0,
            (Self::Awaited, Load::Busy) => 24,
            (Self::Scheduled, Load::Quiet) => 4,
            (Self::Scheduled, Load::Busy) => 9,
            (Self::Routine, Load::Quiet) => 30,
            (Self::Routine, Load::Busy) => 50,
            (Self::Optional, Load::Quiet) => 100,
            (Self::Optional, Load::Busy) => 500,
        }
    }
}

impl Task {
    const COUNT: usize = Self::VolumeSize as usize + 1;

    const fn priority(self) -> Priority {
        match self {
            Self::TableGarbage
            | Self::PageGarbage
            | Self::Databases
            | Self::LateExpiry
            | Self::LatePurge => Priority::Urgent,
            Self::Handoff | Self::Trim | Self::Backup | Self::FirstCount => Priority::Awaited,
            Self::Purge | Self::Migration => Priority::Scheduled,
            Self::GarbageEstimate
            | Self::BlobCheck
            | Self::PageCheck
            | Self::Pruning
            | Self::DatabaseSize => Priority::Routine,
            Self::Recount | Self::PruningCheck | Self::VolumeSize => Priority::Optional,
        }
    }

    /// The pauses that the task may put off. A quiet shard counts for 30 s after a bulk load.
    const fn burst(self, load: Load) -> Duration {
        Duration::from_secs(match (self, load) {
            (Self::Recount, Load::Quiet) => 3_000,
            (Self::Recount, Load::Busy) => 5,
            (Self::FirstCount, Load::Busy) => 2,
            _ => 0,
        })
    }
}

/// The pauses of one task under one load. Times count from the creation of the pacer.
#[derive(Clone, Copy, Default)]
struct Account {
    /// When they have all elapsed.
    paid_at: Duration,
    /// The task's priority, and until when it is expected to take another step.
    active: Option<(Priority, Duration)>,
}

#[derive(Default)]
struct Schedule {
    /// By [`Load`], and then by [`Task`].
    accounts: [[Account; Task::COUNT]; 2],
    /// When the pauses for all reads have elapsed.
    reads_paid_at: Duration,
    count_commands: Option<Box<dyn Fn() -> u64 + Send>>,
    /// When the commands were last counted, and their number then.
    sample: (Duration, u64),
    load: Load,
}

impl Schedule {
    fn load(&mut self, now: Duration) -> Load {
        let (sampled_at, n_earlier) = self.sample;
        let elapsed = now.saturating_sub(sampled_at);
        if elapsed >= SAMPLE_INTERVAL
            && let Some(count_commands) = &self.count_commands
        {
            self.sample = (now, count_commands());
            let rate = self.sample.1.saturating_sub(n_earlier) as f64 / elapsed.as_secs_f64();
            self.load = if rate >= BUSY_COMMANDS_PER_SECOND { Load::Busy } else { Load::Quiet };
        }
        self.load
    }

    fn charge(&mut self, task: Task, load: Load, work: Duration, now: Duration) -> Duration {
        let (priority, burst) = (task.priority(), task.burst(load));
        let accounts = &mut self.accounts[load as usize];
        accounts[task as usize].active = None;
        let rivals = accounts.iter().filter_map(|account| account.active);
        let n_rivals = rivals.filter(|(other, until)| *other == priority && *until > now).count();
        let n_shares =
            if load == Load::Busy { MAX_FULL_SHARES.max(n_rivals as u32 + 1) } else { 0 };
        let period = work.saturating_mul(priority.pause_factor(load) + 1);
        let period = period.max(period.saturating_mul(n_shares) / MAX_FULL_SHARES);
        let account = &mut accounts[task as usize];
        // A task without a burst may cut a pause short, and does not owe the rest.
        let start = if burst.is_zero() { now } else { now.max(account.paid_at) };
        account.paid_at = start + (period - work);
        account.active = Some((priority, account.paid_at + period));
        account.paid_at.saturating_sub(now + burst)
    }

    fn charge_read(&mut self, n_bytes: u64, now: Duration) -> Duration {
        let pause = Duration::from_secs(n_bytes) / READ_BYTES_PER_SECOND;
        self.reads_paid_at = self.reads_paid_at.max(now) + pause;
        self.reads_paid_at.saturating_sub(now + READ_BURST)
    }
}

/// Paces the background work of one store. Its clones share their state. The default one is for a
/// store in memory, and does not limit reads.
#[derive(Clone)]
pub struct Pacer {
    schedule: Arc<Mutex<Schedule>>,
    created: Instant,
    limits_reads: bool,
}

impl Default for Pacer {
    fn default() -> Self {
        Self { schedule: Arc::default(), created: Instant::now(), limits_reads: false }
    }
}

impl std::fmt::Debug for Pacer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Pacer").finish_non_exhaustive()
    }
}

impl Pacer {
    pub(crate) fn for_disk() -> Self {
        Self { limits_reads: true, ..Self::default() }
    }

    /// Derives the load from a running total of commands. Until then, the shard is quiet.
    pub fn watch_clients(&self, count_commands: impl Fn() -> u64 + Send + 'static) {
        let mut schedule = self.schedule.lock();
        schedule.sample = (self.created.elapsed(), count_commands());
        schedule.count_commands = Some(Box::new(count_commands));
    }

    /// Records a step that has taken `work`, and returns the pause that must follow it.
    pub fn pause_after(&self, task: Task, work: Duration) -> Duration {
        let (mut schedule, now) = (self.schedule.lock(), self.created.elapsed());
        let load = schedule.load(now);
        schedule.charge(task, load, work, now)
    }

    /// Like [`Self::pause_after`], for a task that judges the load itself. A step that has taken no
    /// time returns what is left of the pauses that the task has put off.
    pub fn pause_under(&self, load: Load, task: Task, work: Duration) -> Duration {
        self.schedule.lock().charge(task, load, work, self.created.elapsed())
    }

    /// Records bytes that were read although no client has asked for them, and returns how long
    /// their reader must pause. Later reads by others do not prolong that pause.
    pub fn pause_after_read(&self, n_bytes: u64) -> Duration {
        if !self.limits_reads {
            return Duration::ZERO;
        }
        self.schedule.lock().charge_read(n_bytes, self.created.elapsed())
    }
}

#[cfg(test)]
mod tests;
