//! Shell. Reads and writes the Secrets whose contents [`crate::security`] decides.

use std::collections::{BTreeMap, BTreeSet};

use crd::PvcRetention;
use crd::names::CLUSTER_LABEL;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::reflector::{ObjectRef, Store};
use serde_json::{Value, json};

use super::{Data, Kind, Secrets};
use crate::build::managed_secret;
use crate::error::ReconcileError;
use crate::kubernetes::owner;
use crate::validate::ValidCluster;

/// The Secrets that are kept whenever the volumes are. The others are derived from them.
pub(crate) const RETAINED: [Kind; 4] =
    [Kind::Record, Kind::PublishedCas, Kind::Token, Kind::Password];

/// The Secrets that were found under the operator's names.
pub(crate) struct FoundSecrets<'a> {
    cluster: &'a ValidCluster,
    found: BTreeMap<Kind, Secret>,
}

impl<'a> FoundSecrets<'a> {
    pub(crate) fn cached(cluster: &'a ValidCluster, kinds: &[Kind], store: &Store<Secret>) -> Self {
        let found = kinds.iter().filter_map(|&kind| {
            let name = ObjectRef::new(&kind.name(cluster.names())).within(&cluster.namespace);
            Some((kind, Secret::clone(&*store.get(&name)?)))
        });
        Self { cluster, found: found.collect() }
    }

    /// Reads from the API server. The record comes last, so it is never older than its copies, and
    /// a repair cannot undo the step of another operator.
    pub(crate) async fn live(
        cluster: &'a ValidCluster,
        kinds: &[Kind],
        api: &Api<Secret>,
    ) -> Result<Self, ReconcileError> {
        let mut found = BTreeMap::new();
        for &kind in kinds.iter().rev() {
            found.extend(read(api, &kind.name(cluster.names())).await?.map(|it| (kind, it)));
        }
        Ok(Self { cluster, found })
    }

    /// The contents of the Secrets that belong to the cluster.
    pub(crate) fn contents(&self) -> Secrets {
        let own = self.found.iter().filter(|(kind, _)| self.check_owner(**kind).is_ok());
        own.map(|(kind, secret)| (*kind, data(secret))).collect()
    }

    /// The contents of all Secrets, including those that a user has created.
    pub(crate) fn all_contents(&self) -> Secrets {
        self.found.iter().map(|(kind, secret)| (*kind, data(secret))).collect()
    }

    /// Fails if a Secret is about to be deleted with an earlier cluster of the same name.
    pub(crate) fn check_predecessor(&self) -> Result<(), ReconcileError> {
        let mut checks = self.found.keys().map(|kind| self.check_owner(*kind));
        checks.find(|it| matches!(it, Err(ReconcileError::Waiting(_)))).unwrap_or(Ok(()))
    }

    /// Checks that the operator may write this Secret.
    pub(crate) fn check_owner(&self, kind: Kind) -> Result<(), ReconcileError> {
        let Some(found) = self.found.get(&kind) else { return Ok(()) };
        let name = format!("Secret {}/{}", self.cluster.namespace, found.name_any());
        owner::check(&name, &found.metadata, &self.desired(kind, &Data::new()).metadata)?;
        let mut owners = found.owner_references().iter();
        match owners.find(|it| it.controller == Some(true) && it.uid != self.cluster.uid) {
            None => Ok(()),
            Some(other) => Err(ReconcileError::Failed(format!(
                "{name} is managed by {} {}; give that Secret another name",
                other.kind, other.name
            ))),
        }
    }

    /// Whether the Secret has these contents, the cluster's label and, unless it may be
    /// [retained](RETAINED), its owner reference.
    pub(crate) fn is_current(&self, kind: Kind, contents: &Data) -> bool {
        self.found.get(&kind).is_some_and(|found| {
            data(found) == *contents
                && found.labels().get(CLUSTER_LABEL) == Some(&self.cluster.name)
                && (RETAINED.contains(&kind) || self.is_owned(found))
        })
    }

