//! The crash of the router that schedules a contended key fails no client of another router.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::resp::{Client, frame};
use e2e::{load_test, wait};
use futures_util::future::try_join_all;

use crate::pubsub::Router;

const CLIENTS_PER_ROUTER: usize = 8;

/// Clients that each increment a counter of their own together with a shared one.
#[derive(Default)]
struct Counters {
    /// The values that the shared counter has had.
    totals: RefCell<BTreeSet<String>>,
    longest_wait: Cell<Duration>,
}

impl Counters {
    /// Returns only if a reply is missing or wrong. Names must not be used twice.
    async fn run(&self, router: &str, name: &str) -> anyhow::Result<()> {
        let clients =
            (0..CLIENTS_PER_ROUTER).map(|it| self.work(router, format!("{name}:{it}"), it));
        try_join_all(clients).await.map(drop)
    }

    async fn work(&self, router: &str, own: String, number: usize) -> anyhow::Result<()> {
        const SCRIPT: &[u8] = b"return {redis.call('incr', KEYS[1]), redis.call('incr', 'total')}";
        let mut client = Client::connect(router).await?;
        // The first can run as a unit, and the second cannot.
        let request = if number.is_multiple_of(2) {
            let incr = |key: &str| frame(&[b"INCR", key.as_bytes()]);
            vec![frame(&[b"MULTI"]), incr(&own), incr("total"), frame(&[b"EXEC"])]
        } else {
            vec![frame(&[b"EVAL", SCRIPT, b"1", own.as_bytes()])]
        };
        for expected in 1_u64.. {
            let started = Instant::now();
            let (reply, _) = client.exchange(&request).await?.pop().context("no reply")?;
            self.longest_wait.set(self.longest_wait.get().max(started.elapsed()));
            let [count, total] = reply.items() else { anyhow::bail!("{}", reply.text()) };
            ensure!(count.text() == expected.to_string(), "{own} is {}", count.text());
            ensure!(self.totals.borrow_mut().insert(total.text()), "{} repeats", total.text());
        }
        Ok(())
    }
}

async fn counter(router: &str, name: &str) -> anyhow::Result<u64> {
    let info = Client::connect(router).await?.words("INFO stats").await?;
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    Ok(value.with_context(|| format!("INFO lacks {name}"))?.parse()?)
}

/// Starts two routers, and kills the one to which the other forwards. Returns how many runs the
/// survivor has settled.
async fn crash_nominee(
    cluster: &LocalCluster,
    counters: &Counters,
    round: usize,
) -> anyhow::Result<u64> {
    let mut routers = [Router::start(cluster).await?, Router::start(cluster).await?];
    let addresses = routers.each_ref().map(|router| router.address.clone());
    let victim = Cell::new(None);
    let load = async |index: usize| {
        let result = counters.run(&addresses[index], &format!("{round}:{index}")).await;
        if victim.get() == Some(index) { pending().await } else { result }
    };
    let story = async {
        let nominee = wait::until("one router forwards to the other", SETTLE_TIMEOUT, async || {
            let first = counter(&addresses[0], "ringkv_transaction_forwards").await?;
            let second = counter(&addresses[1], "ringkv_transaction_forwards").await?;
            ensure!(first.abs_diff(second) > 200, "{first} and {second}");
            Ok(usize::from(first > second))
        })
        .await?;
        victim.set(Some(nominee));
        routers[nominee].process.kill().await?;
        let goal = counters.totals.borrow().len() + 500;
        wait::until("the survivor's clients go on", SETTLE_TIMEOUT, async || {
            (counters.totals.borrow().len() > goal).then_some(()).ok_or("too few replies")
        })
        .await?;
        counter(&addresses[1 - nominee], "ringkv_settled_runs").await
    };
    tokio::select! {
        result = load(0) => result.map(|()| 0),
        result = load(1) => result.map(|()| 0),
        result = story => result,
    }
}

#[test]
fn load_test_the_other_routers_learn_their_replies() -> anyhow::Result<()> {
    let n_crashes = if std::env::var_os("RINGKV_LONG").is_some() { 20 } else { 4 };
    load_test(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let counters = Counters::default();
        let mut n_settled = 0;
        for round in 0..n_crashes {
            n_settled += crash_nominee(&cluster, &counters, round).await?;
        }
        let wait = counters.longest_wait.get();
        println!("    {n_settled} runs were settled, and the longest wait was {wait:.2?}");
        ensure!(n_settled > 0, "no crash has caught a forwarded request");
        cluster.stop().await
    })
}
