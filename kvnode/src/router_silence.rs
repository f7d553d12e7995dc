//! Shell. Detects that no router reaches a leader. Each router sends `RINGKV.WATCH` every second to
//! each shard that owns ranges, so such a shard is never without commands for long.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ring::RangeSet;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::executor::{ControlRequest, ControlSender};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Silence is measured in checks that the data thread has answered. By the clock, a long script or
/// a pause of the process would look like silence too.
const MAX_SILENT_CHECKS: u32 = 6;

/// Keeps `lacks_routers` up to date until the data thread ends.
pub(crate) async fn watch(
    requests: ControlSender,
    owned: watch::Receiver<RangeSet>,
    lacks_routers: Arc<AtomicBool>,
) {
    let mut previous = 0;
    let mut n_silent_checks = 0_u32;
    loop {
        sleep(CHECK_INTERVAL).await;
        let (counted, count) = oneshot::channel();
        let _ = requests.send(ControlRequest::CountCommands { counted });
        let Ok(n_commands) = count.await else { return };
        let is_silent = n_commands == previous && !owned.borrow().is_empty();
        previous = n_commands;
        n_silent_checks = if is_silent { n_silent_checks.saturating_add(1) } else { 0 };
        lacks_routers.store(n_silent_checks >= MAX_SILENT_CHECKS, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_only_while_the_shard_owns_ranges_and_could_answer() {
        let (requests, mut received) = mpsc::unbounded_channel();
        let owned = watch::Sender::new(RangeSet::default());
        let lacks_routers = Arc::new(AtomicBool::new(false));
        tokio::spawn(watch(requests, owned.subscribe(), Arc::clone(&lacks_routers)));
        let mut answer = async |n_checks: u32, n_commands: u64| {
            for _ in 0..n_checks {
                let Some(ControlRequest::CountCommands { counted }) = received.recv().await else {
                    panic!("expected a check");
                };
                counted.send(n_commands).unwrap();
                sleep(CHECK_INTERVAL * 100).await;
            }
            lacks_routers.load(Relaxed)
        };
        assert!(!answer(MAX_SILENT_CHECKS, 0).await, "routers need not know an empty shard");
        owned.send_replace(RangeSet::full());
        assert!(!answer(MAX_SILENT_CHECKS - 1, 0).await, "the data thread was busy");
        assert!(answer(1, 0).await);
        assert!(!answer(1, 1).await);
    }
}