    fn is_owned(&self, secret: &Secret) -> bool {
        secret.owner_references().iter().any(|it| it.uid == self.cluster.uid)
    }

    /// The cluster's Secrets that have its owner reference, or those that lack it.
    pub(crate) fn with_ownership(&self, is_owned: bool) -> impl Iterator<Item = Kind> {
        let kinds = self.found.iter().filter(move |(_, found)| self.is_owned(found) == is_owned);
        kinds.map(|(kind, _)| *kind).filter(|kind| self.check_owner(*kind).is_ok())
    }

    /// Adds or removes the cluster's owner reference. Fails if the Secret has changed meanwhile.
    pub(crate) async fn set_ownership(
        &self,
        api: &Api<Secret>,
        kind: Kind,
        is_owned: bool,
    ) -> Result<(), ReconcileError> {
        let Some(found) = self.found.get(&kind) else { return Ok(()) };
        let (name, desired) = (found.name_any(), self.desired(kind, &Data::new()));
        let others = found.owner_references().iter().filter(|it| it.uid != self.cluster.uid);
        let owners = others.chain(desired.owner_references().iter().filter(|_| is_owned));
        let patch = Patch::Merge(json!({ "metadata": {
            "resourceVersion": found.resource_version(),
            "ownerReferences": Vec::from_iter(owners),
        } }));
        let result = api.patch(&name, &PatchParams::default(), &patch).await;
        result.map(drop).map_err(ReconcileError::context(format!("set the owner of Secret {name}")))
    }

    /// Writes a Secret. Fails if it was created or changed since it was read.
    pub(crate) async fn write(
        &self,
        api: &Api<Secret>,
        kind: Kind,
        contents: &Data,
    ) -> Result<(), ReconcileError> {
        let mut desired = self.desired(kind, contents);
        // Only `set_ownership` changes whether an existing one is retained.
        let policy = self.cluster.spec.pvc_retention_policy.when_deleted;
        if RETAINED.contains(&kind)
            && (policy == PvcRetention::Retain || self.found.contains_key(&kind))
        {
            desired.metadata.owner_references = None;
        }
        let name = desired.name_any();
        let result = match self.found.get(&kind) {
            None => api.create(&PostParams::default(), &desired).await,
            Some(found) => {
                let patch = Patch::Merge(replacement(found, &desired));
                api.patch(&name, &PatchParams::default(), &patch).await
            }
        };
        result.map(drop).map_err(ReconcileError::context(format!("write Secret {name}")))
    }

    fn desired(&self, kind: Kind, contents: &Data) -> Secret {
        managed_secret(self.cluster, kind.name(self.cluster.names()), contents)
    }
}

/// Reads those of these Secrets that exist. A user's Secrets have no label, and so are not cached.
pub(crate) async fn read_all(
    api: &Api<Secret>,
    names: BTreeSet<String>,
) -> Result<BTreeMap<String, Data>, ReconcileError> {
    let mut all = BTreeMap::new();
    for name in names {
        all.extend(read(api, &name).await?.map(|secret| (name, data(&secret))));
    }
    Ok(all)
}

async fn read(api: &Api<Secret>, name: &str) -> Result<Option<Secret>, ReconcileError> {
    api.get_opt(name).await.map_err(ReconcileError::context(format!("read Secret {name}")))
}

fn data(secret: &Secret) -> Data {
    let entries = secret.data.iter().flatten();
    entries.map(|(key, ByteString(value))| (key.clone(), value.clone())).collect()
}

