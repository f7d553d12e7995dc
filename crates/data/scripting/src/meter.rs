//! Shell. Enforces the time and memory limits of a script.
//!
//! Lua's allocator enforces the memory limit, and [`Buffer`] limits what is built outside of Lua.
//! The clock is checked by an instruction hook, and periodically inside library functions.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mlua::state::{GcIncParams, GcMode};
use mlua::{HookTriggers, Lua, VmState};
use shell::clock::thread_time;

use crate::failure::Abort;
use crate::limits::MAX_MEMORY_BYTES;
use crate::progress::Progress;

/// The default limit on CPU time, which does not advance while a process is paused or descheduled.
pub const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(5);
/// Limit on elapsed time, which includes waiting for the disk, as a multiple of the CPU limit.
const ELAPSED_TIME_FACTOR: u32 = 4;
/// A gap between two clock readings counts as at most this much elapsed time, because a longer one
/// may mean that the process was paused.
const MAX_COUNTED_GAP: Duration = Duration::from_millis(100);
/// Minimum time between samples. It spares short scripts the system call that reads the CPU time.
const MIN_SAMPLE_GAP: Duration = Duration::from_millis(5);

/// Maximum number of instructions between two clock readings.
const MAX_HOOK_INTERVAL: usize = 256;
/// Maximum memory that instructions can traverse between two clock readings. This bounds how far a
/// script can overrun its time.
const MAX_UNCHECKED_BYTES: usize = 1 << 30;
/// Maximum number of library function steps between two clock readings.
const MAX_UNCHECKED_STEPS: usize = 1_024;
/// Processing this many bytes counts as one step.
const BYTES_PER_STEP: usize = 16;

/// The most memory that a value takes in a table, with its key and besides the bytes of a string.
pub(crate) const MAX_VALUE_OVERHEAD_BYTES: usize = 512;
/// With at most this many calls in progress, a finalizer cannot reach Lua's limit of 200 C calls.
const MAX_UNPROTECTED_DEPTH: usize = 100;

/// Decides when a script is out of time.
#[derive(Debug)]
pub(crate) struct Timer {
    max_cpu_time: Duration,
    /// A lower limit on CPU time does not shorten the elapsed time that this one allows.
    initial_limit: Duration,
    last_sample: Instant,
    elapsed: Duration,
    /// The thread's CPU time at the first sample.
    first_cpu_time: Option<Duration>,
    /// The CPU time at the latest sample, or the equivalent of the elapsed time if that is more.
    used: Duration,
}

impl Timer {
    pub(crate) const fn new(max_cpu_time: Duration, now: Instant) -> Self {
        Self {
            max_cpu_time,
            initial_limit: max_cpu_time,
            last_sample: now,
            elapsed: Duration::ZERO,
            first_cpu_time: None,
            used: Duration::ZERO,
        }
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
        shell::busy::report(used);
        self.used = used.max(self.elapsed / ELAPSED_TIME_FACTOR);
        let max_elapsed = self.max_cpu_time.max(self.initial_limit) * ELAPSED_TIME_FACTOR;
        used > self.max_cpu_time || self.elapsed > max_elapsed
    }
}

/// The resources used by the running script.
#[derive(Debug)]
pub(crate) struct Meter {
    timer: RefCell<Timer>,
    n_unchecked_steps: Cell<usize>,
    hook_interval: Cell<usize>,
    max_memory_bytes: Cell<usize>,
    progress: Arc<Progress>,
}

impl Meter {
    pub(crate) fn new(progress: Arc<Progress>) -> Self {
        Self {
            timer: RefCell::new(Timer::new(DEFAULT_TIME_LIMIT, Instant::now())),
            n_unchecked_steps: Cell::new(0),
            hook_interval: Cell::new(0),
            max_memory_bytes: Cell::new(MAX_MEMORY_BYTES),
            progress,
        }
    }

    pub(crate) const fn progress(&self) -> &Arc<Progress> {
        &self.progress
    }

    /// Resets the timer for the next script.
    pub(crate) fn reset(&self, max_cpu_time: Duration) {
        *self.timer.borrow_mut() = Timer::new(max_cpu_time, Instant::now());
    }

    pub(crate) fn set_time_limit(&self, max_cpu_time: Duration) {
        self.timer.borrow_mut().max_cpu_time = max_cpu_time;
    }

    pub(crate) fn max_memory_bytes(&self) -> usize {
        self.max_memory_bytes.get()
    }

