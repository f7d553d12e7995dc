//! Tests of what the operator reads from the pods of Jobs and of the archiver.

use serde_json::json;

use super::*;

fn state_of(condition: Option<(&str, &str)>, containers: &[Value]) -> JobState {
    job_with(condition, containers).state
}

/// A Job that has this condition, and one pod in each of these container states.
fn job_with(condition: Option<(&str, &str)>, containers: &[Value]) -> ObservedJob {
    let conditions = condition.map(|(kind, reason)| {
        let time = "2030-01-01T00:00:00Z";
        json!([{
            "type": kind, "reason": reason, "status": "True", "lastTransitionTime": time,
        }])
    });
    let job = json!({
        "metadata": { "name": "demo-backup-1", "uid": "1" },
        "status": { "conditions": conditions },
    });
    let pod = |number: usize, owner: &str, state: &Value| {
        let pod = json!({
            "metadata": {
                "name": number.to_string(),
                "labels": { COMPONENT_LABEL: "backup" },
                "ownerReferences": [{ "uid": owner }],
            },
            "status": { "containerStatuses": [{ "name": "backup", "state": state }] },
        });
        serde_json::from_value::<Pod>(pod).unwrap()
    };
    let own = containers.iter().enumerate().map(|(number, state)| pod(number, "1", state));
    let pods: Vec<Pod> = own.chain([pod(9, "2", &exited(1, "of another Job"))]).collect();
    ObservedJob::of(&serde_json::from_value(job).unwrap(), pods.iter())
}

fn exited(code: i32, message: &str) -> Value {
    json!({ "terminated": { "exitCode": code, "message": message } })
}

