//! A seeded property test: a restore or an import changes nothing but what it reports.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::Value;
use shell::rng::SplitMix64;
use testkit::{Client, until};

use crate::local::{Cluster, PASSWORD};

const SEEDS: u64 = 2;
/// The source has the first two. The last is empty in the cluster.
const DATABASES: RangeInclusive<u8> = 0..=2;
/// How to write a key `@` with the content `%`. `~` is the time at which short TTLs end.
const SHAPES: [&str; 12] = [
    "SET @ %",
    "HSET @ f %",
    "RPUSH @ %",
    "SADD @ %",
    "ZADD @ 1 %",
    "XADD @ 1-1 f %",
    "SET @ % PXAT 4102444800000",
    "HSETEX @ PXAT 4102444800000 FIELDS 1 f %",
    "HSET @ f %;HSETEX @ PXAT ~ FIELDS 1 g %",
    "SET @ % PXAT ~",
    "RPUSH @ %;PEXPIREAT @ ~",
    "HSETEX @ PXAT ~ FIELDS 1 f %",
];
/// The number of shapes without `~`.
const LASTING_SHAPES: u64 = 8;
const COMMANDS: [&str; 9] = [
    "restore BACKUP --overwrite",
    "restore BACKUP --only * --allow-differences",
    "restore BACKUP --only k1* --overwrite",
    "restore BACKUP --db 0:1 --overwrite",
    "restore BACKUP --db 1:2",
    "restore BACKUP --db 1:2 --replace-libraries",
    "restore BACKUP --only none --replace-libraries",
    "import FILE --db 0:2",
    "import FILE --db 0:2 --replace-libraries",
];
/// These need a cluster without keys.
const WHOLE_COMMANDS: [&str; 3] =
    ["restore BACKUP", "restore BACKUP --replace-libraries", "import FILE"];

/// The payload and the expiry time of each key, by its database and name.
type Keys = BTreeMap<(u8, String), [String; 2]>;

fn keys(client: &mut Client) -> Keys {
    let mut keys = Keys::new();
    for database in DATABASES {
        client.call(&format!("SELECT {database}"));
        for key in client.call("KEYS *").trim_matches(['[', ']']).split_whitespace() {
            let state = ["DUMP", "PEXPIRETIME"].map(|command| client.call_with(&[command, key]));
            keys.insert((database, key.to_owned()), state);
        }
    }
    keys
}

/// Replaces the cluster's data. The libraries' functions `a` and `b` return `content`.
fn fill(client: &mut Client, content: &str, libraries: [&str; 2], shapes: &[String]) {
    // An import changes these settings.
    let settings = ["CONFIG SET json-documents yes", "CONFIG SET standalone-databases 1,2"];
    client.send_all(["FLUSHALL", "FUNCTION FLUSH"].into_iter().chain(settings));
    client.expect(["OK"; 4]);
    for (name, function) in libraries.into_iter().zip(["a", "b"]) {
        let body =
            format!("redis.register_function('{function}', function() return '{content}' end)");
        assert_eq!(
            client.call_with(&["FUNCTION", "LOAD", &format!("#!lua name={name}\n{body}")]),
            name
        );
    }
    for database in 0..2 {
        client.call(&format!("SELECT {database}"));
        for (number, shape) in shapes.iter().enumerate() {
            let lines = shape.replace('@', &format!("k{number}")).replace('%', content);
            for line in lines.split_terminator(';') {
                assert!(!client.call(line).starts_with('-'), "{line}");
            }
        }
    }
}

