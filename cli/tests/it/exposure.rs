//! What other machines, web pages and other users of the machine can reach by default.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use testkit::{Client, LocalCluster};

use crate::{LIGHT_STORAGE, PROGRAM, command, exchange, isolated, shard_port};

/// An address for documentation. No machine has it, so a process that may listen there fails to.
const ABSENT_IP: &str = "192.0.2.1";
const REFUSAL: [&str; 3] = ["refusing to listen", "--password-file", "--no-password"];

/// Runs `ringkv` after a shell command that prepares its process.
fn after(wrapper: &[&str], preparation: &str) -> Command {
    let mut command = isolated("env");
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").args(wrapper);
    command.args(["sh", "-ec", &format!(r#"{preparation}; exec "$0" "$@""#), PROGRAM]);
    command
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

#[test]
fn a_port_beyond_loopback_needs_a_login_or_the_opt_out() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("secret"), "sesame").unwrap();
    fs::write(dir.path().join("users"), "ops admin sesame").unwrap();
    for name in ["server", "mutual"] {
        assert!(command("certs").arg(dir.path().join(name)).output().unwrap().status.success());
    }
    fs::copy(dir.path().join("mutual/ca.crt"), dir.path().join("mutual/client-ca.crt")).unwrap();

    let local = "local --shards 1 --resp-port 1 --http-port 2 --bind IP";
    let router = "router --coordinator http://127.0.0.1:1";
    let node = format!(
        "node --name kv-0 --cluster {:032x} --data node --coordinator http://127.0.0.1:1 \
         {LIGHT_STORAGE} --resp 127.0.0.1:0 --http 127.0.0.1:0 --peer 127.0.0.1:0",
        1
    );
    for (process, options, is_refused) in [
        (local, "", true),
        (local, "--tls-dir server", true),
        (local, "--token-file secret", true),
        (local, "--no-password", false),
        (local, "--password-file secret", false),
        (local, "--users-file users", false),
        (local, "--tls-dir mutual", false),
        (router, "--resp IP:1", true),
        (router, "--http IP:1 --token-file secret --tls-dir server", true),
        (router, "--http IP:1 --no-password", false),
        (router, "--http IP:1 --password-file secret", false),
        (router, "--http IP:1 --users-file users --token-file secret", false),
        (router, "--http IP:1 --tls-dir mutual", false),
        (&node, "--resp IP:1 --token-file secret", true),
        (&node, "--http IP:1", true),
        (&node, "--peer IP:1", true),
        (&node, "--copy IP:1 --host kv-0 --group 1", true),
        (&node, "--resp IP:1 --no-password", false),
        (&node, "--resp IP:1 --token-file secret --password-file secret", false),
        (&node, "--peer IP:1 --token-file secret", false),
    ] {
        let line = format!("{process} {options}").replace("IP", ABSENT_IP);
        let output = command(&line).current_dir(&dir).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        let expected = if is_refused { &REFUSAL[..] } else { &["cannot listen"] };
        assert!(expected.iter().all(|part| error.contains(part)), "{line}: {error}");
    }
}

#[test]
fn the_command_of_the_image_starts_with_the_variable() {
    let isolation = ["unshare", "--net", "--map-root-user"];
    let isolate = || after(&isolation, "ip link set lo up");
    if !isolate().arg("--version").output().is_ok_and(|output| output.status.success()) {
        return stages::skips::record("a network namespace requires unshare and ip");
    }
    for mode in ["", "--separate-processes"] {
        let (dir, mut program) = (tempfile::tempdir().unwrap(), isolate());
        program.env("RINGKV_NO_PASSWORD", "true").env("RINGKV_LOG_FORMAT", "text");
        let options = format!("--bind=0.0.0.0 --shards 1 {LIGHT_STORAGE} {mode}");
        let mut cluster = LocalCluster::start_with(program, dir.path(), &options).unwrap();
        cluster.stop().unwrap();
    }
}

#[test]
fn without_a_login_no_port_serves_data_under_a_foreign_host_name() {
    let dir = tempfile::tempdir().unwrap();
    let options = format!("--shards 1 --announce kv.example:6379 {LIGHT_STORAGE}");
    let cluster = LocalCluster::start_with(isolated(PROGRAM), dir.path(), &options).unwrap();
    let check = |port, path: &str, host: &str, status: u16| {
        let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        let response = exchange(port, &request).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response}");
    };
    assert_eq!(Client::connect(cluster.resp).call("SET card private"), "OK");
    let shard = shard_port(dir.path(), "http");
    for (port, path) in [
        (cluster.http, "/kv/card"),
        (cluster.http, "/keys"),
        (cluster.http, "/status"),
        (cluster.coordinator, "/status"),
        (shard, "/admin/v1/state"),
    ] {
        check(port, path, "localhost", 200);
        check(port, path, "page.example", 403);
    }
    check(cluster.http, "/kv/card", "kv.example:5000", 200);
    for (port, path) in [(cluster.http, "/readyz"), (cluster.http, "/metrics"), (shard, "/healthz")]
    {
        check(port, path, "page.example", 200);
    }
}

#[test]
fn stored_data_is_private_in_directories_that_the_user_has_made() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("data/kv-0");
    let make_public = |name: &str| {
        fs::create_dir_all(volume.join(name)).unwrap();
        fs::set_permissions(volume.join(name), Permissions::from_mode(0o755)).unwrap();
    };
    make_public("");
    let options = format!("--shards 1 {LIGHT_STORAGE}");
    let mut cluster =
        LocalCluster::start_with(after(&[], "umask 0"), dir.path(), &options).unwrap();
    assert_eq!(mode(&volume.join("store")), 0o700);
    assert_eq!(mode(&volume.join("store/FORMAT")), 0o600);

    cluster.stop().unwrap();
    let (own, foreign) = (["store", "store.aside-1", "copies"], ["", "photos"]);
    own.into_iter().chain(foreign).for_each(make_public);
    cluster.restart().unwrap();
    assert_eq!(own.map(|name| mode(&volume.join(name))), [0o700; 3]);
    assert_eq!(foreign.map(|name| mode(&volume.join(name))), [0o755; 2]);
}

#[test]
fn generated_certificates_stay_public() {
    let dir = tempfile::tempdir().unwrap();
    let output = after(&[], "umask 022").args(["certs", "tls"]).current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let modes = ["tls", "tls/ca.crt", "tls/tls.key"].map(|name| mode(&dir.path().join(name)));
    assert_eq!(modes, [0o755, 0o644, 0o600]);
}
