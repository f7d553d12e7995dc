use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use super::*;

fn status(conditions: &[(&str, bool, &str)]) -> KvClusterStatus {
    let conditions = conditions.iter().map(|(type_, is_true, reason)| Condition {
        type_: (*type_).to_owned(),
        status: if *is_true { "True" } else { "False" }.to_owned(),
        reason: (*reason).to_owned(),
        message: "why".to_owned(),
        observed_generation: None,
        last_transition_time: Time(Timestamp::UNIX_EPOCH),
    });
    KvClusterStatus { conditions: conditions.collect(), ..KvClusterStatus::default() }
}

fn change(from: i32, to: i32) -> RebalanceStatus {
    RebalanceStatus { from, to, keys_moved: 7, ..RebalanceStatus::default() }
}

#[test]
fn an_accepted_loss_names_the_command_that_restores_the_shard() {
    let incarnation = crate::tests::incarnation("demo-1").parse().unwrap();
    let loss = AcceptedLoss { shard: "demo-1".to_owned(), incarnation };
    for (continuous, source) in [(true, "--at 1970-01-01T00:00:00Z"), (false, "--id ")] {
        let backup = serde_json::json!({ "location": "/", "continuous": continuous });
        let cluster = crate::validate::tests::valid(&serde_json::json!({ "backup": backup }));
        let note = of_accepted_loss(&cluster, &loss, &Time(Timestamp::UNIX_EPOCH)).note.unwrap();
        let command =
            format!("kubectl ringkv restore demo --namespace shop --shard demo-1 {source}");
        assert!(note.contains(&command), "{note}");
    }
}

#[test]
fn condition_changes_produce_events() {
    let none = KvClusterStatus::default();
    let healthy =
        status(&[("Available", true, "AllArcsServed"), ("Degraded", false, "AsSpecified")]);
    let lost = status(&[("Available", false, "DataLost"), ("Degraded", true, "DataLost")]);
    let starting = status(&[("Available", false, "Bootstrapping")]);
    let unavailable = status(&[("Available", false, "ServersUnavailable")]);
    let blocked = status(&[("Degraded", true, "Blocked")]);
    for (before, after, expected) in [
        (&healthy, &healthy, &[][..]),
        (&none, &starting, &[]),
        (&starting, &unavailable, &[]),
        (&starting, &healthy, &["Normal Available"]),
        (&healthy, &lost, &["Warning Unavailable", "Warning DataLost"]),
        (&lost, &healthy, &["Normal Available", "Normal Recovered"]),
        (&lost, &blocked, &["Warning Blocked"]),
    ] {
        let events = between(before, after, None).into_iter();
        let events: Vec<_> = events.map(|one| format!("{:?} {}", one.type_, one.reason)).collect();
        assert_eq!(events, expected, "{before:?} {after:?}");
    }
}

#[test]
fn a_rebalance_is_reported_even_if_it_finished_between_reconciles() {
    let started = "RebalanceStarted: 3 to 5 shards";
    let turned = "RebalanceStarted: 3 to 4 shards, instead of 5";
    let finished = "RebalanceFinished: 3 to 5 shards";
    let moved = "RebalanceFinished: 3 to 5 shards; 7 keys moved";
    let next = "RebalanceStarted: 3 to 4 shards";
    let (five, four) = (Some(change(3, 5)), Some(change(3, 4)));
    for (before, after, ended, expected) in [
        (&five, &five, &None, &[][..]),
        (&None, &five, &None, &[started]),
        (&five, &four, &None, &[turned]),
        (&five, &None, &None, &[finished]),
        (&five, &None, &five, &[moved]),
        (&None, &None, &five, &[started, moved]),
        (&None, &four, &five, &[started, moved, next]),
        (&five, &four, &five, &[moved, next]),
    ] {
        let events = of_rebalance(before.as_ref(), after.as_ref(), ended.as_ref()).into_iter();
        let events: Vec<_> =
            events.map(|one| format!("{}: {}", one.reason, one.note.unwrap_or_default())).collect();
        assert_eq!(events, expected, "{before:?} {after:?} {ended:?}");
    }
}

#[test]
fn only_warnings_with_the_same_note_are_aggregated() {
    let action = |note| warning("CopiesMissing", "Heal", note).action;
    assert_eq!(action("demo-1 is lagging"), action("demo-1 is lagging"));
    assert_ne!(action("demo-1 is lagging"), action("demo-2 is lagging"));
}

#[test]
fn a_leader_change_names_its_cause_if_that_is_known() {
    let led_by = |pod: &str| {
        let shard =
            crd::ShardSummary { name: "a".into(), leader: Some(pod.into()), ..Default::default() };
        KvClusterStatus { servers: vec![shard], ..KvClusterStatus::default() }
    };
    let note = |to, causes| of_leader_changes(&led_by("a"), &led_by(to), causes).pop()?.note;
    let known = BTreeMap::from([("a".to_owned(), LeaderChangeCause::Crashed)]);
    let unknown = BTreeMap::new();
    let moved = "the leader of shard a moved from pod a to pod b";
    assert_eq!(note("a", &known), None);
    assert_eq!(note("b", &unknown).unwrap(), moved);
    assert_eq!(note("b", &known).unwrap(), format!("{moved} because the previous leader crashed"));
}
