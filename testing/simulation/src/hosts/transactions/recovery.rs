//! Shell. Checks that the routers' retries stop after faults, a burst and an overload, while
//! clients of all routers keep reading the affected logs as fast as they can.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::try_join_all;
use judge::serializable::Key;
use tokio::time::{Instant, sleep};

use super::logs;
use super::session::{PipelinedClient, RETRY_INTERVAL};
use crate::coverage::Situation;
use crate::hosts::RESP_PORT;
use crate::hosts::client::text_of;
use crate::hosts::connection::Connection;
use crate::shared::Shared;
use crate::violation::require;

const N_READERS: usize = 8;
const N_WRITERS: usize = 8;
const N_SINGLE_WRITES: usize = 3;
/// The depths of the pipelines that each writer sends.
const BURST: [usize; 8] = [1; 8];
const OVERLOAD: [usize; 3] = [8; 3];
/// The routers have recovered once each reader has completed this many reads without any retry.
const QUIET_READS: u64 = 4;
/// How long that may take after faults, which can leave locks behind and move leaders.
const MAX_TIME_AFTER_FAULTS: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const RETRIES: &str = "ringkv_transaction_retries";
const FORWARDS: &str = "ringkv_transaction_forwards";

struct Load<'a> {
    shared: &'a Shared,
    client: usize,
    /// The logs to read. The readers end when there are none.
    keys: RefCell<Vec<Key>>,
    /// The successful reads of each reader.
    n_reads: [Cell<u64>; N_READERS],
}

/// Starts to read when the faults end, and checks the recovery once all other writers are idle.
pub(super) async fn run(shared: &Shared, client: usize) -> anyhow::Result<()> {
    if shared.reads_without_lease.get() {
        // turmoil never merges packets, and each would cost a quorum, so the reads would time out.
        return Ok(());
    }
    while !shared.is_healed.get() {
        sleep(RETRY_INTERVAL).await;
    }
    let keys = RefCell::new(logs::busy_keys(shared));
    let load = Load { shared, client, keys, n_reads: Default::default() };
    let sessions = load.connect(0..shared.plan.routers, N_READERS).await;
    let readers = sessions.into_iter().zip(&load.n_reads);
    let readers = try_join_all(readers.map(|(session, n_reads)| load.read(session, n_reads)));
    tokio::try_join!(readers, load.check()).map(drop)
}

