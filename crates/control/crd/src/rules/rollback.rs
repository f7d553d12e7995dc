//! Pure. The rules that keep a spec safe for release 0.5.0 until the cluster is finalized (ADR 76).
//!
//! On creation there is no status, so only `spec.clusterVersion` tells the version. No rule refuses
//! an update for what the stored spec already had, so the status can always be written.

use kube::core::Rule;
use ring::ClusterVersion;

const IS_PINNED: &str = "has(self.spec.clusterVersion) && self.spec.clusterVersion != '0.6'";
const HAS_RING: &str = "has(self.status) && has(self.status.ring) && has(self.status.ring.format)";

/// Whether the ring is below version 0.6. `status.version` follows the ring with a delay.
fn is_ring_old() -> String {
    format!("self.status.ring.format < {}", ClusterVersion::V0_6.number())
}

/// Release 0.5.0 opens a cluster that has no `auth`.
pub(crate) fn login_is_stated() -> Rule {
    let rule = format!(
        "has(self.spec.auth) || has(self.spec.allowAnonymous) && self.spec.allowAnonymous || \
         oldSelf.hasValue() && !has(oldSelf.value().spec.auth) || \
         !({HAS_RING} ? {} : {IS_PINNED})",
        is_ring_old()
    );
    let message = "below cluster version 0.6, a rollback would open a cluster without auth: set \
        auth: {} (with Helm, auth.enabled=true), or set allowAnonymous to true to let anyone in";
    Rule::new(rule).message(message).field_path(".spec.auth").optional_old_self(true)
}

/// A pin rules the new forms out even after finalization, so that the same manifest can also create
/// the cluster.
pub(crate) fn pinned_spec_is_readable() -> Rule {
    let rule = format!("!({IS_PINNED} && ({}))", has_new_forms("self"));
    let message = "quantities in byte fields, and restore without a location, need cluster version \
        0.6: write integers and restore.location, or raise or remove clusterVersion";
    Rule::new(rule).message(message).field_path(".spec.clusterVersion")
}

/// Runs only on updates, because a new cluster without a pin starts at version 0.6.
pub(crate) fn spec_stays_readable() -> Rule {
    let (new, old) = (has_new_forms("self"), has_new_forms("oldSelf"));
    let rule = format!("!({HAS_RING} && {} && ({new})) || {old}", is_ring_old());
    let message = "release 0.5.0 cannot read quantities in byte fields, or restore without a \
        location: write integers and restore.location, or first finalize the upgrade with \
        clusterVersion \"0.6\"";
    Rule::new(rule).message(message).field_path(".spec")
}

/// Whether the resource has a quantity in a size, or a restore without a location. The paths are
/// written out, because the API server cannot estimate the cost of a list behind a variable.
fn has_new_forms(resource: &str) -> String {
    let spec = format!("{resource}.spec");
    let is_quantity = |path| format!("has({spec}.{path}) && type({spec}.{path}) == string");
    let sizes = [
        "maxValueBytes",
        "node.cacheBytes",
        "router.maxClientsBytes",
        "rebalance.maxBytesPerSecond",
    ];
    format!(
        "{} || has({spec}.eviction) && {} || has({spec}.limits) && has({spec}.limits.databases) && \
         {spec}.limits.databases.exists(d, type(d.maxBytes) == string) || \
         has({spec}.restore) && !has({spec}.restore.location)",
        sizes.map(is_quantity).join(" || "),
        is_quantity("eviction.maxBytes"),
    )
}
