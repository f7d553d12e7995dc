//! Shell. Runs the rollback window of a local cluster, and finalizes an upgrade at its end.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rebalance::{
    PinInstructions, RollbackWindow, ShardStatus, UpgradeInput, UpgradeStage, VersionStatus,
};
use shell::clock::since_boot;
use tokio::time::{sleep, timeout};
use tracing::Level;

use super::controller::Controller;
use super::upgrade_file::UpgradeFile;
use crate::cluster_client::ClusterClient;
use crate::output::terminal::Terminal;

/// The longest pause between two checks of the cluster's health.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const INSTRUCTIONS: PinInstructions = PinInstructions {
    pin: "restart with --cluster-version",
    unpin: "restart with --cluster-version auto",
};

pub(super) struct Upgrader {
    controller: Arc<Controller>,
    /// The contents of upgrade.json at the start.
    file: UpgradeFile,
    /// Whether every process runs this release.
    is_rolled_out: bool,
    terminal: Terminal,
}

impl Upgrader {
    pub(super) fn new(
        controller: &Arc<Controller>,
        file: UpgradeFile,
        is_rolled_out: bool,
        terminal: &Terminal,
    ) -> Self {
        Self { controller: Arc::clone(controller), file, is_rolled_out, terminal: terminal.clone() }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self, router: ClusterClient) {
        let is_router_healthy = AtomicBool::new(false);
        let probing = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                let stage = self.controller.version().map(|version| version.stage);
                if stage != Some(UpgradeStage::Finalized) {
                    is_router_healthy.store(router.is_ok("/health").await, Relaxed);
                }
            }
        };
        let deciding = async {
            let mut window = RollbackWindow::new(INSTRUCTIONS, self.file.record());
            let mut stored = self.file.clone();
            let mut changes = self.controller.coordinator.watch_status();
            loop {
                self.observe(&mut window, &mut stored, is_router_healthy.load(Relaxed));
                let _ = timeout(CHECK_INTERVAL, changes.changed()).await;
            }
        };
        tokio::join!(probing, deciding);
    }

    /// Observes the cluster once, and stores and applies the result. Does nothing without a ring.
    fn observe(
        &self,
        window: &mut RollbackWindow,
        stored: &mut UpgradeFile,
        is_router_healthy: bool,
    ) {
        let coordinator = &self.controller.coordinator;
        let Some(membership) = self.controller.membership() else { return };
        let document = &membership.document;
        let cluster = self.controller.with_replicas(&coordinator.status());
        let input = UpgradeInput {
            document,
            shards: cluster.shard_versions,
            pinned: self.file.pinned(),
            release: env!("CARGO_PKG_VERSION"),
            is_rolled_out: self.is_rolled_out,
            is_healthy: is_router_healthy && cluster.shards.iter().all(ShardStatus::is_healthy),
        };
        let upgrade = window.observe(&input, since_boot());
        let file = UpgradeFile::new(self.file.pinned(), upgrade.record.clone(), document.term);
        if file != *stored {
            match self.controller.fleet.data.store_upgrade(&file) {
                Ok(()) => *stored = file,
                Err(error) if upgrade.record.is_finalizing => {
                    tracing::warn!("cannot finalize the upgrade: {error:#}");
                }
                // A count that is not stored only prolongs the window.
                Err(error) => tracing::debug!("{error:#}"),
            }
        }
        coordinator.set_max_version(upgrade.max_version(&stored.record()));
        self.announce(cluster.version.map(|version| version.stage), &upgrade.status);
        self.controller.set_version(upgrade.status);
    }

    fn announce(&self, before: Option<UpgradeStage>, status: &VersionStatus) {
        if !status.stage.is_news_after(before) {
            return;
        }
        if status.stage.needs_attention() {
            self.terminal.report(Level::WARN, &format!("warning: {status}"));
        } else {
            self.terminal.eprintln(&format!("note: {status}"));
        }
    }
}
