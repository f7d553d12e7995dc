//! Pure. Translates an admin request into the kubectl command that has that effect on Kubernetes.

use std::fmt::Display;

use crd::api::ClusterName;
use serde::Deserialize;

use super::ObservedState;

/// The fields that the body of an admin request may contain.
#[derive(Debug, Default, Deserialize)]
struct AdminRequest {
    shards: Option<i64>,
    count: Option<i64>,
    replication_factor: Option<i64>,
    name: Option<String>,
    incarnation: Option<String>,
}

/// Explains what to run instead of the request with this path and body.
pub(crate) fn advice(
    cluster: &ClusterName,
    observed: &ObservedState,
    path: &str,
    body: &[u8],
) -> String {
    let ClusterName { namespace, name } = cluster;
    let request: AdminRequest = serde_json::from_slice(body).unwrap_or_default();
    let scale = |replicas: Option<i64>| {
        let replicas = replicas.map_or("<N>".to_owned(), |replicas| replicas.max(1).to_string());
        scale_command(cluster, &replicas)
    };
    let patch = |field: &str, value: &str| {
        format!(
            "kubectl patch kvcluster/{name} -n {namespace} --type=merge -p \
             '{{\"spec\":{{\"{field}\":{value}}}}}'"
        )
    };
    let specified =
        observed.object.as_ref().and_then(|object| object.data.pointer("/spec/replicas"));
    let specified = specified.and_then(serde_json::Value::as_i64);
    let count = request.count.unwrap_or(1);
    let command = match path {
        "/add-shard" | "/add-server" => {
            scale(specified.map(|replicas| replicas.saturating_add(count)))
        }
        "/remove-shard" | "/remove-server" => {
            scale(specified.map(|replicas| replicas.saturating_sub(count)))
        }
        "/accept-data-loss" => {
            let shard =
                request.name.as_deref().filter(|name| is_shell_safe(name)).unwrap_or("<shard>");
            let incarnation = request.incarnation.as_deref().filter(|text| is_shell_safe(text));
            let incarnation = incarnation.unwrap_or("<incarnation>");
            accept_loss_command(cluster, shard, &incarnation)
        }
        // The annotation's value identifies the quorum loss, and only the operator computes it.
        "/accept-lost-replicas" => format!(
            "run the `kubectl annotate` command in the Available condition, shown by \
             kubectl describe kvcluster/{name} -n {namespace}"
        ),
        "/replication-factor" => {
            let factor = request.replication_factor.filter(|factor| matches!(factor, 1 | 3));
            patch("copies", &factor.map_or("<1 or 3>".to_owned(), |factor| factor.to_string()))
        }
        "/balance" => balance_command(cluster, ""),
        "/cancel-balance" => balance_command(cluster, rebalance::CANCEL_BALANCE),
        "/colocate" => patch("colocatedDatabases", "[<N>]"),
        "/hash-tags" => patch("hashTags", "true"),
        _ => scale(request.shards),
    };
    format!("the operator manages this cluster; change the KvCluster instead: {command}")
}

/// The command that sets the number of shards.
pub(super) fn scale_command(cluster: &ClusterName, replicas: &dyn Display) -> String {
    let ClusterName { namespace, name } = cluster;
    format!("kubectl scale kvcluster/{name} -n {namespace} --replicas={replicas}")
}

/// The command that requests a balance. Each request needs a new value after its prefix.
pub(super) fn balance_command(cluster: &ClusterName, prefix: &str) -> String {
    let ClusterName { namespace, name } = cluster;
    let annotation = crd::BALANCE;
    format!(
        "kubectl annotate --overwrite kvcluster/{name} -n {namespace} \
         {annotation}={prefix}$(date +%s)"
    )
}

/// The command that accepts a shard's loss with this ID.
pub(super) fn accept_loss_command(cluster: &ClusterName, shard: &str, id: &dyn Display) -> String {
    let (ClusterName { namespace, name }, annotation) = (cluster, crd::ACCEPT_DATA_LOSS);
    format!(
        "kubectl annotate kvcluster/{name} -n {namespace} --overwrite {annotation}={shard}/{id}"
    )
}

