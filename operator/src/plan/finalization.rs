//! Pure. Tells the rollback window whether the cluster is rolled out and healthy.

use rebalance::UpgradeInput;
use ring::ClusterVersion;

use crate::view::ClusterView;

impl<'a> ClusterView<'a> {
    /// What the rollback window needs to know, once there is a ring.
    pub(crate) fn upgrade_input(&self) -> Option<UpgradeInput<'a>> {
        let document = self.document?;
        // Below the baseline, only a pin is consent, and the routers of this release are not ready.
        let old = Some(document.version()).filter(|version| *version < ClusterVersion::BASELINE);
        Some(UpgradeInput {
            document,
            shards: self.ring.shard_versions,
            pinned: self.cluster.pinned_version.or(old),
            release: self.cluster.spec.image.as_deref()?,
            is_rolled_out: match old {
                Some(_) => self.observed.has_one_image(),
                None => self.is_rolled_out(),
            },
            is_healthy: self.is_bootstrapped()
                && self.ring.lost.is_empty()
                && self.unavailable_shards().next().is_none()
                && self.observed.routers_available > 0
                && self.observed.findings.outage.is_none()
                && self.observed.replication.is_in_sync(),
        })
    }
}
