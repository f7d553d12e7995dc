use bytes::Bytes;
use resp::Command;
use ring::ClusterVersion;

use super::legacy::{Envelope, standalone_record};
use super::*;
use crate::feed::Request;

/// The stored form of cluster version 0.6.
const FIXTURE: &str = include_str!("../../fixtures/settings-1.json");

/// Applies changes such as `json-documents@1=no`, all at the Unix time `now_ms`.
fn changed(mut record: Record, now_ms: u64, changes: &str) -> Record {
    for (name, text) in changes.split(' ').filter_map(|change| change.split_once('=')) {
        let target = Target::parse(name.as_bytes()).unwrap().unwrap();
        record.set(target, (target.setting.parse)(text.as_bytes()).unwrap(), now_ms);
    }
    record
}

fn new(now_ms: u64, changes: &str) -> Record {
    changed(Record::default(), now_ms, changes)
}

fn values(record: &Record) -> Values {
    Values::list(|setting, database| record.get(setting, database).unwrap_or(setting.off))
}

/// The values that are not off.
fn listed(record: &Record) -> String {
    let off = values(&Record::default()).0;
    let pairs = values(record).0.into_iter().filter(|(name, text)| off.get(name) != Some(text));
    Vec::from_iter(pairs.map(|(name, text)| format!("{name}={text}"))).join(" ")
}

#[test]
fn every_value_survives_being_formatted() {
    for (setting, texts) in [
        (&DOCUMENTS, &["yes", "no"][..]),
        (&NOTIFICATIONS, &["", "xE", "AKE"]),
        (&SLOW_THRESHOLD, &["-1", "0", "10000", "default"]),
        (&STANDALONE, &["", "0,15"]),
    ] {
        for text in texts {
            assert_eq!((setting.format)((setting.parse)(text.as_bytes()).unwrap()), *text);
        }
        assert!((setting.parse)(b"?").unwrap_err().starts_with("ERR"));
    }
}

#[test]
fn only_some_settings_take_databases() {
    let parse = |name: &str| Some(Target::parse(name.as_bytes())?.map(|it| it.to_string()));
    assert_eq!(parse("JSON-Documents@2,1"), Some(Ok("json-documents@1,2".to_owned())));
    assert_eq!(parse("json-documents2"), None);
    for name in ["json-documents@", "json-documents@16", "json-documents@1@2"] {
        assert!(parse(name).unwrap().unwrap_err().contains("from 0 to 15"), "{name}");
    }
    assert!(parse("standalone-databases@1").unwrap().unwrap_err().contains("whole cluster"));
}

#[test]
fn the_later_change_decides_even_if_the_clock_is_behind() {
    let record = changed(new(1_000, "json-documents=yes"), 5, "json-documents@1,2=no");
    assert_eq!(listed(&record), "json-documents=yes json-documents@1=no json-documents@2=no");
    assert_eq!(values(&record).get(&DOCUMENTS, 2), Some(0));
    assert_eq!(values(&record).get(&DOCUMENTS, 3), Some(1));
    assert_eq!(listed(&changed(record, 5, "json-documents=yes")), "json-documents=yes");
}

#[test]
fn concurrent_changes_all_survive_in_any_order() {
    let copies = [
        new(7, "json-documents@1=yes"),
        new(7, "json-documents@2=yes slowlog-log-slower-than=1"),
        new(7, "notify-keyspace-events=Ex slowlog-log-slower-than=2"),
    ];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        assert_eq!(
            listed(&order.into_iter().map(|index| copies[index].clone()).collect()),
            "json-documents@1=yes json-documents@2=yes notify-keyspace-events=xE \
             slowlog-log-slower-than=2"
        );
    }
}

#[test]
fn the_stored_record_stays_readable() {
    let stored = [Some(Bytes::from(FIXTURE.trim_end())), None, None];
    let envelope = Envelope::from_stored(stored.clone());
    assert_eq!(
        listed(&envelope.record()),
        "json-documents=yes json-documents@3=no notify-keyspace-events@2=xE \
         slowlog-log-slower-than=-1 standalone-databases=1,3"
    );
    assert_eq!(envelope.to_stored(), stored);
}

#[test]
fn a_record_keeps_only_declared_settings_and_real_databases() {
    let rows = r#"[{"name":"hz","version":1,"value":1},
        {"name":"json-documents","database":16,"version":1,"value":1},
        {"name":"standalone-databases","database":1,"version":1,"value":2}]"#;
    assert!(serde_json::from_str::<Record>(rows).unwrap().is_empty());
    assert_eq!(Request::parse(&Command::new(&["SETTINGS", "[1"])), None);
}

#[test]
fn release_0_5_0_is_sent_only_its_own_forms() {
    let record = new(258, "notify-keyspace-events=Ex json-documents=yes slowlog-log-slower-than=1");
    let envelope = Envelope::of(&record, ClusterVersion::V0_5);
    let requests = [["NOTIFICATIONS", "258", "4160"], ["DOCUMENTS", "258", "1"]];
    let requests = requests.map(|words| Command::new(&words).into_raw()).concat();
    assert_eq!(Request::Settings(envelope.clone()).encode(), requests);
    let view = serde_json::to_string(&envelope).unwrap();
    assert_eq!(view, r#"{"notifications":[258,4160],"documents":[258,1]}"#);
    let stored = [b"\0\0\0\0\0\0\x01\x02\x10\x40", b"\0\0\0\0\0\0\x01\x02\0\x01"];
    let [notifications, documents] = stored.map(|bytes| Some(Bytes::from_static(bytes)));
    let stored = [None, notifications, documents];
    assert_eq!(envelope.to_stored(), stored);
    assert_eq!(Envelope::from_stored(stored), envelope);
}

#[test]
fn the_old_forms_are_migrated_without_undoing_a_later_change() {
    let old = new(258, "notify-keyspace-events=Ex json-documents=yes");
    let mut stored = Envelope::of(&old, ClusterVersion::V0_5);
    let mut record = new(300, "json-documents=no standalone-databases=2");
    record.merge(&stored.record());
    record.merge(&standalone_record(DatabaseSet::NONZERO, 299));
    stored.merge(&Envelope::of(&record, ClusterVersion::V0_6));
    let [json, ..] = stored.to_stored();
    for envelope in [stored, Envelope::from_stored([json, None, None])] {
        assert_eq!(listed(&envelope.record()), "notify-keyspace-events=xE standalone-databases=2");
    }
}
