use std::time::Duration;

use crate::commands::{Id, lookup};

use super::command;
use crate::redis::{
    CommandResult, ProcessUsage, Reply, Sampler, ServerInfo, execute_server_command,
};

fn server_info() -> ServerInfo {
    let mut sampler = Sampler::default();
    for (ms, commands, bytes) in [(1_000, 50, 0), (3_000, 650, 2_048), (3_500, 9_000, 1_536)] {
        sampler.record(Duration::from_millis(ms), commands, bytes);
    }
    ServerInfo {
        sampler,
        process_usage: Some(|| {
            let (user_time, system_time) = (Duration::from_millis(1_250), Duration::ZERO);
            Some(ProcessUsage { resident_bytes: 4_096, system_bytes: 1, user_time, system_time })
        }),
        keyspace_hits: 7,
        followers: 2,
        quorum_followers: 1,
        syncs_writes: true,
        unix_micros: 5_000_007,
        port: 6379,
        max_clients: 10,
        max_value_bytes: 99,
        appendfsync: Some("always"),
        keyspace: [(0, (3, 1)), (15, (1, 0))].into(),
        stored_bytes: 1_536,
        extra_fields: vec![("cluster", vec![("ringkv_arcs", "5".to_owned())])],
        ..ServerInfo::default()
    }
}

fn send(line: &str) -> CommandResult {
    let command = command(line);
    let spec = lookup(command.name()).expect("a command");
    execute_server_command(spec.id, &command, &server_info())
}

fn info(line: &str) -> String {
    match send(line) {
        Ok(Reply::Verbatim(text)) => text,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn statistics_of_commands_are_gathered_only_for_the_sections_that_list_them() {
    for sections in ["", " default", " keyspace", " all", " cpu commandstats", " LatencyStats"] {
        let line = format!("INFO{sections}");
        let is_listed =
            ["# Commandstats", "# Latencystats"].iter().any(|it| info(&line).contains(it));
        assert_eq!(crate::redis::lists_command_stats(&command(&line)), is_listed, "{line}");
    }
}

#[test]
fn info_has_sections() {
    let all = info("INFO");
    for line in ["# Server\r\n", "\r\n\r\n# Clients\r\n", "\r\ntcp_port:6379\r\n"] {
        assert!(all.contains(line), "{line:?} in {all}");
    }
    assert_eq!(all, info("INFO default"));
    assert!(!all.contains("Commandstats") && info("INFO everything").contains("# Commandstats"));
    assert_eq!(info("INFO cluster"), "# Cluster\r\ncluster_enabled:0\r\nringkv_arcs:5\r\n");
    assert_eq!(
        info("INFO KeySpace"),
        "# Keyspace\r\ndb0:keys=3,expires=1,avg_ttl=0\r\ndb15:keys=1,expires=0,avg_ttl=0\r\n"
    );
    assert!(info("INFO memory").contains("\r\nused_memory_human:1.50K\r\n"));
    assert_eq!(info("INFO nothing"), "");
}

#[test]
fn config_get_matches_patterns() {
    let check = |line: &str, expected: &[(&str, &str)]| {
        let pairs = expected.iter().map(|(name, value)| (Reply::text(*name), Reply::text(*value)));
        assert_eq!(send(line), Ok(Reply::Map(pairs.collect())), "{line}");
    };
    check("CONFIG GET save", &[("save", "")]);
    check("CONFIG GET APPEND*", &[("appendfsync", "always"), ("appendonly", "yes")]);
    check("CONFIG GET p?rt max?lients", &[("maxclients", "10"), ("port", "6379")]);
    check("CONFIG GET proto-max-bulk-len", &[("proto-max-bulk-len", "99")]);
    check("CONFIG GET nothing", &[]);
    assert!(send("CONFIG SET save x").is_err_and(|text| text.contains("fixed")));
    let refusal = send("CONFIG SET maxmemory-policy allkeys-lru");
    assert!(refusal.is_err_and(|text| text.contains("--eviction")));
    assert!(send("CONFIG GET").is_err_and(|text| text.contains("config|get")));
}

#[test]
fn time_returns_seconds_and_microseconds() {
    assert_eq!(send("TIME"), Ok(Reply::Array(vec![Reply::text("5"), Reply::text("7")])));
}

#[test]
fn info_has_the_fields_that_exporters_read() {
    for (section, line) in [
        ("stats", "instantaneous_ops_per_sec:300"),
        ("stats", "keyspace_hits:7"),
        ("stats", "evicted_keys:0"),
        ("memory", "used_memory_peak:2048"),
        ("memory", "used_memory_rss:4096"),
        ("cpu", "used_cpu_user:1.250000"),
    ] {
        let text = info(&format!("INFO {section}"));
        assert!(text.lines().any(|found| found == line), "{line} in {text}");
    }
}

#[test]
fn wait_checks_its_arguments_as_redis_does_and_never_claims_more_than_a_quorum() {
    for line in ["WAIT 0 0", "WAIT 1 100", "WAIT 2 0", "WAIT -1 9223372036854775807"] {
        assert_eq!(send(line), Ok(Reply::Integer(1)), "{line}");
    }
    for (line, error) in [
        ("WAIT x x", "ERR value is not an integer or out of range"),
        ("WAIT 0 1.5", "ERR timeout is not an integer or out of range"),
        ("WAIT 0 -1", "ERR timeout is negative"),
    ] {
        assert_eq!(send(line), Err(error.into()), "{line}");
    }
}

#[test]
fn waitaof_confirms_only_writes_that_are_synced_before_their_reply() {
    let counts = |counts: [i64; 2]| Ok(Reply::Array(counts.map(Reply::Integer).to_vec()));
    assert_eq!(send("WAITAOF 1 2 0"), counts([1, 1]));
    for line in ["WAITAOF 2 0 0", "WAITAOF x 0 0", "WAITAOF 0 -1 0", "WAITAOF 0 0 -1"] {
        assert!(send(line).is_err(), "{line}");
    }
    let unsynced = ServerInfo { syncs_writes: false, ..server_info() };
    let send = |line| execute_server_command(Id::WaitAof, &command(line), &unsynced);
    assert_eq!(send("WAITAOF 0 1 0"), counts([0, 0]));
    assert!(send("WAITAOF 1 0 0").is_err_and(|error| error.contains("durability")));
}

#[test]
fn a_replicated_cluster_is_one_primary_without_replicas() {
    let text = info("INFO replication");
    for line in ["role:master", "connected_slaves:0", "ringkv_followers_in_sync:2"] {
        assert!(text.lines().any(|found| found == line), "{line} in {text}");
    }
    let role = vec![Reply::text("master"), Reply::Integer(0), Reply::Array(Vec::new())];
    assert_eq!(send("ROLE"), Ok(Reply::Array(role)));
}
