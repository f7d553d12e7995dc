use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::health::tests::check_wording;
use crate::kubernetes::status::tests::{cluster, condition, hosts, observed};
use crate::kubernetes::watch_state::ObservedState;

fn facts(observed: &ObservedState) -> Kubernetes {
    let facts = Resource::new(&cluster(), observed).facts(None);
    facts.problems.iter().for_each(check_wording);
    facts
}

fn problems(conditions: &[Value]) -> Vec<Problem> {
    let time = "2026-01-01T00:00:00Z";
    let failure = json!({ "job": "kv-backup-7", "time": time, "message": "" });
    let backup = json!({ "enabledTime": time, "lastFailure": failure });
    facts(&observed(&json!({ "conditions": conditions, "backup": backup }))).problems
}

#[test]
fn a_faulty_condition_is_one_problem_with_the_operators_remedy() {
    let describe = "describe kvcluster/kv";
    for (kind, reason, summary, command) in [
        ("Degraded", "Blocked", "is blocked", describe),
        ("Degraded", "SharedMachine", "same node", describe),
        ("Degraded", "VolumeUnreachable", "its volume", describe),
        ("Degraded", "RestoreFailed", "restore failed", "logs job/kv-restore"),
        ("Degraded", "FromANewerOperator", "degraded", describe),
        ("BackedUp", "BackupFailed", "backup failed", "logs job/kv-backup-7"),
        ("BackedUp", "BackupOverdue", "overdue", "describe cronjob/kv-backup"),
        ("BackedUp", "ArchiveBehind", "is behind", "logs deployment/kv-archiver"),
        ("Tls", "InvalidSecret", "TLS", describe),
        ("Users", "InvalidSecret", "users", describe),
    ] {
        let (faulty, fine) = if kind == "Degraded" { ("True", "False") } else { ("False", "True") };
        let [problem] = &problems(&[condition(kind, faulty, reason, "fix it")])[..] else {
            panic!("{reason} is not one problem")
        };
        assert!(problem.summary.contains(summary), "{problem:?}");
        assert_eq!(problem.remedy, "Fix it.");
        assert_eq!(problem.command, Some(format!("kubectl {command} -n apps")));
        assert_eq!(problems(&[condition(kind, fine, reason, "fix it")]), []);
    }
}

#[test]
fn normal_and_repeated_conditions_add_nothing() {
    let quiet = [
        condition("Degraded", "True", "ServersUnavailable", "kv-1 is down"),
        condition("Progressing", "True", "Scaling", "3 to 5"),
        condition("BackedUp", "False", "NoBackupYet", "waiting"),
    ];
    assert_eq!(problems(&quiet), []);
    let failed = |kind, status| condition(kind, status, "ReconcileFailed", "kv-ca is taken");
    assert_eq!(problems(&[failed("Degraded", "True"), failed("Tls", "False")]).len(), 1);
}

#[test]
fn a_silent_operator_and_a_deleted_resource_are_reported() {
    let mut observed = observed(&json!({ "observedGeneration": 1 }));
    Arc::make_mut(observed.object.as_mut().unwrap()).metadata.generation = Some(2);
    assert_eq!(facts(&observed).problems[0].grace, RECONCILE_GRACE);
    observed.object = None;
    assert_eq!(facts(&observed).problems[0].summary, "KvCluster apps/kv has been deleted.");
}

#[test]
fn the_command_for_a_lost_quorum_names_the_group_and_term() {
    let facts = facts(&ObservedState { hosts: hosts(1), ..observed(&json!({})) });
    let annotate = "kubectl annotate kvcluster/kv -n apps --overwrite ringkv.dev/accept-data-loss";
    assert_eq!(facts.loss_commands["kv-0"], format!("{annotate}=kv-0/{:016x}{:016x}", 1, 2));
}
