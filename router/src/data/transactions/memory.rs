//! Shell. The limits of a transaction, and its share of the router's memory budget.
//!
//! An attempt waits for memory only before it has any, and before it has locked a key. If it later
//! needs more than is free, it starts over. Its memory is therefore freed whatever else is waiting.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use runner::{Budget, Limits};
use tokio::time::sleep;

use crate::Config;
use crate::data::thread::Thread;
use crate::memory::{Account, Denied, Lane, Need, Usage};

/// The most that a transaction may read and write, and use while it runs, with ample memory.
const MAX_FETCHED_BYTES: usize = 64 << 20;
const MAX_WRITTEN_BYTES: usize = 32 << 20;
const MAX_WORKING_BYTES: usize = 512 << 20;
/// The room for keys and bookkeeping beside a value of the largest size.
const OVERHEAD_BYTES: usize = 1 << 20;

/// Requests may fill their half of the budget while they wait for transactions, which must
/// therefore draw on the half for replies.
const NEED: Need = Need::Reply { may_queue: true, is_urgent: false };

/// The limits of a batch. One value fits, unless it takes a quarter of the router's budget.
pub(super) fn budget(config: &Config, max_value_bytes: usize) -> Budget {
    let quarter = config.clients_bytes_max / 4;
    let one_value = max_value_bytes + OVERHEAD_BYTES;
    Budget {
        max_fetched_bytes: MAX_FETCHED_BYTES.max(one_value).min(quarter),
        max_written_bytes: MAX_WRITTEN_BYTES.min(quarter / 2).max(one_value).min(quarter),
    }
}

/// The limits of one request.
pub(super) fn limits(config: &Config, max_value_bytes: usize) -> Limits {
    let budget = budget(config, max_value_bytes);
    Limits {
        max_value_bytes,
        max_reply_bytes: budget.max_fetched_bytes,
        max_working_bytes: MAX_WORKING_BYTES.min(config.clients_bytes_max / 4),
        max_atomic_bytes: budget.max_written_bytes,
        max_transaction_time: config.script_time_max,
        documents: ring::DatabaseSet::EMPTY,
        closed: router_protocol::settings::Closed::NONE,
        allows_prefix: true,
        pages_strings: false,
    }
}

/// The memory of one attempt, which is released on drop.
pub(super) struct Reservation {
    account: Account,
    /// The allowances of the batch's clients, which need no permission.
    pub(super) free_bytes: usize,
    charged_bytes: usize,
    /// The most that the budget is certain to grant at some time.
    max_bytes: usize,
}

impl Reservation {
    pub(super) fn new(thread: &Thread, n_clients: usize) -> Self {
        Self {
            account: thread.router.budget.account(),
            free_bytes: n_clients * thread.allowance.get(),
            charged_bytes: 0,
            max_bytes: thread.config.reply_bytes_max(),
        }
    }

    /// Waits in turn for the first `n_bytes`.
    pub(super) async fn wait_for(&mut self, n_bytes: usize) {
        let mut timer = pin!(sleep(Duration::ZERO));
        let granted = poll_fn(|cx| {
            while let Err(Denied::Wait(delay)) = self.ask(n_bytes) {
                // This only registers the waker: an account that awaits no peer is never evicted.
                let _ = self.account.check_pace(false, cx.waker());
                timer.set(sleep(delay));
                ready!(timer.as_mut().poll(cx));
            }
            Poll::Ready(())
        });
        granted.await;
    }

    /// Grows to `n_bytes` in total. If it returns false, the reservation must be dropped.
    pub(super) fn try_grow(&mut self, n_bytes: usize) -> bool {
        self.ask(n_bytes).is_ok()
    }

    fn ask(&mut self, n_bytes: usize) -> Result<(), Denied> {
        let wanted = n_bytes.saturating_sub(self.free_bytes).min(self.max_bytes);
        if wanted > self.charged_bytes {
            let usage = |replies| Usage { replies, ..Usage::default() };
            self.account.ask(usage(self.charged_bytes), NEED, wanted - self.charged_bytes)?;
            self.account.leave(Lane::Reply, usage(wanted));
            self.charged_bytes = wanted;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;

    #[test]
    fn the_limits_shrink_with_the_budget_but_admit_one_value() {
        let mebibytes = |limit_mib: u64| {
            let any = ([127, 0, 0, 1], 0).into();
            let config = Config::new(any, any, Source::Coordinator(String::new()));
            let budget = budget(&config.fit_into(limit_mib << 20), 16 << 20);
            [budget.max_fetched_bytes >> 20, budget.max_written_bytes >> 20]
        };
        assert_eq!([32, 256, 512, 4_096].map(mebibytes), [[4, 4], [32, 17], [64, 32], [64, 32]]);
    }
}
