//! Shell. Finds out why the API server has refused a pod, or would refuse one. Events and quotas
//! are not watched, and are read only while a pod is missing or about to be restarted.

use k8s_openapi::api::core::v1::{Event, LimitRange, ResourceQuota};
use kube::Client;
use kube::api::ListParams;

use super::watches::api;
use crate::error::api::{error_message, is_forbidden};
use crate::quota;
use crate::view::ClusterView;

const FAILED_CREATE: &str = "FailedCreate";
const SUCCESSFUL_CREATE: &str = "SuccessfulCreate";

/// Returns why the StatefulSet or Job with this UID failed to create a pod, unless it has created
/// one since. Returns `None` if its events cannot be read.
pub(crate) async fn failed_create(client: &Client, namespace: &str, uid: &str) -> Option<String> {
    let selector = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
    let events = api::<Event>(client, Some(namespace)).list(&selector).await;
    let events = events.inspect_err(|error| tracing::debug!(%error, "cannot list events")).ok()?;
    let is_failure = |event: &Event| event.reason.as_deref() == Some(FAILED_CREATE);
    let attempts = events.into_iter();
    let attempts =
        attempts.filter(|it| is_failure(it) || it.reason.as_deref() == Some(SUCCESSFUL_CREATE));
    // Times are in seconds, and one pod may be created along with another that is refused.
    let last = attempts.max_by_key(|it| (it.last_timestamp.clone(), is_failure(it)));
    last.filter(is_failure)?.message
}

/// Returns why the StatefulSet cannot create a pod that it lacks.
pub(crate) async fn of_missing_pod(client: &Client, view: ClusterView<'_>) -> Option<String> {
    let set = view.observed.stateful_set.as_ref()?;
    failed_create(client, &view.cluster.namespace, &set.uid).await
}

/// Returns why the next planned restart must wait, if the pod's successor might not be admitted,
/// or could not be scheduled.
pub(crate) async fn of_restart(client: &Client, view: ClusterView<'_>) -> Option<String> {
    let (name, pod) = view.next_restart()?;
    if let Some(refusal) = view.node_refusal(name) {
        return Some(refusal);
    }
    let template = &view.observed.stateful_set.as_ref()?.demand;
    let namespace = Some(&*view.cluster.namespace);
    let all = ListParams::default();
    let refusal = async {
        let quotas = api::<ResourceQuota>(client, namespace).list(&all).await?;
        let ranges = api::<LimitRange>(client, namespace).list(&all).await?;
        Ok::<_, kube::Error>(quota::refusal(&pod.demand, template, &quotas.items, &ranges.items))
    };
    let why = match refusal.await {
        Ok(refusal) => format!(
            "its successor would be refused: {}. Change that object, or spec.node.resources",
            refusal?
        ),
        // An operator that was upgraded without its RBAC rules must still be able to update pods.
        Err(error) if is_forbidden(&error) => {
            tracing::warn!(%error, "restarting a pod without checking the quotas");
            return None;
        }
        Err(error) => format!("the quotas cannot be read: {}", error_message(&error)),
    };
    Some(format!("pod {name} is not restarted, because {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::{at, client, error_response, stable_cluster};

    #[tokio::test]
    async fn a_failure_counts_until_a_pod_is_created_later() {
        for (reason, second, expected) in [
            (SUCCESSFUL_CREATE, 5, Some(FAILED_CREATE)),
            (SUCCESSFUL_CREATE, 6, None),
            ("SuccessfulDelete", 6, Some(FAILED_CREATE)),
        ] {
            let events = [(FAILED_CREATE, 5), (reason, second)].map(|(reason, second)| {
                json!({ "reason": reason, "message": reason, "lastTimestamp": at(second) })
            });
            let client = client(move |_, _, _| (200, json!({ "metadata": {}, "items": events })));
            assert_eq!(failed_create(&client, "shop", "1").await.as_deref(), expected);
        }
    }

    #[tokio::test]
    async fn a_restart_waits_for_the_quotas_unless_reading_them_is_forbidden() {
        let mut case = stable_cluster(2);
        case.pod("demo-1").revision = "old".to_owned();
        let document = case.document.as_ref();
        let view = ClusterView {
            cluster: &case.cluster,
            observed: &case.observed,
            document,
            ring: &case.ring,
        };
        for (code, n_pods, waits) in
            [(200, "2", false), (200, "1", true), (500, "2", true), (403, "1", false)]
        {
            let status = json!({ "hard": { "pods": n_pods }, "used": { "pods": "2" } });
            let list = json!({ "metadata": {}, "items": [{ "spec": {}, "status": status }] });
            let client = client(move |_, path, _| match code {
                200 if path.ends_with("resourcequotas") => (200, list.clone()),
                200 => (200, json!({ "metadata": {}, "items": [] })),
                _ => error_response(code),
            });
            let refusal = of_restart(&client, view).await;
            assert_eq!(refusal.is_some(), waits, "{code} {n_pods}: {refusal:?}");
        }
    }
}
