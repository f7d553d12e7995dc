//! Shell. Keeps a script within its time and memory.
//!
//! Lua's allocator enforces the memory limit, and [`Buffer`] bounds what is built outside of it.
//! The clock is read by a hook between instructions, and by library functions as they work.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mlua::{HookTriggers, Lua, VmState};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use crate::failure::Abort;
use crate::limits::{MAX_BUFFER_BYTES, MAX_MEMORY_BYTES};

/// The most instructions, so that an endless loop ends the same way on any machine.
const MAX_INSTRUCTIONS: usize = 20_000_000;

/// Processor time, which does not advance while the process is paused or the machine is busy.
const MAX_CPU_TIME: Duration = Duration::from_millis(500);
/// Elapsed time, which includes waiting for the disk.
const MAX_ELAPSED_TIME: Duration = Duration::from_secs(2);
/// A longer gap between two readings of the clock may be a pause, and counts only this much.
const MAX_COUNTED_GAP: Duration = Duration::from_millis(100);
/// Reading the processor time is a system call, which short scripts never make.
const MIN_SAMPLE_GAP: Duration = Duration::from_millis(5);

/// The most instructions between two readings of the clock.
const MAX_HOOK_INTERVAL: usize = 256;
/// The most steps of library functions between two readings of the clock.
const MAX_UNCHECKED_STEPS: usize = 1_024;
/// Handling so many bytes counts as one step.
const BYTES_PER_STEP: usize = 16;

/// Decides when a script is out of time.
#[derive(Debug)]
pub(crate) struct Timer {
    last_sample: Instant,
    elapsed: Duration,
    /// The processor time of the thread at the first sample.
    first_cpu_time: Option<Duration>,
}

impl Timer {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { last_sample: now, elapsed: Duration::ZERO, first_cpu_time: None }
    }

    pub(crate) fn is_expired(&mut self, now: Instant, cpu_time: impl FnOnce() -> Duration) -> bool {
        let gap = now.saturating_duration_since(self.last_sample);
        if gap < MIN_SAMPLE_GAP {
            return false;
        }
        self.last_sample = now;
        self.elapsed += gap.min(MAX_COUNTED_GAP);
        let cpu_time = cpu_time();
        let used = cpu_time.saturating_sub(*self.first_cpu_time.get_or_insert(cpu_time));
        used > MAX_CPU_TIME || self.elapsed > MAX_ELAPSED_TIME
    }
}

/// What the running script has used. Only one thread uses it at a time, but mlua wants `Sync`.
#[derive(Debug)]
pub(crate) struct Bounds {
    timer: Mutex<Timer>,
    n_instructions: AtomicUsize,
    n_unchecked_steps: AtomicUsize,
    hook_interval: AtomicUsize,
}

impl Bounds {
    pub(crate) fn new() -> Self {
        Self {
            timer: Mutex::new(Timer::new(Instant::now())),
            n_instructions: AtomicUsize::new(0),
            n_unchecked_steps: AtomicUsize::new(0),
            hook_interval: AtomicUsize::new(0),
        }
    }

    /// Starts counting for another script.
    pub(crate) fn reset(&self) {
        *self.timer.lock() = Timer::new(Instant::now());
        self.n_instructions.store(0, Ordering::Relaxed);
    }

    /// Takes back instructions that did the work of a library function.
    pub(crate) fn refund_instructions(&self, count: usize) {
        let n_instructions = self.n_instructions.load(Ordering::Relaxed).saturating_sub(count);
        self.n_instructions.store(n_instructions, Ordering::Relaxed);
    }

    pub(crate) fn check_time(&self) -> Result<(), Abort> {
        let is_expired = self.timer.lock().is_expired(Instant::now(), thread_cpu_time);
        if is_expired { Err(Abort::Time) } else { Ok(()) }
    }

    /// Accounts for a step of work on so many bytes, where no hook sees the time go by.
    #[inline]
    pub(crate) fn charge(&self, n_bytes: usize) -> Result<(), Abort> {
        // A load and a store are several times faster than an atomic addition.
        let n_steps = self.n_unchecked_steps.load(Ordering::Relaxed) + 1 + n_bytes / BYTES_PER_STEP;
        let is_due = n_steps > MAX_UNCHECKED_STEPS;
        self.n_unchecked_steps.store(if is_due { 0 } else { n_steps }, Ordering::Relaxed);
        if is_due { self.check_time() } else { Ok(()) }
    }

    /// Sets the hook that ends a script; to be called whenever its memory may have grown.
    ///
    /// One instruction can take time in proportion to the memory in use: it may compare or
    /// concatenate the longest string, or call a C function on the largest table. So the more
    /// memory is in use, the more often the hook runs.
    pub(crate) fn adjust_hook(self: &Arc<Self>, lua: &Lua) -> mlua::Result<()> {
        let interval = MAX_MEMORY_BYTES / lua.used_memory().next_power_of_two();
        let interval = interval.clamp(1, MAX_HOOK_INTERVAL);
        if interval == self.hook_interval.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.hook_interval.store(interval, Ordering::Relaxed);
        let bounds = Arc::clone(self);
        let triggers = HookTriggers::new().every_nth_instruction(interval as u32);
        lua.set_global_hook(triggers, move |lua, _| {
            if bounds.n_instructions.fetch_add(interval, Ordering::Relaxed) > MAX_INSTRUCTIONS {
                return Err(Abort::Time.into());
            }
            bounds.check_time()?;
            bounds.adjust_hook(lua)?;
            Ok(VmState::Continue)
        })
    }

    /// To be called at the end of each garbage collection, which is how a script that doubles its
    /// memory with each instruction is noticed in time.
    pub(crate) fn after_collection(self: &Arc<Self>, lua: &Lua) -> mlua::Result<()> {
        // Lua 5.1 does not collect when an allocation fails, so garbage must not reach the limit:
        // the next collection is due at twice the live memory, or halfway to the limit.
        let live = lua.used_memory().max(1);
        let percent = (live + MAX_MEMORY_BYTES) / 2 * 100 / live;
        lua.gc_set_pause(percent.clamp(105, 200) as i32);
        self.adjust_hook(lua)
    }
}

/// Bytes that a library function builds outside of the interpreter.
#[derive(Debug)]
pub(crate) struct Buffer<'a> {
    bytes: Vec<u8>,
    bounds: &'a Bounds,
}

impl<'a> Buffer<'a> {
    pub(crate) const fn new(bounds: &'a Bounds) -> Self {
        Self { bytes: Vec::new(), bounds }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), Abort> {
        if self.bytes.len() + bytes.len() > MAX_BUFFER_BYTES {
            return Err(Abort::Memory);
        }
        self.bytes.extend_from_slice(bytes);
        self.bounds.charge(bytes.len())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
impl Bounds {
    pub(crate) fn hook_interval(&self) -> usize {
        self.hook_interval.load(Ordering::Relaxed)
    }
}
