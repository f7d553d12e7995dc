//! Pure. Reads the objects that kubectl prints. They stay untyped, so that the plugin also works
//! with an operator of another version, and on a KvCluster whose spec is invalid.

use serde_json::Value;

/// The resource's full name, which no other API group can shadow.
pub(super) const KVCLUSTERS: &str = "kvclusters.ringkv.dev";
const MAX_NAME_BYTES: usize = 63;
/// How many clusters an error lists.
const MAX_CHOICES: usize = 20;

/// A string field, or the empty string.
pub(super) fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

/// The entries of a list field.
pub(super) fn entries(field: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    field.as_array().into_iter().flatten()
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

/// The object's condition of this type, if it has this status.
pub(super) fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    entries(&object["status"]["conditions"]).find(|it| it["type"] == kind && it["status"] == status)
}

/// The status of one of a pod's containers.
pub(super) fn container<'a>(pod: &'a Value, name: &str) -> Option<&'a Value> {
    entries(&pod["status"]["containerStatuses"]).find(|container| container["name"] == name)
}

/// Parses `NAME` or `TYPE/NAME`, where the type is any of kubectl's names for a KvCluster.
pub(super) fn parse_name(argument: &str) -> Result<String, String> {
    let (kind, name) = argument.split_once('/').unwrap_or(("kvc", argument));
    let kind = kind.to_ascii_lowercase();
    let kind = kind.strip_suffix(".ringkv.dev").unwrap_or(&kind);
    let is_valid = ["kvc", "kvcluster", "kvclusters"].contains(&kind)
        && name.len() <= MAX_NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let hint = "expected the name of a KvCluster, such as demo or kvcluster/demo; arguments for \
                redis-cli go after --";
    is_valid.then(|| name.to_owned()).ok_or_else(|| hint.to_owned())
}

/// Lists clusters as the arguments that select them.
pub(super) fn choices(clusters: &[Value]) -> String {
    let line = |it: &Value| format!("\n  {} --namespace {}", name(it), namespace(it));
    let lines: String = clusters.iter().take(MAX_CHOICES).map(line).collect();
    match clusters.len().saturating_sub(MAX_CHOICES) {
        0 => lines,
        more => format!("{lines}\n  and {more} more"),
    }
}

/// Chooses a router, preferably a ready one other than `failed`. One that is not ready can still
/// report what is wrong.
pub(super) fn choose_router<'a>(pods: &'a [Value], failed: Option<&str>) -> Option<&'a str> {
    let is_running = |pod: &&Value| {
        pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null()
    };
    let rank =
        |pod: &&Value| (condition(pod, "Ready", "True").is_none(), Some(name(pod)) == failed);
    pods.iter().filter(is_running).min_by_key(rank).map(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_may_have_a_type_but_cannot_be_an_option() {
        for good in ["a-1", "kvc/a-1", "KvCluster/a-1", "kvclusters.ringkv.dev/a-1"] {
            assert_eq!(parse_name(good).as_deref(), Ok("a-1"), "{good}");
        }
        let long = "a".repeat(MAX_NAME_BYTES + 1);
        for bad in ["", "PING", "pod/a", "kvc/", "kvc/--all", "a,b=c", "kvc/a/b", &long] {
            assert!(parse_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_long_list_of_choices_is_cut() {
        let cluster = json!({ "metadata": { "name": "a", "namespace": "b" } });
        let clusters = vec![cluster; MAX_CHOICES + 2];
        assert_eq!(choices(&clusters[..1]), "\n  a --namespace b");
        assert!(choices(&clusters).ends_with("b\n  and 2 more"));
    }

    #[test]
    fn a_ready_router_that_has_not_failed_is_preferred() {
        let pod = |name: &str, phase: &str, ready: &str, deleted: Option<&str>| {
            json!({
                "metadata": { "name": name, "deletionTimestamp": deleted },
                "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };
        let pods = [
            pod("pending", "Pending", "False", None),
            pod("leaving", "Running", "True", Some("now")),
            pod("unready", "Running", "False", None),
            pod("a", "Running", "True", None),
            pod("b", "Running", "True", None),
        ];
        assert_eq!(choose_router(&pods, None), Some("a"));
        assert_eq!(choose_router(&pods, Some("a")), Some("b"));
        assert_eq!(choose_router(&pods[..4], Some("a")), Some("a"));
        assert_eq!(choose_router(&pods[..3], None), Some("unready"));
        assert_eq!(choose_router(&pods[..2], None), None);
    }
}
