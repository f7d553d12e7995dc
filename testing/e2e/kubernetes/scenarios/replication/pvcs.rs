//! Shell. Audits which PVCs the operator deletes, and whether it announces each deletion first.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::watch::Watch;
use crate::harness::{pod, wait};

/// How long past `replaceAfterSeconds` to watch for a wrong deletion.
const MARGIN_SECONDS: u64 = 4;

/// A record of all changes to a cluster's PVCs and status.
pub(super) struct Audit {
    cluster: Cluster,
    pvcs: Watch,
    statuses: Watch,
}

/// A deleted PVC, and the reason that the status had announced.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Deletion {
    pub(super) pvc: String,
    pub(super) reason: String,
}

impl Audit {
    pub(super) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let (pvcs, statuses) = (Watch::pvcs(cluster)?, Watch::resource(cluster)?);
        Ok(Self { cluster: cluster.clone(), pvcs, statuses })
    }

    /// Returns the deletions in order, one per UID. Checks that each was announced in an earlier
    /// status, and that the warning events were recorded.
    pub(super) fn finish(self) -> anyhow::Result<Vec<Deletion>> {
        let (pvcs, statuses) = (self.pvcs.stop()?, self.statuses.stop()?);
        let (mut seen, mut deletions) = (BTreeSet::new(), Vec::new());
        for event in &pvcs {
            let pvc = pod::name(&event.object);
            let is_deleted =
                event.is_deletion || event.object["metadata"]["deletionTimestamp"].is_string();
            if !is_deleted || !seen.insert(pod::uid(&event.object)) {
                continue;
            }
            let earlier = statuses.iter().filter(|status| status.version() < event.version());
            let announcement = earlier
                .flat_map(|status| announcements(&status.object))
                .rfind(|entry| entry["claim"] == pvc && entry["time"].is_string())
                .with_context(|| format!("{pvc} was deleted without an announcement"))?;
            let reason = announcement["reason"].as_str().unwrap_or_default().to_owned();
            deletions.push(Deletion { pvc: pvc.to_owned(), reason });
        }
        if !deletions.is_empty() {
            self.cluster.wait_warning("VolumeReplacementScheduled")?;
            self.cluster.wait_warning("VolumeGivenUp")?;
        }
        Ok(deletions)
    }

    /// Checks that only this PVC was deleted, once, and for this reason.
    pub(super) fn require_only(self, pvc: &str, reason: &str) -> anyhow::Result<()> {
        let expected = Deletion { pvc: pvc.to_owned(), reason: reason.to_owned() };
        let deletions = self.finish()?;
        ensure!(deletions == [expected], "expected only {pvc} for {reason}: {deletions:?}");
        Ok(())
    }

    /// Checks that no PVC was deleted.
    pub(super) fn require_none(self) -> anyhow::Result<()> {
        let deletions = self.finish()?;
        ensure!(deletions.is_empty(), "healthy PVCs were deleted: {deletions:?}");
        Ok(())
    }
}

/// Checks, for longer than `replaceAfterSeconds`, that no PVC is deleted or scheduled for deletion.
pub(super) fn require_kept(cluster: &Cluster) -> anyhow::Result<()> {
    let seconds = cluster.get()?["spec"]["replaceAfterSeconds"].as_u64().context("no timer")?;
    let before = cluster.pvcs()?;
    wait::throughout("all PVCs are kept", Duration::from_secs(seconds + MARGIN_SECONDS), || {
        let (resource, pvcs) = (cluster.get()?, cluster.pvcs()?);
        ensure!(announcements(&resource).is_empty(), "{:?}", announcements(&resource));
        ensure!(pvcs == before, "{before:?} became {pvcs:?}");
        Ok(())
    })
}

/// Waits until the named PVC exists with a UID other than `uid`.
pub(super) fn wait_replaced(cluster: &Cluster, pvc: &str, uid: &str) -> anyhow::Result<()> {
    wait::until(&format!("{pvc} is replaced"), SETTLE_TIMEOUT, || {
        let pvcs = cluster.pvcs()?;
        ensure!(pvcs.get(pvc).is_some_and(|found| found != uid), "{pvcs:?}");
        Ok(())
    })
}

fn announcements(resource: &Value) -> &[Value] {
    resource["status"]["volumeReplacements"].as_array().map_or(&[], Vec::as_slice)
}
