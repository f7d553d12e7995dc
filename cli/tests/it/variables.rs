//! A cluster and its clients that are configured by environment variables, as in a container.

use std::fs::{self, File};

use testkit::{Client, LocalCluster, until};

use crate::{LIGHT_STORAGE, PROGRAM, Running, command, isolated};

#[test]
fn variables_configure_a_cluster_on_free_ports_and_its_clients() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("password"), "sesame").unwrap();
    let ringkv = |arguments: &str| {
        let mut command = command(arguments);
        command.current_dir(&dir).envs([
            ("RINGKV_SHARDS", "1"),
            ("RINGKV_RESP_PORT", "0"),
            ("RINGKV_HTTP_PORT", "0"),
            ("RINGKV_PASSWORD_FILE", "password"),
        ]);
        command
    };
    let banner = dir.path().join("banner");
    let mut local = ringkv(&format!("local {LIGHT_STORAGE}"));
    let _local = Running(local.stdout(File::create(&banner).unwrap()).spawn().unwrap());
    until("the cluster is ready", || fs::read_to_string(&banner).unwrap().contains("try:"));
    let banner = fs::read_to_string(banner).unwrap();
    let port = |label: &str| -> u16 {
        let line = banner.lines().find(|line| line.contains(label)).expect(label);
        line.rsplit(':').next().unwrap().parse().unwrap()
    };
    let mut client = Client::connect(port("Redis clients"));
    assert!(client.call("GET a").starts_with("-NOAUTH"));

    let url = format!("127.0.0.1:{}", port("HTTP clients"));
    let bench = format!(
        "bench --clients 1 --requests 1 --mix write-only --password-file password \
         --target redis://127.0.0.1:{}/3",
        port("Redis clients")
    );
    for arguments in ["plan 2", &bench] {
        let output = ringkv(arguments).env("RINGKV_URL", &url).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    client.send_all(["AUTH sesame", "DBSIZE", "SELECT 3", "DBSIZE"]);
    client.expect(["OK", "0", "OK", "1"]);
}

#[test]
fn an_overridden_variable_does_not_reach_child_processes() {
    let dir = tempfile::tempdir().unwrap();
    let mut program = isolated(PROGRAM);
    program.env("RINGKV_PASSWORD_FILE", "missing").env("RINGKV_METRICS_ADDRESS", "invalid");
    let options = format!("--shards 1 --separate-processes --no-password {LIGHT_STORAGE}");
    let cluster = LocalCluster::start_with(program, dir.path(), &options).unwrap();
    assert_eq!(Client::connect(cluster.resp).call("SET a 1"), "OK");
}

#[test]
fn variables_set_what_sentinel_clients_are_told() {
    let dir = tempfile::tempdir().unwrap();
    let mut program = isolated(PROGRAM);
    program.env("RINGKV_ANNOUNCE", "cache.example:7000").env("RINGKV_SENTINEL_NAMES", "a,b");
    let options = format!("--shards 1 --discovery cluster {LIGHT_STORAGE}");
    let cluster = LocalCluster::start_with(program, dir.path(), &options).unwrap();
    let mut client = Client::connect(cluster.resp);
    assert!(client.call("SENTINEL MASTERS").contains("[name b ip cache.example port 7000 "));
    assert!(client.call("INFO").contains("cluster_enabled:1"));
}

#[test]
fn mistakes_in_variables_are_named() {
    let dir = tempfile::tempdir().unwrap();
    for (name, value, expected) in [
        ("RINGKV_PASSWORD", "sesame", "does not set a password"),
        ("RINGKV_USER_FILE", "sesame", "RINGKV_USERS_FILE"),
        ("RINGKV_SHARDS", "many", "RINGKV_SHARDS"),
        ("RINGKV_BIND", "0.0.0.0", "without a password"),
    ] {
        // With equal ports, the start fails before anything listens.
        let mut local = command("local --resp-port 1 --http-port 1");
        // This variable makes the process replace itself.
        local.env("RINGKV_LOG_FORMAT", "text");
        let output = local.current_dir(&dir).env(name, value).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains(expected) && !stderr.contains("sesame"), "{stderr}");
    }
}
