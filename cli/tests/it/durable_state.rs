//! A recovery brings back every kind of [`DurableState`], and no command changes any other.

use std::collections::BTreeSet;
use std::task::Poll;

use backup::{Creation, CreationOptions, Location, Retention, Storage, StorageOptions};
use bulk::Progress;
use dump::DurableState;
use resp::commands::{self, COMMANDS, Role};
use router_protocol::settings::SETTINGS;
use store::Kind;

use crate::archiver::Archiver;
use crate::bulk::client;
use crate::local::Cluster;
use crate::settings::connect;

const OPTIONS: &str = "--shards 2 --virtual-nodes 4 --max-value-bytes 1MiB";
/// In the year 2100.
const EXPIRY_MS: u64 = 4_102_444_800_000;
const LIBRARY: &str = "#!lua\tname=shop\nredis.register_function('total',function()return(7)end)";
/// A value for each setting that is not its default.
const VALUES: [(&str, &str); 4] = [
    ("json-documents@5", "no"),
    ("notify-keyspace-events", "Ex"),
    ("slowlog-log-slower-than", "77"),
    ("standalone-databases", "2,3"),
];

/// The commands that create some state, and those that show all of it. Both are separated by `; `.
fn example(state: DurableState) -> (String, String) {
    let pairs: String = (0..200).map(|n| format!(" {n} {n}")).collect();
    let key = |kind: Kind, create: &str, show: &str| {
        let create = format!("{create}; PEXPIREAT @ {EXPIRY_MS}");
        let [create, show] = [create, format!("{show}; PEXPIRETIME @")];
        let name = format!("key{}", kind as u8);
        (create.replace('@', &name), show.replace('@', &name))
    };
    let other = |create: &str, show: &str| (create.to_owned(), show.to_owned());
    match state {
        DurableState::Key(kind @ Kind::String) => key(kind, "SET @ v", "GET @"),
        DurableState::Key(kind @ Kind::PagedString) => {
            key(kind, "SETBIT @ 999999 1", "BITPOS @ 1; STRLEN @; MEMORY USAGE @")
        }
        DurableState::Key(kind @ Kind::Hash) => key(kind, "HSET @ b 1 a 2", "HGETALL @"),
        DurableState::Key(kind @ Kind::LargeHash) => {
            key(kind, &format!("HSET @{pairs}"), "HGETALL @")
        }
        DurableState::Key(kind @ Kind::ExpiringHash) => key(
            kind,
            &format!("HSET @ a 1 b 2; HPEXPIREAT @ {} FIELDS 1 a", EXPIRY_MS - 1),
            "HGETALL @; HPEXPIRETIME @ FIELDS 2 a b",
        ),
        DurableState::Key(kind @ Kind::List) => key(kind, "RPUSH @ b a b", "LRANGE @ 0 -1"),
        DurableState::Key(kind @ Kind::Set) => key(kind, "SADD @ a b", "SMEMBERS @"),
        DurableState::Key(kind @ Kind::SortedSet) => {
            key(kind, "ZADD @ 0.1 a inf b", "ZRANGE @ 0 -1 WITHSCORES")
        }
        DurableState::Key(kind @ Kind::Stream) => key(
            kind,
            "XADD @ 1-1 a 1; XADD @ 2-1 a 2; XADD @ 3-1 a 3; XGROUP CREATE @ g 0; \
             XREADGROUP GROUP g c COUNT 2 STREAMS @ >; XACK @ g 1-1; XGROUP CREATE @ idle $; \
             XDEL @ 3-1; XSETID @ 9-9 ENTRIESADDED 20",
            "XINFO STREAM @ FULL",
        ),
        DurableState::Key(kind @ Kind::Json) => {
            key(kind, r#"JSON.SET @ $ {"b":[1,2.5],"a":null}"#, "JSON.GET @")
        }
        DurableState::Script => {
            let digest = resp::redis::script_sha(b"return(7)");
            other("SCRIPT LOAD return(7)", &format!("EVALSHA {digest} 0"))
        }
        DurableState::Libraries => other(&format!("FUNCTION LOAD {LIBRARY}"), "FCALL total 0"),
        DurableState::StoredUsers => {
            other("ACL SETUSER shop on >x ~shop:* &news db=1 +@read -keys", "ACL GETUSER shop")
        }
        DurableState::Settings => {
            let names = VALUES.map(|(name, _)| name.split('@').next().expect("a name"));
            assert_eq!(names, SETTINGS.map(|setting| setting.name));
            let set = VALUES.map(|(name, value)| format!("CONFIG SET {name} {value}"));
            (set.join("; "), VALUES.map(|(name, _)| format!("CONFIG GET {name}")).join("; "))
        }
    }
}

/// Runs commands, and returns each with its reply.
fn run(cluster: &Cluster, lines: impl Iterator<Item = String>) -> Vec<(String, String)> {
    let mut client = connect(cluster.local.resp);
    let lines = Vec::from_iter(lines).join("; ");
    let call = |line: &str| (line.to_owned(), client.call_with(&Vec::from_iter(line.split(' '))));
    lines.split("; ").map(call).collect()
}

fn show_all(cluster: &Cluster) -> Vec<(String, String)> {
    run(cluster, DurableState::all().map(|state| example(state).1))
}

#[tokio::test]
async fn a_new_cluster_gets_all_of_it_from_a_backup_and_from_a_restore_point() {
    let source = Cluster::start(OPTIONS);
    source.converged();
    let mut archiver = Archiver::start(&source);
    archiver.next("point").await;
    let absent = show_all(&source);
    for (line, reply) in run(&source, DurableState::all().map(|state| example(state).0)) {
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    let expected = show_all(&source);
    for (absent, present) in absent.iter().zip(&expected) {
        assert_ne!(absent, present, "the example shows nothing");
    }
    let point = archiver.point_with_changes(&source).await;
    drop(archiver);
    source.run("backup backups");
    let (directory, id) = (source.dir.path().display(), point["id"].as_str().unwrap());
    for location in ["backups".to_owned(), format!("saved --id {id} --scratch-dir scratch")] {
        let target = Cluster::start("--shards 1 --max-value-bytes 1MiB");
        target.run(&format!("restore {directory}/{location}"));
        for (found, expected) in show_all(&target).iter().zip(&expected) {
            assert_eq!(found, expected, "from {location}");
        }
        target.stop();
    }
    source.stop();
}

#[tokio::test]
async fn a_backup_has_none_of_the_changes_that_are_made_while_it_is_copied() {
    let [source, target] = [(); 2].map(|()| Cluster::start("--shards 1 --max-value-bytes 1MiB"));
    let absent = show_all(&source);
    let location = source.dir.path().join("backups");
    let storage = Storage::new(Location::Directory(location.clone()), &StorageOptions::default());
    let options = CreationOptions {
        key: None,
        retention: Retention::default(),
        verify: true,
        max_pause: std::time::Duration::from_millis(shard_api::MAX_PAUSE_MS),
        namespace: None,
        protected: Vec::new(),
    };
    let (storage, client, progress) = (storage.unwrap(), client(&source), Progress::new());
    let mut creation = Creation::new(&storage, &options, &progress);
    let mut backup = Box::pin(creation.run(&client));
    let has_begun = std::future::poll_fn(|context| {
        assert!(backup.as_mut().poll(context).is_pending());
        if progress.reading().phase == "backing up" { Poll::Ready(()) } else { Poll::Pending }
    });
    has_begun.await;
    run(&source, DurableState::all().map(|state| example(state).0));
    backup.await.unwrap();
    target.run(&format!("restore {}", location.display()));
    assert_eq!(show_all(&target), absent);
    source.stop();
    target.stop();
}

/// A command with keys can only change keys. Any other that a reader may not run needs a row here.
#[test]
fn every_command_without_keys_is_known_to_change_listed_state_or_none() {
    let rows = [
        (Some(DurableState::Key(Kind::String)), "flushall flushdb"),
        (Some(DurableState::Script), "script|flush script|load"),
        (
            Some(DurableState::Libraries),
            "function|delete function|flush function|load function|restore",
        ),
        (Some(DurableState::StoredUsers), "acl|deluser acl|setuser"),
        (Some(DurableState::Settings), "config|set"),
        (
            None,
            "acl|dryrun acl|getuser acl|list acl|load acl|log acl|save acl|users client|kill \
             client|unblock config|resetstat config|rewrite function|kill latency|reset monitor \
             publish script|kill slowlog|reset spublish",
        ),
    ];
    let listed = BTreeSet::from_iter(rows.iter().flat_map(|(_, names)| names.split(' ')));
    let observers = [Role::Read, Role::Monitor].map(Role::rules);
    let has_no_keys = |spec: &&commands::CommandSpec| {
        use commands::Kind::{Internal, Read, Write};
        !matches!(spec.kind, Read | Write | Internal)
    };
    let operations =
        COMMANDS.iter().filter(has_no_keys).flat_map(commands::CommandSpec::operations);
    let changes = operations.filter(|it| !observers.iter().any(|rules| rules.allows(*it)));
    let names = changes.map(|operation| operation.to_string());
    let unknown = Vec::from_iter(names.filter(|name| !listed.contains(name.as_str())));
    assert!(unknown.is_empty(), "does a backup have what these change? {}", unknown.join(" "));
}