    pub(crate) fn set_max_memory_bytes(&self, n_bytes: usize) {
        self.max_memory_bytes.set(n_bytes);
    }

    pub(crate) fn check_time(&self) -> Result<(), Abort> {
        let now = Instant::now();
        let mut timer = self.timer.borrow_mut();
        let is_expired = timer.is_expired(now, thread_time);
        if timer.last_sample == now {
            self.progress.record(timer.used);
        }
        if self.progress.is_killed() {
            return Err(Abort::Killed);
        }
        if is_expired { Err(Abort::Time) } else { Ok(()) }
    }

    /// Accounts for one step of work on `n_bytes` in Rust code, which the hook cannot interrupt.
    #[inline]
    pub(crate) fn charge(&self, n_bytes: usize) -> Result<(), Abort> {
        let n_steps = self.n_unchecked_steps.get() + 1 + n_bytes / BYTES_PER_STEP;
        let should_check = n_steps > MAX_UNCHECKED_STEPS;
        self.n_unchecked_steps.set(if should_check { 0 } else { n_steps });
        if should_check { self.check_time() } else { Ok(()) }
    }

    /// Runs `build`, which creates Lua values of at most `max_bytes` and calls no script code.
    ///
    /// Under a memory limit, mlua makes a protected call for each string and each write to a table.
    /// The limit is therefore lifted if `build` cannot reach it.
    ///
    /// Nothing in `build` may then raise a Lua error, which would skip Rust's destructors. Any
    /// allocation can run finalizers. Lua suspends the hook for them, but they need stack space.
    pub(crate) fn allocate<T, E: From<mlua::Error>>(
        &self,
        lua: &Lua,
        max_bytes: usize,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        // The other half covers the growth of Lua's table of all strings.
        let fits = lua.used_memory().saturating_add(max_bytes) <= self.max_memory_bytes() / 2;
        if !fits || lua.inspect_stack(MAX_UNPROTECTED_DEPTH, |_| ()).is_some() {
            return build();
        }
        let limit = lua.set_memory_limit(0)?;
        let result = build();
        lua.set_memory_limit(limit)?;
        result
    }

    /// Installs the hook that aborts a script. Call this whenever memory usage may have grown.
    ///
    /// A single instruction can take time proportional to the memory in use: it may compare or
    /// concatenate the longest string, or call a C function on the largest table. The hook
    /// therefore runs more often as memory usage grows.
    pub(crate) fn adjust_hook(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        let interval = MAX_UNCHECKED_BYTES / lua.used_memory().next_power_of_two();
        let interval = interval.clamp(1, MAX_HOOK_INTERVAL);
        if interval == self.hook_interval.get() {
            return Ok(());
        }
        self.hook_interval.set(interval);
        let meter = Rc::clone(self);
        let triggers = HookTriggers::new().every_nth_instruction(interval as u32);
        lua.set_global_hook(triggers, move |lua, _| {
            meter.check_time()?;
            meter.adjust_hook(lua)?;
            Ok(VmState::Continue)
        })
    }

    /// Must be called after each garbage collection. A script that doubles its memory with every
    /// instruction would otherwise outgrow the hook's interval.
    pub(crate) fn after_collection(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        // Lua 5.1 does not collect when an allocation fails, so garbage must not reach the limit.
        // Schedule the next collection at twice the live memory, or halfway to the limit if sooner.
        let live = lua.used_memory().max(1);
        let percent = (live + self.max_memory_bytes()) / 2 * 100 / live;
        let pause = GcIncParams::default().pause(percent.clamp(105, 200) as i32);
        lua.gc_set_mode(GcMode::Incremental(pause));
        self.adjust_hook(lua)
    }
}

/// A size-limited buffer for output that a library function builds outside the Lua heap.
#[derive(Debug)]
pub(crate) struct Buffer<'a> {
    bytes: Vec<u8>,
    meter: &'a Meter,
}

impl<'a> Buffer<'a> {
    pub(crate) const fn new(meter: &'a Meter) -> Self {
        Self { bytes: Vec::new(), meter }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), Abort> {
        if self.bytes.len() + bytes.len() > self.meter.max_memory_bytes() / 2 {
            return Err(Abort::Memory);
        }
        self.bytes.extend_from_slice(bytes);
        self.meter.charge(bytes.len())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
impl Meter {
    pub(crate) fn hook_interval(&self) -> usize {
        self.hook_interval.get()
    }
}
