use std::sync::{Arc, Mutex};

use ring::{Placement, RingDocument};

use super::*;
use crate::tests::{client, refused};
use crate::validate::tests::valid;

/// The UID and resource version of a PVC.
type Claim = (&'static str, &'static str);

fn cluster() -> Value {
    let id = "a".repeat(32);
    let document = RingDocument::bootstrap(&id, Placement::Classic, 1, [("demo-0", &*id)]);
    json!({
        "apiVersion": "ringkv.dev/v1alpha1", "kind": "KvCluster",
        "metadata": { "name": "demo", "uid": valid(&json!({})).uid },
        "spec": { "replicas": 1 },
        "status": { "ring": document.expect("a document").bootstrapped() },
    })
}

/// A fake API server with the single-shard cluster `demo` and one PVC. It enforces preconditions.
fn answer(claim: &mut Option<Claim>, method: &str, path: &str, sent: &Value) -> (u16, Value) {
    let set = json!({ "metadata": { "name": "demo" }, "spec": { "replicas": 1 } });
    match (method, path.rsplit('/').next(), *claim) {
        ("GET", Some("demo"), _) if path.contains("/kvclusters/") => (200, cluster()),
        ("GET", Some("demo"), _) if path.contains("/statefulsets/") => (200, set),
        ("DELETE", Some("data-demo-1"), Some((uid, version))) => {
            let asked = &sent["preconditions"];
            let fits = |asked: &Value, is: &str| asked.is_null() || asked == is;
            if !fits(&asked["uid"], uid) || !fits(&asked["resourceVersion"], version) {
                return refused(409);
            }
            *claim = None;
            (200, json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" }))
        }
        _ => refused(404),
    }
}

#[tokio::test]
async fn a_pvc_is_deleted_only_at_the_observed_uid_and_version() {
    for (there, is_deleted) in [
        (("first", "7"), true),
        // Another PVC has taken its name.
        (("second", "9"), false),
        // The PVC was modified.
        (("first", "8"), false),
    ] {
        let claim = Arc::new(Mutex::new(Some(there)));
        let server = Arc::clone(&claim);
        let client = client(move |method, path, sent| {
            answer(&mut server.lock().unwrap(), method, path, &sent)
        });
        let planned = ClaimFacts {
            name: "data-demo-1".to_owned(),
            uid: "first".to_owned(),
            resource_version: "7".to_owned(),
            ..ClaimFacts::default()
        };
        let step = Step::DeleteClaim { server: "demo-1", claim: &planned };
        let cluster = valid(&json!({ "replicas": 1 }));
        assert_eq!(take(&client, &cluster, &step).await, Ok(is_deleted), "{there:?}");
        assert_eq!(claim.lock().unwrap().is_none(), is_deleted, "{there:?}");
    }
}

#[tokio::test]
async fn a_pvc_is_kept_if_its_node_has_just_recovered_or_the_spec_has_changed() {
    for (ready, generation, is_deleted) in
        [("Unknown", 7, true), ("True", 7, false), ("Unknown", 8, false)]
    {
        let client = client(move |method, path, _| {
            let mut cluster = cluster();
            cluster["metadata"]["generation"] = json!(generation);
            let conditions = json!([{ "type": "Ready", "status": ready }]);
            match (method, path) {
                ("GET", "/api/v1/nodes/m1") => {
                    (200, json!({ "status": { "conditions": conditions } }))
                }
                ("GET", _) => (200, cluster),
                _ => (200, json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" })),
            }
        });
        let claim = ClaimFacts { name: "data-demo-1".to_owned(), ..ClaimFacts::default() };
        let cause = Cause::NodeUnreachable("m1".to_owned());
        let step = Step::GiveUpClaim { server: "demo-1", claim: &claim, cause: &cause };
        assert_eq!(take(&client, &valid(&json!({})), &step).await, Ok(is_deleted), "{ready}");
    }
}
