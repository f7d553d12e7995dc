//! Pure. Tests of the comparison of settings.

use super::*;

fn set(list: &str) -> DatabaseSet {
    DatabaseSet::parse(list.as_bytes()).unwrap()
}

/// A standalone server with JSON, whose keys go to database 2.
fn server() -> Behavior {
    Behavior {
        has_json: true,
        flags: Some(Vec::new()),
        policy: Some(NO_EVICTION.to_owned()),
        users: Some(BTreeSet::new()),
        selected: set("2"),
        used: set("2"),
        ..Behavior::default()
    }
}

/// A cluster that has keys, but not in these databases.
fn in_use(changeable: &str) -> Destination {
    Destination { changeable: set(changeable), ..Destination::new_cluster() }
}

fn plan(source: &Behavior, cluster: &Destination) -> Plan {
    source.plan(cluster, &Configuration::default()).0
}

fn changes(source: &Behavior, cluster: &Destination) -> String {
    let plan = plan(source, cluster);
    assert_eq!(plan.conflicts, []);
    let changes = plan
        .changes
        .iter()
        .map(|it| format!("{}={}", it.target, (it.target.setting.format)(it.value)));
    Vec::from_iter(changes).join(" ")
}

fn warnings(source: &Behavior) -> String {
    plan(source, &in_use("2")).warnings.join("\n")
}

/// The warnings of an import with `--keep-settings`.
fn warnings_instead(plan: Plan) -> String {
    let options = bulk::load::Options { keep_settings: true, ..Default::default() };
    let progress = bulk::Progress::new();
    assert_eq!(plan.approve(&options, &progress).unwrap(), []);
    progress.reading().warnings.join("\n")
}

#[test]
fn only_the_selected_databases_change_in_a_cluster_that_is_in_use() {
    assert_eq!([changes(&server(), &in_use("2")), warnings(&server())], ["", ""]);
    let source = Behavior { has_json: false, flags: Some(b"Ex".into()), ..server() };
    let new = Destination::new_cluster();
    assert_eq!(changes(&source, &new), "json-documents=no notify-keyspace-events=xE");
    let mut cluster = in_use("2");
    assert_eq!(changes(&source, &cluster), "json-documents@2=no notify-keyspace-events@2=xE");
    cluster.values.0.insert(NOTIFICATIONS.name.to_owned(), "gK".to_owned());
    assert_eq!(changes(&source, &cluster), "json-documents@2=no notify-keyspace-events@2=gxKE");

    let text = warnings_instead(plan(&source, &cluster));
    assert!(text.contains("run CONFIG SET json-documents@2 'no'"), "{text}");
}

#[test]
fn the_selected_databases_answer_cluster_like_the_source() {
    let mut cluster = Destination { answering: DatabaseSet::ALL - set("2,3"), ..in_use("0,1,2") };
    cluster.values.insert(&STANDALONE, set("2,3").bits().into());
    let standalone = Behavior { selected: set("0,1,2"), ..server() };
    assert_eq!(changes(&standalone, &cluster), "standalone-databases=0,1,2,3");
    assert_eq!(changes(&Behavior { is_file: true, ..standalone.clone() }, &cluster), "");
    let clustered = Behavior { is_cluster: true, ..standalone.clone() };
    assert_eq!(changes(&clustered, &cluster), "standalone-databases=3");

    // The routers' option overrides the list.
    cluster.answering = DatabaseSet::EMPTY;
    assert_eq!(changes(&standalone, &cluster), "");
    assert_eq!(plan(&clustered, &cluster).conflicts, [Conflict::Discovery(set("0,1,2"))]);
}

#[test]
fn a_database_with_other_keys_gets_flags_but_keeps_its_behavior() {
    let cluster = in_use("");
    let source = Behavior { flags: Some(b"Ex".into()), selected: set("0,2"), ..server() };
    assert_eq!(changes(&source, &cluster), "notify-keyspace-events@2=xE");
    for (source, name) in [
        (Behavior { has_json: false, ..server() }, DOCUMENTS.name),
        (Behavior { is_cluster: true, ..server() }, STANDALONE.name),
    ] {
        let conflicts = plan(&source, &cluster).conflicts;
        assert!(
            matches!(conflicts[..], [Conflict::InUse(_, it)] if it.target.setting.name == name)
        );
    }
}

#[test]
fn a_database_must_not_evict_what_the_source_keeps() {
    use Eviction::{AllKeys, KeysWithTtl};
    for (policy, eviction, fails, expected) in [
        (Some(NO_EVICTION), Some(KeysWithTtl), true, "--eviction 2=noeviction"),
        (Some("volatile-lru"), Some(AllKeys), true, "--eviction 2=volatile-lru"),
        (Some("volatile-ttl"), Some(KeysWithTtl), false, ""),
        (Some("allkeys-lfu"), Some(AllKeys), false, ""),
        (Some("allkeys-lru"), Some(KeysWithTtl), false, "--eviction 2=allkeys-lru"),
        (Some("allkeys-lru"), None, false, "--eviction 2=allkeys-lru"),
        (Some("allkeys-lrm"), None, false, "--eviction 2=allkeys-lru (the nearest"),
        (Some("volatile-lrm"), Some(AllKeys), true, "--eviction 2=volatile-lru (the nearest"),
        (Some("eviction"), Some(AllKeys), false, "policy is unknown"),
        (None, Some(AllKeys), false, "policy is unknown"),
        (None, None, false, ""),
    ] {
        let source = Behavior { policy: policy.map(str::to_owned), ..server() };
        let evictions = eviction.map(|it| (2, it)).into_iter().chain([(3, AllKeys)]).collect();
        let (plan, _) = source.plan(&in_use("2"), &Configuration { evictions, users: None });
        assert_eq!(!plan.conflicts.is_empty(), fails, "{policy:?}, {eviction:?}");
        let text = warnings_instead(plan);
        assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{text}");
    }
}

#[test]
fn users_unknown_flags_refusals_and_the_dialect_are_named() {
    let array = |items: &[&'static str]| {
        Reply::Array(items.iter().map(|it| Reply::Text((*it).into())).collect())
    };
    let mut source = Behavior { has_valkey_dialect: true, ..server() };
    source.unknown_release = Some("Valkey 10.0".to_owned());
    let users = [
        "user default on nopass ~* &* +@all",
        "user old off ~* +@all",
        "user shop on #5e88 ~shop:* +@all",
    ];
    source.add_replies(&array(&[NOTIFICATIONS.name, "Exo"]), &array(&users));
    assert_eq!(changes(&source, &in_use("2")), "notify-keyspace-events@2=xE");
    let text = warnings(&source);
    assert!(text.contains("imported: \"shop\";") && !text.contains("5e88"), "{text}");
    assert!(text.contains("flags \"o\"") && text.contains("Valkey's JSON"), "{text}");
    assert!(text.contains("runs Valkey 10.0, which is newer"), "{text}");
    assert!(!User::parse(b"user default on nopass ~* +@all -keys").unwrap().is_plain_default);

    source.users = Some((0..=MAX_USERS).map(|it| format!("user {it} on").into()).collect());
    assert!(warnings(&source).contains("and 981 more;"));
    assert_eq!(source.survey(&Plan::default(), None, false).users.unwrap().len(), MAX_USERS);
    source.add_replies(&array(&[]), &Reply::Error("NOPERM".to_owned()));
    let text = warnings(&source);
    assert!(text.contains("refuses CONFIG GET") && text.contains("refuses ACL LIST"), "{text}");
}
