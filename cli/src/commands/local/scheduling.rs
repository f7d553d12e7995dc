//! Shell. CPU scheduling for the processes of a local cluster.

#[cfg(target_os = "linux")]
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadPriorityOsValue, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id,
};

/// Switches this thread, and everything it starts later, to batch scheduling. Otherwise the first
/// shard that the router writes to preempts the router, which then sends fewer commands per socket
/// write. Does nothing if the user has set a nice value.
///
/// See sched(7), `SCHED_BATCH`.
#[cfg(target_os = "linux")]
pub(super) fn use_batch_scheduling() {
    if rustix::process::getpriority_process(None) != Ok(0) {
        return;
    }
    let policy = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Batch);
    let nice_0 = ThreadPriority::Os(ThreadPriorityOsValue::default());
    if let Err(error) = set_thread_priority_and_policy(thread_native_id(), nice_0, policy) {
        tracing::debug!(%error, "cannot enable batch scheduling");
    }
}

/// Batch scheduling is only available on Linux.
#[cfg(not(target_os = "linux"))]
pub(super) const fn use_batch_scheduling() {}

/// The default number of router workers: half of the CPUs, leaving the rest for the shards. With
/// more workers, each would send fewer commands per socket write.
pub(super) fn router_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |cpus| cpus.get() / 2).max(1)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn batch_scheduling_is_inherited_unless_the_process_is_niced() {
        let expected = match rustix::process::getpriority_process(None) {
            Ok(0) => NormalThreadSchedulePolicy::Batch,
            _ => NormalThreadSchedulePolicy::Other,
        };
        let policy = std::thread::spawn(|| {
            use_batch_scheduling();
            std::thread::spawn(thread_priority::thread_schedule_policy).join()
        });
        let policy = policy.join().expect("a thread").expect("a thread").expect("a policy");
        assert_eq!(policy, ThreadSchedulePolicy::Normal(expected));
    }
}
