//! Pure. A lineage is the sequence of backups of one cluster's data in one place.
//!
//! A cluster ID does not identify that: a copy of the volumes has the same ID, and so do empty
//! volumes with the old labels. So the lineage is recorded among the data, which empty volumes
//! lack, together with its owner, which a copy does not match.

pub(crate) mod stored;

use ring::Point;
use serde::{Deserialize, Serialize};
use shard_api::AcceptedLoss;

use crate::error::Error;
use crate::layout::BackupId;

/// Where the data of a backup comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Shared by the backups that may replace each other.
    pub id: String,
    pub(crate) parent: Option<Parent>,
    /// The last restore into the cluster of a whole backup, or of the shard that held the lineage.
    pub restored: Option<Restoration>,
    /// The cluster's accepted losses whose keys have been restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) repaired: Vec<AcceptedLoss>,
}

/// The lineage that the same data had before, under the same cluster ID and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parent {
    /// `None` stands for the backups of releases that recorded no lineage.
    pub(crate) id: Option<String>,
    /// When the data was last backed up in that lineage. Later backups are those of a twin.
    pub(crate) until_ms: u64,
}

/// A finished restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// The backup that was restored.
    pub backup: BackupId,
    pub(crate) at_ms: u64,
}

/// The identity of a running cluster, as its router reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) cluster_id: String,
    pub(crate) name: Option<String>,
    pub(crate) instance: Option<String>,
}

/// What a cluster stores about its lineage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    owner: Owner,
    id: String,
    parent: Option<Parent>,
}

impl Record {
    /// Returns the record for the next backup of `owner`, given the one among its data and the
    /// Unix time at which that data was last backed up.
    pub(crate) fn next(
        found: Option<Self>,
        owner: Owner,
        backed_up_ms: Option<u64>,
        random: u64,
    ) -> Self {
        let parent = |id| backed_up_ms.map(|until_ms| Parent { id, until_ms });
        let (id, parent) = match found {
            Some(found) if found.owner == owner => return found,
            Some(found) => {
                // Concurrent backups derive the same ID, so neither has to win a race.
                let id = Point::of(format!("{} {owner:?}", found.id).as_bytes()).0 as u64;
                (id, parent(Some(found.id)).filter(|_| owner.may_succeed(&found.owner)))
            }
            None => (random, parent(None)),
        };
        Self { owner, id: format!("{id:016x}"), parent }
    }

    pub(crate) fn into_lineage(self, restored: Option<Restoration>) -> Lineage {
        Lineage { id: self.id, parent: self.parent, restored, repaired: Vec::new() }
    }
}

impl Owner {
    /// Whether this cluster may have taken the place of `earlier`: a KvCluster that was recreated
    /// on its volumes, or a cluster whose routers were upgraded.
    fn may_succeed(&self, earlier: &Self) -> bool {
        self.name == earlier.name && (self.name.is_some() || earlier.instance.is_none())
    }
}

/// Fails if the cluster with this name is not in the `expected` namespace. A Job in a copy of a
/// namespace has the original's address at first, and must not prune the original's backups.
pub(crate) fn check_namespace(name: Option<&str>, expected: Option<&str>) -> Result<(), Error> {
    match name.and_then(|name| name.split_once('/')).zip(expected) {
        Some(((found, _), expected)) if found != expected => Err(Error::Usage(format!(
            "--url leads to a cluster in the namespace {found:?}, but this pod runs in \
             {expected:?}; the operator corrects the address unless the KvCluster is paused"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_does_not_back_up_the_cluster_of_another_namespace() {
        assert!(check_namespace(Some("prod/x"), Some("staging")).is_err());
        for (name, expected) in [(Some("a/x"), Some("a")), (Some("a/x"), None), (None, Some("a"))] {
            assert!(check_namespace(name, expected).is_ok(), "{name:?} {expected:?}");
        }
    }

    #[test]
    fn stored_lineages_stay_readable() {
        let record = r#"{"owner": {"cluster_id": "c", "name": "n/x", "instance": "i"},
            "id": "b", "parent": {"id": "a", "until_ms": 7}}"#;
        let in_manifest = r#"{"id": "b", "parent": {"id": "a", "until_ms": 7},
            "restored": {"backup": "19700101T000000.001Z-00000002", "at_ms": 3}}"#;
        let restored = Restoration { backup: BackupId::new(1, 2).unwrap(), at_ms: 3 };
        let lineage = serde_json::from_str::<Record>(record).unwrap().into_lineage(Some(restored));
        assert_eq!(lineage.parent, Some(Parent { id: Some("a".to_owned()), until_ms: 7 }));
        assert_eq!(serde_json::from_str::<Lineage>(in_manifest).unwrap(), lineage);
    }
}
