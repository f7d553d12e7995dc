//! Shell. A bank workload that moves money between pairs of keys, in transactions and scripts. Half
//! of the pairs share a hash tag, and the others span shards. Through all faults and ring changes,
//! each pair must keep its sum, and no transfer may be lost or repeated.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use tokio::task::JoinHandle;

use crate::resp::{Client, Reply, frame};
use crate::wait;

const CLIENTS: usize = 2;
const PAIRS: usize = 400;
/// A dedicated database isolates these keys from other workloads.
const DATABASE: &str = "SELECT 7";
const TRANSFER: &[u8] = b"return {redis.call('decr', KEYS[1]), redis.call('incr', KEYS[2])}";
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// A running bank workload.
pub struct Transfers {
    ledger: Rc<Ledger>,
    clients: Vec<JoinHandle<anyhow::Result<()>>>,
    address: String,
}

/// What the clients share.
#[derive(Default)]
struct Ledger {
    is_stopped: Cell<bool>,
    pause: Duration,
    counts: RefCell<BTreeMap<usize, Counts>>,
}

/// The transfers of one pair.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    sent: u64,
    acknowledged: u64,
}

impl Transfers {
    /// Spawns the clients on the current `LocalSet`. `address` is the router's RESP address.
    #[must_use]
    pub fn start(address: &str) -> Self {
        Self::paced(address, Duration::ZERO)
    }

    /// Like [`Self::start`], with a pause before each pair of keys.
    #[must_use]
    pub fn paced(address: &str, pause: Duration) -> Self {
        let ledger = Rc::new(Ledger { pause, ..Ledger::default() });
        let start = |_| {
            let address = address.to_owned();
            let ledger = Rc::clone(&ledger);
            tokio::task::spawn_local(async move {
                while !ledger.is_stopped.get() {
                    if let Ok(mut client) = Client::connect(&address).await {
                        work(&mut client, &ledger).await?;
                    }
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
                Ok(())
            })
        };
        let clients = (0..CLIENTS).map(start).collect();
        Self { ledger, clients, address: address.to_owned() }
    }

    /// The number of successful transfers so far.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.ledger.counts.borrow().values().map(|counts| counts.acknowledged).sum()
    }

    /// Waits until enough further transfers have succeeded to involve every shard.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub async fn wait_progress(&self) -> anyhow::Result<()> {
        let goal = self.done() + 50;
        wait::until("more transfers succeed", testkit::TIMEOUT, async || {
            (self.done() >= goal).then_some(()).ok_or("too few")
        })
        .await
    }

    /// Stops the clients and deletes their keys. Returns the number of successful transfers.
    ///
    /// # Errors
    /// Fails if a balance was ever wrong, or the keys cannot be read and deleted.
    pub async fn stop(mut self) -> anyhow::Result<u64> {
        self.ledger.is_stopped.set(true);
        for task in &mut self.clients {
            task.await??;
        }
        let n_done = self.done();
        let mut client = Client::connect(&self.address).await?;
        client.require(DATABASE, "OK").await?;
        for (pair, counts) in self.ledger.counts.take() {
            let [from, to] = keys_of(pair);
            check(pair, &client.call(&[b"MGET", &from, &to]).await?, counts)?;
        }
        client.require("FLUSHDB", "OK").await?;
        Ok(n_done)
    }
}

impl Ledger {
    fn update(&self, pair: usize, change: impl FnOnce(&mut Counts)) -> Counts {
        let mut all = self.counts.borrow_mut();
        let counts = all.entry(pair).or_default();
        change(counts);
        *counts
    }
}

fn keys_of(pair: usize) -> [Vec<u8>; 2] {
    let prefix = if pair.is_multiple_of(2) { format!("{{{pair}}}") } else { pair.to_string() };
    ["from", "to"].map(|side| format!("{prefix}:{side}").into_bytes())
}

/// Makes transfers until the connection breaks or the workload is stopped. All clients visit the
/// pairs in the same order, so that they conflict.
async fn work(client: &mut Client, ledger: &Ledger) -> anyhow::Result<()> {
    let Ok(selected) = client.words(DATABASE).await else { return Ok(()) };
    ensure!(selected == "OK", "{DATABASE}: {selected}");
    for pair in (0..PAIRS).cycle().take_while(|_| !ledger.is_stopped.get()) {
        if !ledger.pause.is_zero() {
            tokio::time::sleep(ledger.pause).await;
        }
        let [from, to] = keys_of(pair);
        let multi: [&[&[u8]]; 4] = [&[b"MULTI"], &[b"DECR", &from], &[b"INCR", &to], &[b"EXEC"]];
        let script = [frame(&[b"EVAL", TRANSFER, b"2", &from, &to])];
        for frames in [&multi.map(frame)[..], &script] {
            let before = ledger.update(pair, |counts| counts.sent += 1);
            let Ok(mut replies) = client.exchange(frames).await else { return Ok(()) };
            // After an error, the transfer may or may not have happened.
            if let Some((balances @ Reply::Array(_), _)) = replies.pop() {
                let after = ledger.update(pair, |counts| counts.acknowledged += 1);
                check(pair, &balances, Counts { acknowledged: before.acknowledged + 1, ..after })?;
            }
        }
    }
    Ok(())
}

fn check(pair: usize, balances: &Reply, counts: Counts) -> anyhow::Result<()> {
    let parse = |balance: &Reply| match balance {
        Reply::Bulk(None) => Some(0),
        _ => balance.text().parse::<i64>().ok(),
    };
    let possible = counts.acknowledged.cast_signed()..=counts.sent.cast_signed();
    let parsed: Vec<_> = balances.items().iter().map(parse).collect();
    ensure!(
        matches!(parsed[..], [Some(from), Some(to)] if from == -to && possible.contains(&to)),
        "pair {pair} has the balances {} after {counts:?}",
        balances.text()
    );
    Ok(())
}