/// Writes the backup and the file, and returns the keys that outlive the short TTLs. Starts over
/// if those end too early to be in both.
fn create_source(cluster: &Cluster, client: &mut Client, ttl_seconds: u64) -> Keys {
    let seconds: u64 =
        client.call("TIME")[1..].split(' ').next().expect("a time").parse().expect("seconds");
    let end_ms = ((seconds + ttl_seconds) * 1_000).to_string();
    // Hashes in several parts, of which none, the first or the last has a lasting field.
    let fields: String = (0..1_100).map(|number| format!(" f{number} %")).collect();
    let large = ["", "HSET @ a %", "HSET @ z %"]
        .map(|lasting| format!("HSETEX @ PXAT ~ FIELDS 1100{fields};{lasting}"));
    let shapes = SHAPES.into_iter().chain(large.iter().map(String::as_str));
    let shapes: Vec<_> = shapes.map(|shape| shape.replace('~', &end_ms)).collect();
    fill(client, "old", ["shop", "before_rename"], &shapes);
    cluster.run("backup BACKUP");
    cluster.run("export FILE --force");
    if client.call("EXISTS k9") == "0" {
        return create_source(cluster, client, 2 * ttl_seconds);
    }
    until("the TTLs have passed", || client.call("EXISTS k9 k10 k11 k12") == "0");
    keys(client)
}

/// The keys that `command` should leave, given those of the source and of the cluster.
fn expected(command: &str, source: &Keys, mut keys: Keys) -> Keys {
    let option = |name| command.split(' ').skip_while(|word| *word != name).nth(1);
    let prefix = option("--only").unwrap_or("*").trim_end_matches('*');
    for ((database, key), state) in source.iter().filter(|((_, key), _)| key.starts_with(prefix)) {
        let target = option("--db").map_or(Some(*database), |map| {
            map.strip_prefix(&format!("{database}:"))
                .map(|target| target.parse().expect("a number"))
        });
        let Some(place) = target.map(|target| (target, key.clone())) else { continue };
        if command.contains("--overwrite") || !keys.contains_key(&place) {
            keys.insert(place, state.clone());
        }
    }
    keys
}

#[test]
fn a_restore_or_an_import_changes_only_what_it_reports() {
    let cluster = Cluster::start("--shards 2 --max-value-bytes 1MiB");
    let client = &mut Client::connect(cluster.local.resp);
    client.call_with(&["AUTH", PASSWORD]);
    let source = create_source(&cluster, client, 3);
    for seed in 0..SEEDS {
        let mut random = SplitMix64::new(seed);
        for command in COMMANDS.into_iter().chain(WHOLE_COMMANDS) {
            let shapes = [(); 16].map(|()| match random.below(4) {
                draw if draw == 0 || WHOLE_COMMANDS.contains(&command) => String::new(),
                _ => SHAPES[random.below(LASTING_SHAPES) as usize].to_owned(),
            });
            fill(client, "new", ["shop", "after_rename"], &shapes);
            let before = keys(client);
            let replaces =
                command == "restore BACKUP --overwrite" || command.contains("--replace-libraries");
            let reads_libraries = replaces || !command.contains("--only");
            if reads_libraries {
                assert!(!cluster.command(command).output().unwrap().status.success(), "{command}");
                assert_eq!(
                    (keys(client), client.call("FCALL a 0")),
                    (before.clone(), "new".into())
                );
                assert_eq!(client.call("FUNCTION DELETE after_rename"), "OK");
                if !replaces {
                    assert_eq!(client.call("FUNCTION DELETE shop"), "OK");
                }
            }
            let report: Value =
                serde_json::from_str(&cluster.run(&format!("{command} --json"))).unwrap();
            let context = format!("seed {seed}, {command}: {report}");
            let after = keys(client);
            let n_changed = after.iter().filter(|(key, it)| before.get(key) != Some(it)).count();
            assert_eq!(after, expected(command, &source, before), "{context}");
            assert_eq!(report["written"], n_changed, "{context}");

            let content = if reads_libraries { "old" } else { "new" };
            assert_eq!(
                ["FCALL a 0", "FCALL b 0"].map(|it| client.call(it)),
                [content; 2],
                "{context}"
            );
            assert_eq!(
                report["warnings"].to_string().contains("replaced the"),
                replaces,
                "{context}"
            );
        }
    }
    cluster.stop();
}
