//! Shell. The step before all others: it lets only one operator manage a cluster (ADR 75). A Lease
//! cannot do that, because each operator has its own, in its own namespace.

use std::time::Duration;

use crd::KvClusterStatus;
use crd::api::ClusterName;
use kube::api::{Patch, PatchParams};
use kube::{Client, Resource as _};
use serde_json::json;

use super::Reconcile;
use super::context::{ClusterMemory, name_of, revision_of};
use crate::error::ReconcileError;
use crate::error::api::is_conflict_or_gone;
use crate::events;
use crate::kubernetes::watches::{Cluster, api};

/// The delay between the reconciles of another operator's cluster, which keep the metric rising.
pub(super) const DECLINED_INTERVAL: Duration = Duration::from_secs(60);

/// Which operator manages a cluster.
#[derive(Debug)]
pub(super) enum Claim {
    /// This one, and the resource says so.
    Held,
    /// This one, from now on. Holds the resource as the API server has stored it.
    Won(Box<Cluster>),
    /// The resource has changed, perhaps because another operator was faster.
    Outdated,
    /// The one in this namespace.
    Foreign(String),
}

impl ClusterMemory {
    /// Whether the last reconcile has left the cluster to an operator in another namespace.
    pub(crate) fn is_foreign(&self, own_namespace: &str) -> bool {
        let manager = self.last_status.as_ref().and_then(|it| it.operator_namespace.as_deref());
        manager.is_some_and(|it| it != own_namespace)
    }
}

impl Reconcile<'_> {
    /// Claims the cluster unless an operator has. Stands back if that is another one.
    pub(super) async fn claim(&mut self) -> Result<Claim, ReconcileError> {
        let own = &self.context.config.own_namespace;
        let claim = claim(&self.context.client, self.object, own).await?;
        match &claim {
            Claim::Foreign(other) => self.stand_back(other).await,
            Claim::Outdated => {}
            Claim::Held | Claim::Won(_) if self.memory.is_foreign(own) => {
                self.memory.last_status = None;
            }
            // The next status is derived from this one.
            Claim::Held | Claim::Won(_) => {
                if let Some(status) = &mut self.memory.last_status {
                    status.operator_namespace = Some(own.clone());
                }
            }
        }
        Ok(claim)
    }

    /// Stops all work on the cluster, and says so once. The status belongs to the other operator.
    async fn stand_back(&mut self, other: &str) {
        let (name, metrics) = (name_of(self.object), &self.context.metrics);
        metrics.backlog().reconciled(name.clone(), revision_of(self.object));
        let operator_namespace = Some(other.to_owned());
        let last_status = Some(KvClusterStatus { operator_namespace, ..Default::default() });
        if self.memory.last_status == last_status {
            return;
        }
        self.stop_background_tasks();
        metrics.backup.forget(&name);
        metrics.tls.forget(&name);
        let uid = std::mem::take(&mut self.memory.uid);
        *self.memory = ClusterMemory { uid, last_status, ..ClusterMemory::default() };

        let own = &self.context.config.own_namespace;
        let patch = json!({ "status": { "operatorNamespace": own } });
        let note = format!(
            "the operator in namespace {own} leaves this cluster to the one in {other}. If that \
             one is gone, or to hand the cluster over: `kubectl patch kvcluster {} --namespace {} \
             --subresource status --type merge --patch '{patch}'`",
            name.name, name.namespace
        );
        self.publish([events::warning("ManagedByAnotherOperator", "Claim", &note)]).await;
    }
}

