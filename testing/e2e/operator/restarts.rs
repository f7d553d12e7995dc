//! Shell. Tests operator restarts. A restarted operator must reconcile every cluster, and must not
//! disturb one that has settled.

use anyhow::{Context, ensure};
use e2e::fault::WATCHED;
use e2e::wait;

use crate::bench::{Bench, WAIT_TIMEOUT};
use crate::workflow::ClusterState;

/// More clusters than the operator reconciles concurrently.
const CLUSTERS: usize = 10;
/// The cluster-scoped resources that the operator watches.
const CLUSTER_WIDE: [&str; 3] = ["nodes", "persistentvolumes", "volumeattachments"];

impl Bench {
    /// Repeatedly restarts an operator of several clusters, and changes all of them after each
    /// restart. On every second start, the list requests for one kind are delayed.
    pub(crate) async fn restart(&mut self, times: usize) -> anyhow::Result<()> {
        self.add_bystanders(CLUSTERS).await?;
        let kinds = WATCHED.into_iter().chain(CLUSTER_WIDE).cycle();
        for (number, slow) in (1..=times).zip(kinds.flat_map(|kind| [Some(kind), None])) {
            self.proxy.slow_down(slow);
            self.restart_until("ringkv_operator_leads").await?;
            let changed = self.change_bystanders(0..CLUSTERS).await;
            changed
                .with_context(|| format!("after restart {number}, with slow lists of {slow:?}"))?;
        }
        Ok(())
    }

    /// Checks that a restarted operator applies the objects of a settled cluster and records its
    /// term in the ring document, but makes no other writes: no status, events or deletions.
    pub(crate) async fn restart_settled(&mut self, state: ClusterState) -> anyhow::Result<()> {
        self.transition_to(state).await?;
        self.require_quiet().await?;
        let mut before = self.resource().await?["status"].take();
        self.proxy.arm(None, None);
        self.restart_until("ringkv_operator_reconciles_total").await?;
        self.require_intact().await?;
        let mut after = self.resource().await?["status"].take();
        let ring_writes = usize::from(before["ring"].take() != after["ring"].take());
        ensure!(before == after, "the status was {before}, and is {after}");
        // This also catches a condition that changed and then changed back.
        let mut writes = self.proxy.changes();
        writes.retain(|line| !line.contains("fieldManager="));
        ensure!(writes.len() <= ring_writes, "unexpected writes: {}", writes.join(", "));
        Ok(())
    }

    /// Kills the operator, and waits until its replacement reports a nonzero value for `metric`.
    async fn restart_until(&self, metric: &str) -> anyhow::Result<()> {
        self.operator.kill();
        wait::until(metric, WAIT_TIMEOUT, async || {
            ensure!(self.metric(metric).await? > 0, "the metric is 0");
            Ok(())
        })
        .await
    }
}
