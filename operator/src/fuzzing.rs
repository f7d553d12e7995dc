//! Pure. The fuzz target for KvCluster resources. It panics if an invariant is violated.

use crd::KvCluster;
use handoff::ClusterId;

use crate::build::{jobs, objects};
use crate::observed::ObservedState;
use crate::validate::validate;

const IMAGE: &str = "ringkv";

/// Checks that a KvCluster in JSON is either rejected with a reason, or builds deterministically.
pub fn cluster(json: &[u8]) {
    let Ok(cluster) = serde_json::from_slice::<KvCluster>(json) else { return };
    let valid = match validate(&cluster, ClusterId(1), IMAGE) {
        Ok(valid) => valid,
        Err(invalid) => return assert!(!invalid.is_empty()),
    };
    let (spec, routers) = (&valid.spec, [10, 96, 0, 7].into());
    let built = || {
        let mut all = objects(&valid, &ObservedState::default(), 3, "ringkv-system");
        let storage = &jobs::StorageVersion::default();
        all.extend(spec.backup.iter().map(|it| jobs::backup(&valid, it, routers, Some(storage))));
        all.extend(spec.backup.iter().map(|it| jobs::first_backup(&valid, it, routers, storage)));
        all.extend(spec.backup.iter().map(|it| jobs::archiver(&valid, it, routers, storage)));
        all.extend(
            spec.restore
                .iter()
                .map(|it| jobs::restore(&valid, it, routers, ring::DatabaseSet::EMPTY)),
        );
        all
    };
    assert_eq!(built(), built());
    for manifest in built() {
        assert!(serde_json::to_vec(&manifest.object).is_ok());
    }
}
