use std::sync::Arc;

use crd::api::api_resource;
use serde_json::{Value, json};
use shard_api::{RingMembership, ShardAddresses};

use super::*;
use crate::kubernetes::endpoints::ShardLocation;

fn reported(status: &Value) -> Status {
    reported_at(None, status)
}

fn reported_at(generation: Option<i64>, status: &Value) -> Status {
    let incarnations = ["0".repeat(32), "1".repeat(32)];
    let members = [("kv-0", &*incarnations[0]), ("kv-1", &*incarnations[1])];
    let document = RingDocument::bootstrap(&"a".repeat(32), ring::Placement::Classic, 4, members);
    let document = document.expect("a ring").bootstrapped();
    let location = |n: usize| {
        let at = |port| format!("10.0.0.{n}:{port}");
        let addresses = ShardAddresses { resp: at(6400), http: at(6401), peer: at(6402) };
        (format!("kv-{n}"), ShardLocation { addresses, is_serving: true })
    };
    let shards: BTreeMap<String, ShardLocation> = [0, 1, 2].map(location).into();
    let mut object = DynamicObject::new("kv", &api_resource()).data(json!({ "status": status }));
    object.metadata.generation = generation;
    let addresses =
        shards.iter().map(|(name, location)| (name.clone(), location.addresses.clone()));
    let membership =
        RingMembership { generation: 1, document: document.clone(), shards: addresses.collect() };
    let table = Table::build(&membership, &BTreeMap::new());
    let (object, document) = (Some(Arc::new(object)), Some(Arc::new(document)));
    let observed = ObservedState { object, document, shards };
    super::status(&"apps/kv".parse().expect("a name"), &observed, &table)
}

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    })
}

#[test]
fn the_state_is_derived_from_the_conditions() {
    let check = |conditions: &[Value], state: ClusterState, reasons: &[&str]| {
        let status = reported(&json!({ "conditions": conditions }));
        assert_eq!((status.state, status.reasons), (state, reasons.map_to_owned()));
    };
    let available = condition("Available", "True", "AllArcsServed", "");
    let as_specified = condition("Progressing", "False", "AsSpecified", "");
    let fine = [available.clone(), as_specified.clone()];
    check(&[], ClusterState::Starting, &[]);
    check(&fine, ClusterState::Converged, &[]);
    let lost = condition("Degraded", "True", "DataLost", "the volume of kv-1 is gone");
    check(&[available.clone(), lost], ClusterState::Lost, &["the volume of kv-1 is gone"]);
    let moving = condition("Rebalancing", "True", "Moving", "42 %");
    let scaling = condition("Progressing", "True", "Scaling", "3 to 5 shards");
    let both = [available.clone(), scaling.clone(), moving];
    check(&both, ClusterState::Moving, &["3 to 5 shards"]);
    check(&[available.clone(), scaling], ClusterState::Blocked, &["3 to 5 shards"]);
    let blocked = condition("Progressing", "False", "Blocked", "kv-2 is not scheduled");
    check(&[available, blocked], ClusterState::Blocked, &["kv-2 is not scheduled"]);
    let starting = condition("Available", "False", "Bootstrapping", "");
    check(&[starting], ClusterState::Bootstrapping, &["Bootstrapping"]);
    let unavailable = condition("Available", "False", "ServersUnavailable", "kv-0 is unreachable");
    check(&[unavailable, as_specified], ClusterState::Blocked, &["kv-0 is unreachable"]);
}

#[test]
fn the_status_of_an_older_spec_is_not_converged() {
    let available = condition("Available", "True", "AllArcsServed", "");
    let status = json!({ "observedGeneration": 4, "conditions": [available] });
    assert_eq!(reported_at(Some(4), &status).state, ClusterState::Converged);
    assert_eq!(reported_at(Some(5), &status).state, ClusterState::Moving);
}

trait MapToOwned {
    fn map_to_owned(&self) -> Vec<String>;
}

impl MapToOwned for [&str] {
    fn map_to_owned(&self) -> Vec<String> {
        self.iter().map(|text| (*text).to_owned()).collect()
    }
}

#[test]
fn shard_states_come_from_the_operator_and_addresses_from_the_router() {
    let status = reported(&json!({
        "servers": [
            { "name": "kv-0", "role": "Member", "ready": true, "share": "50 %" },
            { "name": "kv-1", "role": "Leaving", "ready": false, "share": "", "error": "away" },
            { "name": "kv-3", "role": "Joining", "ready": false, "share": "" },
        ],
        "rebalance": {
            "from": 2, "to": 1, "progress": "50 %", "keysMoved": 1, "keysTotal": 2,
            "bytesMoved": 3, "bytesTotal": 4, "handoffsOpen": 1,
        },
    }));
    let show = |shard: &ShardStatus| {
        let ShardStatus { name, role, ready, error, .. } = shard;
        format!("{name} {:?} {role:?} {ready} {error:?}", shard.address)
    };
    let expected = [
        r#"kv-0 Some("10.0.0.0:6400") Member true None"#,
        r#"kv-1 Some("10.0.0.1:6400") Leaving false Some("away")"#,
        r#"kv-3 None Joining false None"#,
        r#"kv-2 Some("10.0.0.2:6400") Joining true None"#,
    ];
    assert_eq!(status.shards.iter().map(show).collect::<Vec<_>>(), expected);
    assert_eq!(status.shards[1].incarnation, Some("1".repeat(32)));
    let rebalance = status.rebalance.expect("a change");
    assert_eq!((rebalance.from, rebalance.to, rebalance.keys_total, rebalance.epoch), (2, 1, 2, 2));
}

#[test]
fn malformed_status_fields_are_omitted() {
    let status = reported(&json!({ "servers": 7, "conditions": [{ "odd": 1 }], "rebalance": [] }));
    assert_eq!(status.shards.len(), 3);
    assert_eq!((status.epoch, status.state), (2, ClusterState::Starting));
    let unseen = super::status(
        &"apps/kv".parse().expect("a name"),
        &ObservedState::default(),
        &Table::default(),
    );
    assert_eq!(unseen.reasons, ["this router has not seen KvCluster apps/kv yet"]);
}