#[test]
fn a_success_has_its_result_as_long_as_the_pod_exists() {
    let pods = [exited(1, "{}"), exited(0, r#"{"id": "b1", "keys": 5, "bytes": 70}"#)];
    for (pods, expected) in [(&pods[..], json!(["b1", 5, 70])), (&[], json!([null, null, null]))] {
        let JobState::Succeeded(it) = state_of(Some(("Complete", "")), pods) else { panic!() };
        assert_eq!(json!([it.id, it.keys, it.bytes]), expected);
    }
}

#[test]
fn a_result_that_was_cut_is_reported() {
    for (message, is_reported) in [(r#"{"id": "b1", "warni"#, true), (r#"{"id": "b1"}"#, false)] {
        let state = state_of(Some(("Complete", "")), &[exited(0, message)]);
        let JobState::Succeeded(success) = state else { panic!("{state:?}") };
        assert_eq!(success.warning.is_some_and(|it| it.contains("unreadable")), is_reported);
    }
}

#[test]
fn a_failure_has_the_error_of_the_last_attempt() {
    let denied = exited(1, r#"{"error": "access denied"}"#);
    let killed = json!({ "terminated": { "exitCode": 137, "reason": "OOMKilled" } });
    for (reason, pods, expected) in [
        ("", vec![exited(1, "earlier"), denied.clone()], "access denied"),
        ("", vec![exited(2, "unknown\n  command\n")], "exit code 2 unknown command"),
        ("", vec![exited(2, &"é".repeat(4_000))], "exit code 2 é"),
        ("", vec![exited(64, "unexpected argument")], "spec.image may be too old"),
        ("", vec![killed], "it ran out of memory"),
        ("", vec![], "its pods are gone"),
        ("DeadlineExceeded", vec![denied], "it did not finish within deadlineSeconds"),
    ] {
        let JobState::Failed(it) = state_of(Some(("Failed", reason)), &pods) else { panic!() };
        assert!(it.message.starts_with(expected), "{}", it.message);
        assert!(it.message.chars().count() <= MAX_ERROR);
    }
}

#[test]
fn an_unfinished_job_says_what_holds_it_up() {
    let (denied, running) = (exited(1, r#"{"error": "denied"}"#), json!({ "running": {} }));
    let waiting = json!({ "waiting": { "reason": "ErrImagePull" } });
    for (pods, trouble) in [
        (vec![running.clone()], None),
        (vec![denied.clone(), running], Some("an attempt failed: denied")),
        (vec![denied, waiting], Some("its pod is not running: ErrImagePull")),
    ] {
        let trouble = trouble.map(str::to_owned);
        assert_eq!(state_of(None, &pods), JobState::Running { trouble });
    }
}

#[test]
fn beside_a_sidecar_the_exit_of_the_command_decides() {
    let job = serde_json::from_value(json!({ "metadata": { "uid": "1" } })).unwrap();
    for (code, phase, lingers) in
        [(0, "Running", true), (0, "Failed", false), (1, "Running", true), (1, "Failed", false)]
    {
        let mut state = exited(code, "{}");
        state["terminated"]["finishedAt"] = json!("2030-01-01T00:00:00Z");
        let containers = json!([{ "name": "proxy" }, { "name": "backup", "state": state }]);
        let pod = json!({
            "metadata": {
                "labels": { COMPONENT_LABEL: "backup" },
                "ownerReferences": [{ "uid": "1" }],
            },
            "status": { "phase": phase, "containerStatuses": containers },
        });
        let found = ObservedJob::of(&job, [serde_json::from_value(pod).unwrap()].iter());
        assert_eq!(matches!(found.state, JobState::Succeeded(_)), code == 0);
        assert_eq!(found.lingering.is_some(), lingers, "{code} {phase}");
    }
}

#[test]
fn an_archiver_with_an_earlier_image_says_so_until_it_has_recovered() {
    for (component, now, expected) in [
        ("archiver", RECOVERY_SECONDS - 1, Some(true)),
        ("archiver", RECOVERY_SECONDS, None),
        ("router", 0, None),
    ] {
        let crash = exited(64, "unexpected argument '--follow'");
        let container = json!({
            "name": component, "restartCount": 9, "lastState": crash,
            "state": { "running": { "startedAt": "1970-01-01T00:00:00Z" } },
        });
        let pod = json!({
            "metadata": { "labels": { COMPONENT_LABEL: component } },
            "status": { "containerStatuses": [container] },
        });
        let pods: [Pod; 1] = [serde_json::from_value(pod).unwrap()];
        let trouble = ObservedArchiver::of(&Deployment::default(), pods.iter(), now).trouble;
        assert_eq!(trouble.map(|it| it.contains("spec.image may be too old")), expected);
    }
}

#[test]
fn of_the_failed_pods_with_a_pvc_only_the_one_with_the_last_error_stays() {
    let pods = [
        ("no-pvc", "emptyDir", "Failed", exited(1, "")),
        ("earlier", "ephemeral", "Failed", exited(1, "")),
        ("last-error", "ephemeral", "Failed", exited(1, "")),
        ("evicted", "ephemeral", "Failed", json!({})),
        ("done", "ephemeral", "Succeeded", exited(0, "")),
    ];
    let pods = pods.map(|(name, kind, phase, state)| {
        let containers = json!([{ "name": "restore", "state": state }]);
        let pod = json!({
            "metadata": { "name": name, "labels": { COMPONENT_LABEL: "restore" } },
            "spec": { "containers": [], "volumes": [{ "name": "scratch", kind: {} }] },
            "status": { "phase": phase, "containerStatuses": containers },
        });
        serde_json::from_value::<Pod>(pod).unwrap()
    });
    let obsolete = obsolete_pods(&pods.each_ref());
    assert_eq!(Vec::from_iter(obsolete.into_iter().map(|it| it.0)), ["earlier", "evicted"]);
}

#[test]
fn a_job_has_failed_even_if_its_pod_never_ends() {
    let condition = Some(("FailureTarget", "DeadlineExceeded"));
    assert!(matches!(state_of(condition, &[json!({ "running": {} })]), JobState::Failed(_)));
}

#[test]
fn a_result_may_have_warnings_or_ask_for_colocation() {
    let pods = [exited(1, r#"{"colocate": [2]}"#), exited(0, r#"{"warnings": ["a", "b"]}"#)];
    let job = job_with(Some(("Complete", "")), &pods);
    assert_eq!(job.to_colocate, Some([2].into_iter().collect()));
    let JobState::Succeeded(success) = job.state else { panic!() };
    assert_eq!(success.warning.as_deref(), Some("a; b"));
}

#[test]
fn a_terminating_archiver_may_store_points_until_its_deadline() {
    let pods = [("old", Some("1970-01-01T00:00:30Z")), ("new", None)].map(|(tag, deadline)| {
        let metadata = json!({
            "labels": { COMPONENT_LABEL: "archiver" },
            "annotations": { STORAGE_TAG: tag },
            "deletionTimestamp": deadline,
        });
        serde_json::from_value::<Pod>(json!({ "metadata": metadata })).unwrap()
    });
    for (now, expected) in [(30, json!(["old", "new"])), (31, json!(["new"]))] {
        let archiver = ObservedArchiver::of(&Deployment::default(), pods.iter(), now);
        assert_eq!(json!(archiver.storage_tags), expected);
    }
}