/// Whether `text` is safe to put into a shell command unquoted.
fn is_shell_safe(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    (1..=ring::MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(fits)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kube::core::DynamicObject;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_admin_request_maps_to_a_kubectl_command() {
        let cluster = "apps/demo".parse().expect("a name");
        let object = DynamicObject::new("demo", &crd::api::api_resource());
        let object = Some(Arc::new(object.data(json!({ "spec": { "replicas": 3 } }))));
        let observed = ObservedState { object, ..ObservedState::default() };
        let scale = "kubectl scale kvcluster/demo -n apps --replicas=";
        let accept = "kubectl annotate kvcluster/demo -n apps --overwrite \
                      ringkv.dev/accept-data-loss=";
        for (path, body, command) in [
            ("/scale", r#"{"shards":5}"#, format!("{scale}5")),
            ("/scale", "odd", format!("{scale}<N>")),
            ("/add-shard", "", format!("{scale}4")),
            ("/add-shard", r#"{"count":2}"#, format!("{scale}5")),
            ("/remove-shard", r#"{"count":7}"#, format!("{scale}1")),
            ("/balance", "{}", "ringkv.dev/balance=$(date +%s)".to_owned()),
            ("/hash-tags", "{}", r#"--type=merge -p '{"spec":{"hashTags":true}}'"#.to_owned()),
            ("/accept-data-loss", "{}", format!("{accept}<shard>/<incarnation>")),
            ("/accept-data-loss", r#"{"name":"kv-1","incarnation":"0a"}"#, {
                format!("{accept}kv-1/0a")
            }),
            ("/accept-data-loss", r#"{"name":"a; b"}"#, format!("{accept}<shard>/<incarnation>")),
        ] {
            let text = advice(&cluster, &observed, path, body.as_bytes());
            assert!(text.ends_with(&command), "{path} {body}: {text}");
        }
        let unseen = advice(&cluster, &ObservedState::default(), "/add-shard", b"");
        assert!(unseen.ends_with("--replicas=<N>"), "{unseen}");
    }

    #[test]
    fn replication_requests_do_not_suggest_scaling() {
        let cluster = "apps/demo".parse().expect("a name");
        let patch = "kubectl patch kvcluster/demo -n apps --type=merge -p";
        let copies = |value: &str| format!(r#"{patch} '{{"spec":{{"copies":{value}}}}}'"#);
        let describe = "Available condition, shown by kubectl describe kvcluster/demo -n apps";
        for (path, body, command) in [
            ("/replication-factor", r#"{"replication_factor":3}"#, copies("3")),
            ("/replication-factor", r#"{"replication_factor":1}"#, copies("1")),
            ("/replication-factor", r#"{"replication_factor":2}"#, copies("<1 or 3>")),
            ("/replication-factor", "", copies("<1 or 3>")),
            ("/accept-lost-replicas", r#"{"name":"demo-1","host":"demo-2"}"#, describe.to_owned()),
        ] {
            let text = advice(&cluster, &ObservedState::default(), path, body.as_bytes());
            assert!(text.ends_with(&command), "{path} {body}: {text}");
            assert!(!text.contains("kubectl scale"), "{path} {body}: {text}");
        }
    }

    #[test]
    fn an_alias_gets_the_same_advice() {
        let cluster = "apps/demo".parse().expect("a name");
        let object = DynamicObject::new("demo", &crd::api::api_resource());
        let object = Some(Arc::new(object.data(json!({ "spec": { "replicas": 3 } }))));
        let observed = ObservedState { object, ..ObservedState::default() };
        for (path, alias) in [("/add-shard", "/add-server"), ("/remove-shard", "/remove-server")] {
            assert_eq!(
                advice(&cluster, &observed, path, b""),
                advice(&cluster, &observed, alias, b"")
            );
        }
    }
}
