//! Output, errors and exit codes of commands that need no running cluster.

use std::net::{Ipv4Addr, TcpListener};

use serde_json::Value;

use crate::{command, free_port, stdout_of};

/// Runs a command that must fail. Each `PORT` becomes an unused port, so that a command which gets
/// further than it should does not reach a server on a default port.
fn check_fails(arguments: &str, code: i32, expected: &[&str]) {
    let words = arguments.split_whitespace().map(|word| match word.strip_suffix("PORT") {
        Some(start) => format!("{start}{}", free_port()),
        None => word.to_owned(),
    });
    let directory = tempfile::tempdir().expect("a directory");
    let output = command("").args(words).current_dir(&directory).output().expect("runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "ringkv {arguments}: {stderr}");
    for text in expected {
        assert!(stderr.contains(text), "ringkv {arguments} did not print {text:?}: {stderr}");
    }
}

#[test]
fn a_simulated_ring_is_printed_as_a_table_or_json() {
    let table = stdout_of("ring --shards 3 --keys 1000");
    let lines: Vec<&str> = table.lines().collect();
    assert_eq!(lines[0], "shard  ring share  keys");
    assert!(lines[1].starts_with("kv-0") && lines[3].starts_with("kv-2"), "{table}");
    assert!(lines[5].starts_with("max/mean"), "{table}");

    let json = stdout_of("ring --shards 5 --keys 10000 --placement classic --json");
    let value: Value = serde_json::from_str(&json).expect("JSON");
    let shards = value["servers"].as_array().expect("a list");
    assert_eq!((shards.len(), &shards[4]["name"]), (5, &"kv-4".into()));
    let keys: u64 = shards.iter().filter_map(|shard| shard["keys"].as_u64()).sum();
    let share: f64 = shards.iter().filter_map(|shard| shard["arc_share"].as_f64()).sum();
    assert!(keys == 10_000 && (share - 1.0).abs() < 1e-9, "{json}");
    assert!(value["max_over_mean"].as_f64().expect("a number") >= 1.0);
}

#[test]
fn usage_errors_exit_with_64() {
    for arguments in [
        "",
        "frobnicate",
        "ring --shards 0",
        "ring --shards 5 --virtual-nodes 0",
        "ring --keys 5",
        "scale",
        "scale none",
        "plan",
        "local --resp-port 70000",
        "plan 5 --shards 5 --url localhost:PORT",
        "local --max-value-bytes 256MiB",
        "local --shards 0",
        "local --max-bytes-per-second 1023",
        "local --max-value-bytes 267386881",
        "local --max-clients 0",
        "local --password-file x --no-password",
        "local --durability sometimes",
        "local --users-file x --no-users",
        "status --url redis://localhost:PORT",
        "status --url http://127.0.0.1:PORT --ca-file x",
        "status --client-cert-file x --url https://localhost:PORT",
        "status --user ops --url https://localhost:PORT",
        "backup x --interval-seconds 2 --url localhost:PORT",
        "backup x --follow --interval-seconds 1 --url localhost:PORT",
        "backup x --follow --no-verify --url localhost:PORT",
        "restore x --at 14:02 --url localhost:PORT",
        "restore x --at latest --before-flush --url localhost:PORT",
        "import redis://127.0.0.1:PORT --check --source-ca-file x",
        "import x.rdb --pause-source redis://127.0.0.1:PORT --url localhost:PORT",
        "import --finish --pause-seconds 1 --url localhost:PORT",
        "import --finish --pause-source redis://127.0.0.1:PORT --pause-seconds 3601",
        "import --finish --source-password-file x --url localhost:PORT",
        "import --finish --only x --url localhost:PORT",
        "bench --target redis://127.0.0.1:PORT --ca-file x",
        "bench --clients 0 --target 127.0.0.1:PORT",
        "bench --mix none --target 127.0.0.1:PORT",
        "bench --sweep servers",
        "bench plot x.csv",
        "bench --repeat 0 --target 127.0.0.1:PORT",
        "bench --requests 1 --seconds 1 --target 127.0.0.1:PORT",
        "bench --interval 5 --target 127.0.0.1:PORT",
        "bench --durability always --target 127.0.0.1:PORT",
        "bench --sweep colour=1 --target 127.0.0.1:PORT",
        "bench --sweep clients=1,10001 --target 127.0.0.1:PORT",
    ] {
        check_fails(arguments, 64, &[]);
    }
}

#[test]
fn help_succeeds_and_has_examples() {
    for command in ["local", "status", "scale", "plan", "ring", "node", "router", "crd"] {
        let help = stdout_of(&format!("help {command}"));
        assert!(help.contains("\nExamples:\n"), "{command}: {help}");
    }
    assert!(command("--version").output().expect("runs").status.success());
}

#[test]
fn an_unreachable_cluster_exits_with_69_and_explains_how_to_start_one() {
    let port = free_port();
    for command in ["status", "ring", "scale 5", "scale --shards 5", "plan 5", "plan --shards 5"] {
        let arguments = format!("{command} --url http://127.0.0.1:{port}");
        check_fails(&arguments, 69, &["no cluster at", "refused", "ringkv local", "--url"]);
    }
    check_fails(&format!("bench --target 127.0.0.1:{port}"), 69, &["--target"]);
}

#[test]
fn a_port_in_use_exits_with_69_and_nothing_is_started() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let holder = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let taken = holder.local_addr().expect("bound").port();
    for (options, option) in [
        (format!("--resp-port {taken} --http-port PORT"), "--resp-port"),
        (format!("--http-port {taken} --resp-port PORT"), "--http-port"),
    ] {
        let arguments = format!("local --data {} {options}", data.display());
        check_fails(&arguments, 69, &[&format!("port {taken} is in use"), option, "ss -ltnp"]);
        assert!(!data.join("cluster.json").exists(), "a failed start must not store a cluster");
    }
}

