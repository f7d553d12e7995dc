//! Tests of a running shard's snapshot routes.

use std::collections::BTreeMap;
use std::time::Instant;

use commands::Change;
use handoff::Incarnation;
use shard_api::{ClientError, MAX_PAUSE_MS, SnapshotRequest};
use shell::rng::{OsRng, Rng as _};
use store::{
    Durability, Kind, Op, Record, RecordKey, TRANSACTION_EXPIRY_MS, TransactionRecord,
    TransactionRecordKind,
};
use transactions::{Stored, Write};

use super::*;
use crate::control::STORE_DIR;
use crate::tests::cluster::{Cluster, TEST_TIMEOUT};

fn hold_request(cluster: &Cluster, max_pause_ms: u64) -> HoldRequest {
    let incarnation = cluster.shard("a").incarnation;
    HoldRequest { incarnation, snapshot: SnapshotRequest { max_pause_ms }, marker: None }
}

fn refusal<T: std::fmt::Debug>(result: Result<T, ClientError>) -> Problem {
    let Err(ClientError::Refused(problem)) = result else { panic!("{result:?}") };
    problem
}

/// Takes a snapshot of shard `a`. Like a client, it retries while the shard responds with 503.
fn take(cluster: &Cluster) -> (SnapshotId, Confirmation) {
    let (request, started) = (hold_request(cluster, MAX_PAUSE_MS), Instant::now());
    loop {
        let id = SnapshotId(OsRng.next_u128());
        let taken = cluster.request("a", async |client, at| {
            client.prepare_snapshot(at, id, request).await?;
            client.hold_for_snapshot(at, id, request).await?;
            client.release_snapshot(at, id, &shard_api::Committed::default()).await
        });
        if let Ok(confirmation) = taken {
            return (id, confirmation);
        }
        let problem = refusal(taken);
        assert!(problem.status == 503 && started.elapsed() < TEST_TIMEOUT, "{problem}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn page(cluster: &Cluster, id: SnapshotId, query: PageQuery) -> Result<SnapshotPage, ClientError> {
    cluster.request("a", async |client, at| client.snapshot_page(at, id, "a", query).await)
}

fn keep_alive(cluster: &Cluster, id: SnapshotId) -> Result<RangeSet, ClientError> {
    cluster.request("a", async |client, at| client.keep_snapshot_alive(at, id).await)
}

/// Reads all pages of the query, and returns their keys and values.
fn read(cluster: &Cluster, id: SnapshotId, mut query: PageQuery) -> BTreeMap<String, String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut records = BTreeMap::new();
    loop {
        let SnapshotPage { fragment, n_keys, next, .. } = page(cluster, id, query).unwrap();
        let n_before = records.len();
        for item in rdb::Reader::from_fragment(fragment, rdb::Limits::default()) {
            let rdb::Item::Entry(entry) = item.unwrap() else { panic!("not an entry") };
            let rdb::Value::String(value) = entry.value else { panic!("not a string") };
            records.insert(text(&entry.key), text(&value));
        }
        assert_eq!((records.len() - n_before) as u64, n_keys);
        if next.is_none() {
            return records;
        }
        query.from = next;
    }
}

fn fill(cluster: &Cluster, n_keys: usize, value: &str) -> BTreeMap<String, String> {
    let records: BTreeMap<_, _> = (0..n_keys).map(|n| (format!("k{n}"), value.into())).collect();
    let mut client = cluster.client();
    records.iter().for_each(|(key, value): (&String, &String)| client.set(key, value));
    records
}

#[test]
fn pages_show_the_state_at_the_hold_until_the_snapshot_is_deleted() {
    let cluster = Cluster::of(&["a"], Durability::EverySec);
    let (records, all) = (fill(&cluster, 6, &"v".repeat(300_000)), PageQuery::default());
    let (id, confirmation) = take(&cluster);
    assert_eq!(confirmation.ranges, RangeSet::full());
    fill(&cluster, 8, "later");
    cluster.client().del("k0");
    let next = page(&cluster, id, all).unwrap().next;
    assert!(next.is_some() && read(&cluster, id, all) == records);
    let parts = [PageQuery { to: next, ..all }, PageQuery { from: next, ..all }];
    assert_eq!(parts.map(|part| read(&cluster, id, part).len()), [4, 2]);

    let repeated = cluster.request("a", async |client, at| {
        client.release_snapshot(at, id, &shard_api::Committed::default()).await
    });
    assert_eq!(refusal(repeated).status, 503);
    assert_eq!(keep_alive(&cluster, id).unwrap(), RangeSet::full());
    assert!(cluster.state("a").has_open_snapshot);
    let (_, metrics) = cluster.http("a", "GET /metrics HTTP/1.1", b"");
    for sample in ["ringkv_snapshots_open 1\n", "ringkv_snapshot_pause_seconds_count 1\n"] {
        assert!(metrics.contains(sample), "{metrics}");
    }
    for counter in ["snapshot_holds_total", "snapshot_read_bytes_total"] {
        assert!(metrics.contains(counter) && !metrics.contains(&format!("{counter} 0\n")));
    }

    cluster.request("a", async |client, at| client.delete_snapshot(at, id).await).unwrap();
    assert_eq!(refusal(page(&cluster, id, all)).status, 410);
    assert!(!cluster.state("a").has_open_snapshot);
}

#[test]
fn commands_resume_without_a_release_and_the_snapshot_is_discarded() {
    let cluster = Cluster::of(&["a"], Durability::Always);
    let (id, request) = (SnapshotId(1), hold_request(&cluster, 100));
    cluster
        .request("a", async |client, at| client.hold_for_snapshot(at, id, request).await)
        .unwrap();
    assert_eq!(refusal(page(&cluster, id, PageQuery::default())).status, 410);
    let reply = cluster.client().execute_on("a", &["SET", "k", "v"]).unwrap();
    assert_eq!(reply, Some(resp::Value::Simple("OK".into())));
    let released = cluster.request("a", async |client, at| {
        client.release_snapshot(at, id, &shard_api::Committed::default()).await
    });
    assert!(refusal(released).detail.contains("--max-pause-ms"));
    assert!(!cluster.state("a").has_open_snapshot);
}

#[test]
fn a_snapshot_survives_a_handoff_but_neither_survives_nor_delays_a_shutdown() {
    let mut cluster = Cluster::of(&["a", "b"], Durability::EverySec);
    let mut records = fill(&cluster, 40, "v");
    let (id, Confirmation { ranges, .. }) = take(&cluster);
    records.retain(|key, _| ranges.contains(ring::Point::of(key.as_bytes())));
    cluster.start_handoff("a", "b", &ranges);
    cluster.wait_for_handoffs();
    cluster.wait_until_clean(40);
    assert!(!records.is_empty());
    assert_eq!(read(&cluster, id, PageQuery::default()), records);
    cluster.stop("a");
    cluster.start("a");
    assert_eq!(refusal(keep_alive(&cluster, id)).status, 410);
}

#[test]
fn two_snapshots_coexist_and_a_third_is_refused() {
    let cluster = Cluster::of(&["a"], Durability::EverySec);
    let taken = ["first", "second"].map(|value| (fill(&cluster, 1, value), take(&cluster).0));
    let request = hold_request(&cluster, MAX_PAUSE_MS);
    for (records, id) in &taken {
        assert_eq!(read(&cluster, *id, PageQuery::default()), *records);
    }
    let third = cluster.request("a", async |client, at| {
        client.hold_for_snapshot(at, SnapshotId(3), request).await
    });
    assert!(refusal(third).detail.contains("2 other backups"));
    assert!(taken.iter().all(|(_, id)| keep_alive(&cluster, *id).is_ok()));
}

#[test]
fn requests_for_another_shard_or_a_longer_pause_are_refused() {
    let cluster = Cluster::of(&["a"], Durability::Always);
    let (id, _) = take(&cluster);
    let other_volume = HoldRequest { incarnation: Incarnation(1), ..hold_request(&cluster, 1) };
    let too_long = hold_request(&cluster, MAX_PAUSE_MS + 1);
    for (request, title) in [(other_volume, "other incarnation"), (too_long, "impossible request")]
    {
        let held = cluster.request("a", async |client, at| {
            client.hold_for_snapshot(at, SnapshotId(2), request).await
        });
        assert_eq!(refusal(held).title, title);
    }
    let page = cluster.request("a", async |client, at| {
        client.snapshot_page(at, id, "b", PageQuery::default()).await
    });
    assert_eq!(refusal(page).title, "other incarnation");
}

/// Restarts shard `a` with a transaction that has committed, but has yet to set `k` to `new`.
fn restart_during_transaction(cluster: &mut Cluster, id: u64) {
    let key = RecordKey::new(b"k");
    let slot = key.point().slot().start();
    let write = Write::Put { value: "new".into(), expiry_ms: None, change: Change::Content };
    let records = [
        (TransactionRecordKind::Intent, Stored::Intent { home: slot, writes: vec![(key, write)] }),
        (TransactionRecordKind::Decision, Stored::Decision(vec![slot])),
    ];
    let ops = records.map(|(kind, stored)| {
        let expiry_ms = Some(TRANSACTION_EXPIRY_MS);
        let value = Some(stored.encode());
        let record = Record { version: 1, expiry_ms, kind: Kind::String, value };
        Op::Put(TransactionRecord { kind, id, slot }.key(), record.encode())
    });
    cluster.stop("a");
    let dir = cluster.dir("a").join(STORE_DIR);
    Store::open(&dir, cluster.config("a").store).unwrap().commit(&ops).unwrap();
    cluster.start("a");
}

#[test]
fn a_release_completes_a_decided_transaction_and_is_refused_without_its_id() {
    let mut cluster = Cluster::of(&["a"], Durability::EverySec);
    restart_during_transaction(&mut cluster, 7);
    let request = hold_request(&cluster, MAX_PAUSE_MS);
    let hold = |id: SnapshotId| {
        testkit::until("the shard allows a hold", || {
            let prepared = cluster
                .request("a", async |client, at| client.prepare_snapshot(at, id, request).await);
            prepared.is_ok()
        });
        cluster.request("a", async |client, at| client.hold_for_snapshot(at, id, request).await)
    };
    let id = SnapshotId(1);
    assert_eq!(hold(id).unwrap().ids, [7].into());
    let none = shard_api::Committed::default();
    let released =
        cluster.request("a", async |client, at| client.release_snapshot(at, id, &none).await);
    let problem = refusal(released).to_string();
    assert!(problem.contains(&Unconfirmed::Committing.to_string()), "{problem}");
    assert_eq!(refusal(keep_alive(&cluster, id)).status, 410);

    let id = SnapshotId(2);
    let ids = hold(id).unwrap();
    cluster.request("a", async |client, at| client.release_snapshot(at, id, &ids).await).unwrap();
    assert_eq!(read(&cluster, id, PageQuery::default())["k"], "new");
}