/// A merge patch that replaces all data, and applies only to the version that was found.
fn replacement(found: &Secret, desired: &Secret) -> Value {
    let removed = found.data.iter().flatten().map(|(key, _)| (key, None));
    let added = desired.data.iter().flatten().map(|(key, value)| (key, Some(value)));
    let mut data = BTreeMap::from_iter(removed);
    data.extend(added);
    let owners = found.owner_references().iter().chain(desired.owner_references());
    let owners: BTreeMap<_, _> = owners.map(|owner| (&owner.uid, owner)).collect();
    let metadata = json!({
        "resourceVersion": found.resource_version(),
        "labels": desired.labels(),
        "ownerReferences": Vec::from_iter(owners.into_values()),
    });
    json!({ "metadata": metadata, "data": data })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::tests::{client, merge};
    use crate::validate::tests::valid;

    fn contents(key: &str) -> Data {
        [(key.to_owned(), b"x".to_vec())].into()
    }

    #[test]
    fn a_write_replaces_all_keys_of_the_version_that_was_read() {
        let cluster = valid(&json!({}));
        let mut found = managed_secret(&cluster, "it".to_owned(), &contents("old"));
        found.metadata.resource_version = Some("5".to_owned());
        let patch = replacement(&found, &managed_secret(&cluster, "it".into(), &contents("new")));
        assert_eq!(patch["data"], json!({ "old": null, "new": "eA==" }));
        assert_eq!(patch["metadata"]["resourceVersion"], "5");
        assert_eq!(patch["metadata"]["ownerReferences"], json!(found.owner_references()));
    }

    #[test]
    fn a_secret_of_another_owner_is_neither_used_nor_written() {
        let cluster = valid(&json!({}));
        let label = json!({ CLUSTER_LABEL: "demo" });
        let other = json!([{ "kind": "Certificate", "uid": "9", "controller": true }]);
        for (metadata, is_ours) in [
            (json!({}), false),
            (json!({ "labels": label, "ownerReferences": other }), false),
            (json!({ "labels": label }), true),
        ] {
            let secret = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
            let found = FoundSecrets { cluster: &cluster, found: [(Kind::Record, secret)].into() };
            assert_eq!(found.check_owner(Kind::Record).is_ok(), is_ours, "{metadata}");
            assert_eq!(found.contents().len(), usize::from(is_ours));
            assert_eq!(found.with_ownership(false).count(), usize::from(is_ours));
        }
    }

    #[tokio::test]
    async fn only_the_credentials_are_retained_and_a_recreated_cluster_adopts_them() {
        for (kind, policy, is_owned) in [
            (Kind::Password, "Retain", false),
            (Kind::Record, "Retain", false),
            (Kind::Password, "Delete", true),
            (Kind::Users, "Retain", true),
        ] {
            let stored = Arc::new(Mutex::new(json!({})));
            let state = Arc::clone(&stored);
            let api = Api::default_namespaced(client(move |method, _, sent| {
                let mut secret = state.lock().unwrap();
                if method != "GET" {
                    merge(&mut secret, sent);
                }
                (200, secret.clone())
            }));
            let mut cluster = valid(&json!({ "pvcRetentionPolicy": { "whenDeleted": policy } }));
            let absent = FoundSecrets { cluster: &cluster, found: BTreeMap::new() };
            absent.write(&api, kind, &contents("key")).await.unwrap();
            let found = FoundSecrets::live(&cluster, &[kind], &api).await.unwrap();
            assert_eq!(Vec::from_iter(found.with_ownership(is_owned)), [kind], "{policy}");

            for is_owned in [true, false] {
                let found = FoundSecrets::live(&cluster, &[kind], &api).await.unwrap();
                found.set_ownership(&api, kind, is_owned).await.unwrap();
                let owners = stored.lock().unwrap()["metadata"]["ownerReferences"].clone();
                assert_eq!(owners.as_array().unwrap().len(), usize::from(is_owned));
            }
            cluster.uid = "recreated".to_owned();
            let found = FoundSecrets::live(&cluster, &[kind], &api).await.unwrap();
            assert_eq!(found.contents()[&kind], contents("key"));
            assert_eq!(found.is_current(kind, &contents("key")), RETAINED.contains(&kind));
        }
    }
}
