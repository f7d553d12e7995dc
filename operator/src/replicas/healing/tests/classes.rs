//! Pure. Tests of changing the storage class.

use std::sync::Arc;

use super::*;

/// A healthy cluster in which only `demo-1` still has the class `slow` instead of `fast`.
fn changing() -> Fixture {
    let mut fixture = Fixture { case: replicated_cluster(3), ..unreachable_pod() };
    let case = &mut fixture.case;
    case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
    let classes = [("slow".to_owned(), false), ("fast".to_owned(), true)];
    case.observed.storage_classes = Some(Arc::new(classes.into()));
    case.observed.pvcs.values_mut().for_each(|pvc| pvc.class = Some("fast".to_owned()));
    case.pvc("demo-1").class = Some("slow".to_owned());
    case.observed.is_changing_class = true;
    set_classes(case, "fast", "fast");
    fixture
}

fn set_classes(case: &mut Case, in_spec: &str, in_template: &str) {
    case.cluster.spec.storage.class = Some(in_spec.to_owned());
    case.observed.stateful_set.as_mut().unwrap().pvc_class = Some(in_template.to_owned());
}

#[test]
fn a_change_is_recorded_before_the_template_changes_and_that_before_any_volume() {
    let mut fixture = changing();
    set_classes(&mut fixture.case, "fast", "slow");
    fixture.case.observed.is_changing_class = false;
    assert_eq!(fixture.status().pending_storage_class.as_deref(), Some("fast"));
    assert_eq!(fixture.case.steps(), [""; 0]);
    fixture.case.observed.is_changing_class = true;
    assert_eq!(fixture.run(AFTER + 1), "nothing");
    assert_eq!(fixture.case.steps(), ["recreate the StatefulSet"]);

    set_classes(&mut fixture.case, "fast", "fast");
    assert_eq!(fixture.run(AFTER), "at 122");
    assert_eq!(fixture.healer.pod_to_vacate(), Some("demo-1"));
    assert_eq!(fixture.status().phase.as_deref(), Some("ChangingStorageClass"));
    assert_eq!(fixture.run(1), "delete ClassChanged");
    fixture.case.pvc("demo-1").class = Some("fast".to_owned());
    assert_eq!(fixture.run(1), "nothing");
    assert_eq!(fixture.status().pending_storage_class, None);
}

#[test]
fn a_volume_is_kept_unless_it_is_next_and_can_be_rebuilt() {
    type Change<'a> = &'a dyn Fn(&mut Case);
    let cases: [(Change<'_>, &str); 10] = [
        // An adopted PVC may have any class.
        (&|it| it.observed.is_changing_class = false, "nothing"),
        (&|it| it.cluster.spec.storage.class = None, "nothing"),
        (&|it| set_classes(it, "fsat", "fsat"), "nothing"),
        (&|it| it.observed.storage_classes = None, "nothing"),
        (&|it| it.cluster.replication_factor = 1, "nothing"),
        (&|it| it.pvc("demo-0").class = Some("slow".to_owned()), "nothing"),
        (&|it| _ = it.observed.replication.reachable.remove("demo-0"), "nothing"),
        (&|it| it.set_replicas_on("demo-0", SyncState::CatchingUp { percent: 5 }), "at 61"),
        (&|it| it.node("m1").is_cordoned = true, "keep NoDestination"),
        (
            &|it| it.cluster.spec.pvc_retention_policy.when_replaced = PvcRetention::Retain,
            "keep Policy",
        ),
    ];
    for (number, (change, expected)) in cases.into_iter().enumerate() {
        let mut fixture = changing();
        change(&mut fixture.case);
        assert_eq!(fixture.run(AFTER + 1), expected, "case {number}");
    }
}

#[test]
fn a_mistyped_class_is_reported_and_does_not_reach_the_template() {
    let mut fixture = changing();
    set_classes(&mut fixture.case, "fsat", "fast");
    assert_eq!(fixture.case.steps(), [""; 0]);
    let status = fixture.status();
    let degraded = status.condition(crd::ConditionType::Degraded).unwrap();
    assert!(degraded.message.contains("\"fsat\", because it does not exist"), "{degraded:?}");
}

#[test]
fn a_pvc_that_an_abandoned_class_never_bound_is_replaced() {
    for (has_source, expected) in [(false, "delete NeverBound"), (true, "nothing")] {
        let mut fixture = changing();
        fixture.case.set_replicas_on("demo-1", SyncState::Unreachable);
        fixture.case.observed.replication.reachable.remove("demo-1");
        fixture.case.pvc("demo-1").is_bound = false;
        fixture.case.pvc("demo-1").has_source = has_source;
        assert_eq!(fixture.run(AFTER + 1), expected);
    }
}

#[test]
fn a_volume_that_cannot_expand_gets_its_new_size_with_its_new_class() {
    let mut case = changing().case;
    case.cluster.storage_bytes *= 2;
    assert_eq!(case.steps(), ["expand PVC data-demo-0", "expand PVC data-demo-2"]);
}

#[test]
fn a_size_that_is_raised_or_taken_back_during_a_change_reaches_the_template_first() {
    for (spec_gib, in_template, is_bound, is_outdated) in [
        (1_u128, "1Gi", true, false),
        (2, "1Gi", true, true),
        (2, "2Gi", true, false),
        (1, "2Ti", true, true),
        (1, "2Gi", false, false),
    ] {
        let mut case = changing().case;
        case.cluster.storage_bytes = spec_gib << 30;
        case.observed.stateful_set.as_mut().unwrap().pvc_size = Some(in_template.to_owned());
        case.pvc("demo-0").is_bound = is_bound;
        let found = case.view(|view| view.is_pvc_template_outdated());
        assert_eq!(found, is_outdated, "{spec_gib}Gi, and {in_template} in the template");
    }
}
