//! Shell. Audits which PVCs the operator deletes, and whether it announces each deletion first.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::harness::cluster::{Cluster, SETTLED_WITHIN};
use crate::harness::watch::Watch;
use crate::harness::{pod, wait};

/// How long past `replaceAfterSeconds` to watch for a wrong deletion.
const MARGIN_SECONDS: u64 = 4;

/// A record of all changes to a cluster's PVCs and status.
pub(super) struct Audit {
    cluster: Cluster,
    claims: Watch,
    statuses: Watch,
}

/// A deleted PVC, and the reason that the status had announced.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Deletion {
    pub(super) claim: String,
    pub(super) reason: String,
}

impl Audit {
    pub(super) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let (claims, statuses) = (Watch::claims(cluster)?, Watch::resource(cluster)?);
        Ok(Self { cluster: cluster.clone(), claims, statuses })
    }

    /// Returns the deletions in order, one per UID. Checks that each was announced in an earlier
    /// status, and that the warning events were recorded.
    pub(super) fn finish(self) -> anyhow::Result<Vec<Deletion>> {
        let (claims, statuses) = (self.claims.stop()?, self.statuses.stop()?);
        let (mut seen, mut deletions) = (BTreeSet::new(), Vec::new());
        for event in &claims {
            let claim = pod::name(&event.object);
            let is_deleted =
                event.is_deletion || event.object["metadata"]["deletionTimestamp"].is_string();
            if !is_deleted || !seen.insert(pod::uid(&event.object)) {
                continue;
            }
            let earlier = statuses.iter().filter(|status| status.version() < event.version());
            let announcement = earlier
                .flat_map(|status| announcements(&status.object))
                .rfind(|entry| entry["claim"] == claim && entry["time"].is_string())
                .with_context(|| format!("{claim} was deleted without an announcement"))?;
            let reason = announcement["reason"].as_str().unwrap_or_default().to_owned();
            deletions.push(Deletion { claim: claim.to_owned(), reason });
        }
        if !deletions.is_empty() {
            self.cluster.wait_warning("VolumeReplacementScheduled")?;
            self.cluster.wait_warning("VolumeGivenUp")?;
        }
        Ok(deletions)
    }

    /// Checks that only this PVC was deleted, once, and for this reason.
    pub(super) fn require_only(self, claim: &str, reason: &str) -> anyhow::Result<()> {
        let expected = Deletion { claim: claim.to_owned(), reason: reason.to_owned() };
        let deletions = self.finish()?;
        ensure!(deletions == [expected], "expected only {claim} for {reason}: {deletions:?}");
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
    let before = cluster.claims()?;
    wait::throughout("all PVCs are kept", Duration::from_secs(seconds + MARGIN_SECONDS), || {
        let (resource, claims) = (cluster.get()?, cluster.claims()?);
        ensure!(announcements(&resource).is_empty(), "{:?}", announcements(&resource));
        ensure!(claims == before, "{before:?} became {claims:?}");
        Ok(())
    })
}

/// Waits until the named PVC exists with a UID other than `uid`.
pub(super) fn wait_replaced(cluster: &Cluster, claim: &str, uid: &str) -> anyhow::Result<()> {
    wait::until(&format!("{claim} is replaced"), SETTLED_WITHIN, || {
        let claims = cluster.claims()?;
        ensure!(claims.get(claim).is_some_and(|found| found != uid), "{claims:?}");
        Ok(())
    })
}

fn announcements(resource: &Value) -> &[Value] {
    resource["status"]["volumeReplacements"].as_array().map_or(&[], Vec::as_slice)
}