#[test]
fn damaged_or_newer_cluster_files_exit_with_74() {
    let directory = tempfile::tempdir().expect("a directory");
    for (content, expected) in [("{", "not readable"), (r#"{"format": 99}"#, "format 99")] {
        std::fs::write(directory.path().join("cluster.json"), content).expect("writable");
        let arguments = format!(
            "local --resp-port PORT --http-port PORT --data {}",
            directory.path().display()
        );
        check_fails(&arguments, 74, &["cluster.json", expected]);
    }
}

#[test]
fn secret_files_are_validated_before_startup() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(path("empty"), "\n").expect("writable");
    std::fs::write(path("good"), "secret\n").expect("writable");
    let node = format!("node --name a --cluster {:032x} --coordinator x --data x", 7);
    for role in [&node, "router --coordinator http://127.0.0.1:PORT"] {
        for option in ["--token-file", "--password-file"] {
            let arguments = format!("{role} {option} {}", path("none"));
            check_fails(&arguments, 69, &[option, "cannot read", "none"]);
            let arguments = format!("{role} {option} {}", path("empty"));
            check_fails(&arguments, 69, &[option, "it is empty"]);
        }
    }
    let arguments = format!("{node} --password-file {}", path("good"));
    check_fails(&arguments, 64, &["--token-file"]);
}

#[test]
fn a_router_needs_a_valid_users_file_and_a_token() {
    let directory = tempfile::tempdir().expect("a directory");
    let [users, token] = ["users", "token"].map(|name| directory.path().join(name));
    std::fs::write(&token, "secret\n").expect("writable");
    let router = format!("router --coordinator x --users-file {}", users.display());
    check_fails(&router, 64, &["--users-file requires --token-file"]);
    let router = format!("{router} --token-file {}", token.display());
    check_fails(&router, 69, &["--users-file", "cannot read"]);
    std::fs::write(&users, "ann reader secret\n").expect("writable");
    check_fails(&router, 69, &["--users-file", "line 1", "read, write or admin"]);
}
