//! Shell. Stores the ring document in the status of the KvCluster.

use crd::{KvCluster, KvClusterStatus};
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use rebalance::{RingStore, RingStoreError};
use ring::RingDocument;
use serde_json::{Value, json};

use crate::error::api::error_message;
use crate::validate::ValidCluster;

/// Maximum attempts at a swap, which fails when another field is written concurrently.
const MAX_SWAP_ATTEMPTS: usize = 10;

/// The ring document of one cluster, in `status.ring`. Reads bypass the cache, and writes are
/// conditional on the resource version that was read.
#[derive(Clone)]
pub(crate) struct ResourceRingStore {
    api: Api<KvCluster>,
    name: String,
    uid: String,
    /// The document's location, for error messages.
    place: String,
}

impl ResourceRingStore {
    pub(crate) fn new(client: Client, cluster: &ValidCluster) -> Self {
        let (namespace, name) = (&cluster.namespace, &cluster.name);
        Self {
            api: Api::namespaced(client, namespace),
            name: name.clone(),
            uid: cluster.uid.clone(),
            place: format!("status.ring of KvCluster {namespace}/{name}"),
        }
    }

    fn failed(&self, action: &'static str, error: String) -> RingStoreError {
        RingStoreError::Io { action, location: self.place.clone(), error }
    }

    /// Fetches the KvCluster and parses its ring document.
    async fn read(&self) -> Result<(KvCluster, Option<RingDocument>), RingStoreError> {
        let cluster = self.api.get(&self.name).await;
        let cluster = cluster.map_err(|error| self.failed("read", error_message(&error)))?;
        if cluster.metadata.uid.as_ref() != Some(&self.uid) {
            return Err(self.failed("read", "the KvCluster was recreated".to_owned()));
        }
        let document = cluster.status.as_ref().map_or(Ok(None), KvClusterStatus::ring_document);
        match document {
            Ok(document) => Ok((cluster, document)),
            Err(error) => Err(RingStoreError::Invalid { location: self.place.clone(), error }),
        }
    }
}

impl RingStore for ResourceRingStore {
    async fn load(&self) -> Result<Option<RingDocument>, RingStoreError> {
        Ok(self.read().await?.1)
    }

    async fn compare_and_swap(
        &self,
        expected: Option<&RingDocument>,
        next: &RingDocument,
    ) -> Result<(), RingStoreError> {
        let mut last_error = None;
        for _ in 0..MAX_SWAP_ATTEMPTS {
            let (cluster, current) = self.read().await?;
            // An earlier attempt may have succeeded although its response was lost.
            if last_error.is_some() && current.as_ref() == Some(next) {
                return Ok(());
            }
            if current.as_ref() != expected {
                return Err(RingStoreError::Conflict);
            }
            let patch = Patch::Merge(json!({
                "metadata": { "resourceVersion": cluster.resource_version(), "uid": self.uid },
                "status": { "ring": replacement(next) },
            }));
            match self.api.patch_status(&self.name, &PatchParams::default(), &patch).await {
                Ok(_) => return Ok(()),
                Err(error) => last_error = Some(error_message(&error)),
            }
        }
        Err(self.failed("write", last_error.unwrap_or_default()))
    }
}

/// The merge patch that replaces any document with `next`. Only a null removes a field.
fn replacement(next: &RingDocument) -> Value {
    let mut patch = json!(next);
    patch["restoring"] = json!(next.restoring.then_some(true));
    patch["tag_migration"] = json!(next.tag_migration);
    patch["colocated_databases"] = json!(next.colocated_databases);
    patch["closed_databases"] = json!(next.closed_databases);
    patch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{api_with_ring, stable_cluster};

    #[tokio::test]
    async fn the_fields_that_a_document_omits_are_removed() {
        let case = stable_cluster(1);
        let (plain, two) = (case.document.unwrap(), [2].into_iter().collect());
        let closed = RingDocument { restoring: true, ..plain.with_databases(two, two).unwrap() };
        let store = ResourceRingStore::new(api_with_ring(json!(closed)), &case.cluster);
        store.compare_and_swap(Some(&closed), &plain).await.unwrap();
        assert_eq!(store.load().await.unwrap(), Some(plain));
    }

    #[tokio::test]
    async fn a_migration_to_hash_tags_is_stored_from_start_to_end() {
        let case = stable_cluster(1);
        let finished = case.document.unwrap();
        let mut stored = RingDocument { format: 1, ..finished.clone() };
        let store = ResourceRingStore::new(api_with_ring(json!(stored)), &case.cluster);
        let migrating = stored.with_hash_tags().unwrap();
        assert!(migrating.tag_migration.is_some());
        for next in [migrating, finished] {
            store.compare_and_swap(Some(&stored), &next).await.unwrap();
            stored = store.load().await.unwrap().unwrap();
            assert_eq!(stored, next);
        }
    }
}