impl Load<'_> {
    /// Connects one session after another, because one worker would accept simultaneous ones.
    async fn connect(&self, routers: Range<usize>, n_sessions: usize) -> Vec<PipelinedClient<'_>> {
        let mut sessions = Vec::new();
        for router in routers.cycle().take(n_sessions) {
            let mut session = PipelinedClient::new(self.shared, self.client).pinned_to(router);
            session.connect().await;
            sessions.push(session);
        }
        sessions
    }

    fn is_alone(&self) -> bool {
        self.shared.has_backup_ended.get() && self.shared.n_idle.get() == self.shared.plan.clients
    }

    async fn read(
        &self,
        mut session: PipelinedClient<'_>,
        n_reads: &Cell<u64>,
    ) -> anyhow::Result<()> {
        while !self.keys.borrow().is_empty() {
            let keys = self.keys.borrow().clone();
            let has_read = logs::read_together(&mut session, &keys).await?;
            n_reads.update(|n| n + u64::from(has_read));
            // The cluster can take long to converge, and reads at the full rate are expensive.
            if !has_read || !self.is_alone() {
                sleep(4 * RETRY_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn check(&self) -> anyhow::Result<()> {
        let Shared { plan, coverage, .. } = self.shared;
        while !self.is_alone() {
            sleep(RETRY_INTERVAL).await;
        }
        self.expect_recovery_from_faults().await?;
        let keys = logs::unused_keys(self.shared)?;
        self.keys.replace(keys.clone());
        // The new logs may be on other shards.
        self.expect_recovery_from_faults().await?;

        // Only this router writes the new logs, so their nominee is one of its own workers.
        let router = (0..plan.routers).max_by_key(|it| plan.workers[*it]).unwrap_or(0);
        let mut writers = self.connect(router..router + 1, N_WRITERS).await;
        let n_retries = total(self.shared, RETRIES).await?;
        let n_forwards = total(self.shared, FORWARDS).await?;
        for _ in 0..N_SINGLE_WRITES {
            write(&mut writers[..1], &keys, &[1]).await?;
            self.expect_recovery_from("one write").await?;
        }
        // Reads that exclude each other would get a nominee, which would hide their retries.
        require!(
            total(self.shared, FORWARDS).await? == n_forwards,
            RetriesStop,
            "one writer has made the reads contend with each other"
        );

        let n_forwards = counter(self.shared, router, FORWARDS).await?;
        write(&mut writers, &keys, &BURST).await?;
        if counter(self.shared, router, FORWARDS).await? > n_forwards {
            coverage.count(Situation::ForwardedWithinRouter);
        }
        self.expect_recovery_from("a burst").await?;

        write(&mut self.connect(0..plan.routers, N_WRITERS).await, &keys, &OVERLOAD).await?;
        self.expect_recovery_from("an overload").await?;
        if total(self.shared, RETRIES).await? > n_retries {
            coverage.count(Situation::RetriesStopped);
        }
        self.keys.take();
        Ok(())
    }

    async fn expect_recovery_from_faults(&self) -> anyhow::Result<()> {
        let started = Instant::now();
        while self.further_retries().await? > 0 {
            let waited = started.elapsed();
            require!(waited < MAX_TIME_AFTER_FAULTS, RetriesStop, "{waited:?} after the faults");
        }
        Ok(())
    }

    /// The reads that have met the writes may retry. If one has failed often, it locks exclusively,
    /// so the next reads may retry too. No later one may.
    async fn expect_recovery_from(&self, writes: &str) -> anyhow::Result<()> {
        self.wait_for_reads(1).await;
        self.wait_for_reads(1).await;
        let n_retries = self.further_retries().await?;
        require!(n_retries == 0, RetriesStop, "reads cause {n_retries} retries after {writes}");
        Ok(())
    }

    /// Counts the retries during each reader's next [`QUIET_READS`].
    async fn further_retries(&self) -> anyhow::Result<u64> {
        let earlier = total(self.shared, RETRIES).await?;
        self.wait_for_reads(QUIET_READS).await;
        Ok(total(self.shared, RETRIES).await? - earlier)
    }

    async fn wait_for_reads(&self, n_each: u64) {
        self.n_reads.iter().for_each(|n_reads| n_reads.set(0));
        while self.n_reads.iter().any(|n_reads| n_reads.get() < n_each) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Counts the situations that the routers' statistics show.
pub(super) async fn count_situations(shared: &Shared) -> anyhow::Result<()> {
    for (field, situation) in [
        ("ringkv_marked_reads", Situation::MarkedRead),
        ("ringkv_marked_read_repeats", Situation::MarkedReadRepeated),
        ("ringkv_marked_read_fallbacks", Situation::MarkedReadFellBack),
        ("ringkv_unit_fallbacks", Situation::UnitFellBack),
        ("ringkv_voted_transactions", Situation::TransactionVoted),
        ("ringkv_settled_runs", Situation::RunSettled),
    ] {
        (0..total(shared, field).await?).for_each(|_| shared.coverage.count(situation));
    }
    Ok(())
}

async fn total(shared: &Shared, field: &str) -> anyhow::Result<u64> {
    let counters = (0..shared.plan.routers).map(|router| counter(shared, router, field));
    Ok(try_join_all(counters).await?.into_iter().sum())
}

/// Reads a field of a router's INFO.
async fn counter(shared: &Shared, router: usize, field: &str) -> anyhow::Result<u64> {
    let address = format!("router-{router}:{RESP_PORT}");
    let info = text_of(&Connection::open(shared, &address).await?.call(&["INFO", "stats"]).await?);
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    Ok(value.with_context(|| format!("INFO lacks {field}: {info}"))?.parse()?)
}

/// Has all sessions append to the logs at once, each in pipelines of these depths.
async fn write(
    sessions: &mut [PipelinedClient<'_>],
    keys: &[Key],
    depths: &[usize],
) -> anyhow::Result<()> {
    let writers = sessions.iter_mut().map(|session| async move {
        for &depth in depths {
            logs::append_together(session, keys, depth).await?;
        }
        Ok(())
    });
    try_join_all(writers).await.map(drop)
}
