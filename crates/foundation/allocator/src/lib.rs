//! Shell. The memory allocator and its settings. This is a crate of its own so that it is
//! optimized even where the command line is not.

use std::env;
use std::os::unix::process::CommandExt as _;

use anyhow::Context as _;
use mimalloc::MiMalloc;

/// Replaces the glibc allocator, which grows per-thread heaps one page at a time, with a system
/// call for each.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// For how many milliseconds the allocator keeps freed memory. The default of one second keeps a
/// quarter of a small shard's memory when values are large.
const PURGE_DELAY_VARIABLE: &str = "MIMALLOC_PURGE_DELAY";
const SHORT_PURGE_DELAY: &str = "10";
/// Larger allocations are mapped on their own and unmapped when they are freed. Otherwise
/// small allocations reuse their memory, and keep much more of it resident than they need.
const MAX_POOLED_SIZE: (&str, &str) = ("MIMALLOC_ARENA_MAX_OBJECT_SIZE", "4MiB");
/// Below this limit, which only routers have, even the short delay keeps a quarter of the memory.
const SCARCE_BYTES: u64 = 256 << 20;
/// From this memory limit on, even each replica of a host has room for what the allocator keeps.
const AMPLE_BYTES: u64 = 4 << 30;

/// Makes the allocator return freed memory promptly if the memory limit is low. It reads its
/// settings before `main`, so this replaces the process. Child processes inherit the setting.
///
/// # Errors
/// Fails if the program cannot be executed again.
pub fn adapt_to_memory_limit() -> anyhow::Result<()> {
    match shell::memory::limit_bytes() {
        None | Some(AMPLE_BYTES..) => Ok(()),
        Some(..SCARCE_BYTES) => restart_with_delay("0"),
        Some(_) => release_promptly(),
    }
}

/// Like [`adapt_to_memory_limit`] under a low limit, for work that frees many large buffers.
///
/// # Errors
/// Fails if the program cannot be executed again.
pub fn release_promptly() -> anyhow::Result<()> {
    restart_with_delay(SHORT_PURGE_DELAY)
}

fn restart_with_delay(delay: &str) -> anyhow::Result<()> {
    if env::var_os(PURGE_DELAY_VARIABLE).is_some() {
        return Ok(());
    }
    let mut command = shell::program::command().context("cannot locate ringkv")?;
    command.envs([(PURGE_DELAY_VARIABLE, delay), MAX_POOLED_SIZE]);
    let error = command.args(env::args_os().skip(1)).exec();
    Err(error).context(format!("cannot restart; set {PURGE_DELAY_VARIABLE}={delay}"))
}