/// Writes `status.operatorNamespace` if it is empty, and only to the version that was read.
async fn claim(client: &Client, object: &Cluster, own: &str) -> Result<Claim, ReconcileError> {
    // For a resource that cannot be parsed, every operator only reports the same error.
    let Ok(resource) = &object.0 else { return Ok(Claim::Held) };
    let manager = resource.status.as_ref().and_then(|it| it.operator_namespace.as_deref());
    match manager.filter(|it| !it.is_empty()) {
        Some(manager) if manager == own => return Ok(Claim::Held),
        Some(other) => return Ok(Claim::Foreign(other.to_owned())),
        None => {}
    }
    let (ClusterName { namespace, name }, read) = (name_of(object), object.meta());
    let patch = Patch::Merge(json!({
        "metadata": { "resourceVersion": read.resource_version, "uid": read.uid },
        "status": { "operatorNamespace": own },
    }));
    let clusters = api::<Cluster>(client, Some(&namespace));
    match clusters.patch_status(&name, &PatchParams::default(), &patch).await {
        // The CRD of an earlier release prunes the field, which must not stop the operator.
        Ok(stored) => Ok(Claim::Won(Box::new(stored))),
        Err(error) if is_conflict_or_gone(&error) => Ok(Claim::Outdated),
        Err(error) => Err(ReconcileError::context("claim the cluster")(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use kube::runtime::events::Recorder;
    use serde_json::{Value, from_value};

    use super::*;
    use crate::config::Config;
    use crate::kubernetes::watches::Watched;
    use crate::metrics::Metrics;
    use crate::reconcile::context::Context;
    use crate::reconcile::reconcile;
    use crate::replicas::infrastructure::Infrastructure;
    use crate::tests::{client, error_response, merge};
    use crate::validate::tests::cluster;

    /// An API server with one KvCluster, and the notes of the events that it has received.
    #[derive(Clone)]
    struct ApiServer(Arc<Mutex<(Value, Vec<String>)>>);

    impl ApiServer {
        fn new() -> Self {
            let mut resource = json!(cluster("demo", &json!({})));
            resource["metadata"]["resourceVersion"] = json!("1");
            Self(Arc::new(Mutex::new((resource, Vec::new()))))
        }

        fn resource(&self) -> Cluster {
            from_value(self.0.lock().unwrap().0.clone()).unwrap()
        }

        fn operator(&self, namespace: &str) -> Arc<Context> {
            let state = Arc::clone(&self.0);
            let client = client(move |_, path, sent| {
                let (resource, notes) = &mut *state.lock().unwrap();
                if path.contains("/events") {
                    notes.push(sent["note"].to_string());
                    return (200, sent);
                }
                assert!(path.ends_with("/kvclusters/demo/status"), "{path}");
                if sent["metadata"]["resourceVersion"] != resource["metadata"]["resourceVersion"] {
                    return error_response(409);
                }
                merge(resource, sent);
                resource["metadata"]["resourceVersion"] = json!("2");
                (200, resource.clone())
            });
            let config = Config {
                image: String::new(),
                namespaces: Vec::new(),
                http_address: ([127, 0, 0, 1], 0).into(),
                identity: String::new(),
                own_namespace: namespace.to_owned(),
                max_concurrent_upgrades: 1,
            };
            Arc::new(Context {
                config,
                watched: Watched::new(&client, None).0,
                infrastructure: Infrastructure::new(&client).0,
                metrics: Metrics::new(),
                recorder: Recorder::new(client.clone(), "test".into()),
                triggers: tokio::sync::mpsc::channel(1).0,
                memories: Mutex::default(),
                client,
            })
        }
    }

    #[tokio::test]
    async fn of_two_operators_one_stands_back_until_the_cluster_is_handed_over() {
        let server = ApiServer::new();
        let (first, second, unclaimed) =
            (server.operator("a"), server.operator("b"), server.resource());
        assert!(matches!(claim(&first.client, &unclaimed, "a").await, Ok(Claim::Won(_))));
        for object in [unclaimed, server.resource(), server.resource()] {
            reconcile(Arc::new(object), Arc::clone(&second)).await.unwrap();
        }
        let object = server.resource();
        assert!(matches!(claim(&first.client, &object, "a").await, Ok(Claim::Held)));
        let mut memory = second.take_memory(&object);
        assert!(memory.is_foreign("b"));

        let notes = server.0.lock().unwrap().1.clone();
        let [note] = notes.as_slice() else { panic!("{notes:?}") };
        let advice = note.split('\'').nth(1).unwrap().replace('\\', "");
        merge(&mut server.0.lock().unwrap().0, serde_json::from_str(&advice).unwrap());
        let object = server.resource();
        let mut step = Reconcile { context: &second, object: &object, memory: &mut memory };
        assert!(matches!(step.claim().await, Ok(Claim::Held)));
        assert_eq!(step.stored_status().operator_namespace.as_deref(), Some("b"));
        assert!(matches!(claim(&first.client, &object, "a").await, Ok(Claim::Foreign(_))));
    }
}
