//! `ringkv local` with a password and limits, in each of its modes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use ring::RingDocument;
use serde_json::Value;
use tempfile::TempDir;
use testkit::{LocalCluster, until};

use crate::{LIGHT_STORAGE, PROGRAM, command, exchange, http, isolated, shard_port};

pub(crate) const PASSWORD: &str = "open-sesame";
const RING: &str = "data/ring.json";

/// A cluster that runs from a hard link to the binary, so that a test can replace the file.
pub(crate) struct Cluster {
    pub(crate) local: LocalCluster,
    pub(crate) dir: TempDir,
}

impl Cluster {
    pub(crate) fn start(options: &str) -> Self {
        // A hard link cannot cross mounts.
        let beside_program = Path::new(PROGRAM).parent().expect("a directory");
        let dir = tempfile::tempdir_in(beside_program).expect("a directory");
        fs::hard_link(PROGRAM, dir.path().join("ringkv")).expect("linked");
        let password = format!("\u{feff}{PASSWORD}\r\n");
        fs::write(dir.path().join("password"), password).expect("written");
        let limit =
            if options.contains("--max-value-bytes") { "" } else { "--max-value-bytes 100" };
        let options = format!(
            "--password-file password {LIGHT_STORAGE} --cache-bytes 1000000 {limit} \
             --max-clients 50 {options}"
        );
        let program = isolated(dir.path().join("ringkv"));
        let local = LocalCluster::start_with(program, dir.path(), &options).expect("a cluster");
        Self { local, dir }
    }

    /// Stops the cluster, changes its ring document, and starts it again. The epoch must stay, or
    /// the shards' volumes appear to have been rolled back.
    pub(crate) fn restart_with_ring(&mut self, change: impl FnOnce(&mut RingDocument)) {
        self.local.stop().expect("a clean exit");
        let mut document = RingDocument::from_json(self.read(RING).as_bytes()).expect("a ring");
        change(&mut document);
        let json = serde_json::to_vec(&document).expect("JSON");
        fs::write(self.dir.path().join(RING), json).expect("written");
        self.local.restart().expect("a cluster");
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).expect(file)
    }

    /// Prepares a subcommand with the cluster's URL and password.
    pub(crate) fn command(&self, arguments: &str) -> std::process::Command {
        let url = format!("--url http://127.0.0.1:{} --password-file password", self.local.http);
        let mut command = command(&format!("{arguments} {url}"));
        command.current_dir(self.dir.path());
        command
    }

    /// Runs a subcommand with the password, and returns what it prints.
    pub(crate) fn run(&self, arguments: &str) -> String {
        let output = self.command(arguments).output().expect("runs");
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.run("status --json")).expect("JSON")
    }

    /// Waits until the cluster has converged, and returns its shards.
    pub(crate) fn converged(&self) -> Vec<Value> {
        let mut status = Value::Null;
        until("the cluster has converged", || {
            status = self.status();
            status["state"] == "converged"
        });
        status["servers"].as_array().expect("servers").clone()
    }

    /// Authenticates, sends the commands, and returns their replies.
    pub(crate) fn send_commands(&self, commands: &str) -> String {
        let request = format!("AUTH {PASSWORD}\r\n{commands}\r\nQUIT\r\n");
        let replies = exchange(self.local.resp, &request).expect("replies");
        let inner = replies.strip_prefix("+OK\r\n").and_then(|rest| rest.strip_suffix("+OK\r\n"));
        inner.expect(&replies).to_owned()
    }

    /// Returns the first shard's port with this name, such as `http`.
    pub(crate) fn shard_port(&self, name: &str) -> u16 {
        shard_port(self.dir.path(), name)
    }

    /// Checks that no port serves a client without the password.
    fn check_locked(&self) {
        for port in [self.local.resp, self.shard_port("resp")] {
            let reply = exchange(port, "GET a\r\nQUIT\r\n").expect("a reply");
            assert!(reply.starts_with("-NOAUTH"), "{reply}");
        }
        for (port, method, path) in [
            (self.local.http, "GET", "/kv/a"),
            (self.local.http, "POST", "/add-server"),
            (self.local.coordinator, "POST", "/add-server"),
            (self.local.coordinator, "GET", "/membership"),
            (self.local.coordinator, "POST", "/replica-ports"),
            (self.shard_port("http"), "GET", "/admin/v1/state"),
        ] {
            let reply = http(port, method, path).expect("a reply");
            assert!(reply.starts_with("HTTP/1.1 401 "), "{path}: {reply}");
        }
    }

    pub(crate) fn stop(mut self) {
        self.local.stop().expect("a clean exit");
        let (output, token) = (self.local.output(), self.read("data/cluster.token"));
        assert!(!output.contains("restarting it"), "{output}");
        assert!(!output.contains(PASSWORD) && !output.contains(token.trim()), "{output}");
    }
}

#[test]
fn other_users_cannot_enter_the_directories_of_a_cluster() {
    let cluster = Cluster::start("--shards 1");
    for dir in ["data", "data/kv-0", "data/logs"] {
        let mode = fs::metadata(cluster.dir.path().join(dir)).expect(dir).permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{dir}");
    }
}

#[test]
fn a_single_process_cluster_enforces_its_password_and_limits_and_scales() {
    let cluster = Cluster::start("--shards 1");
    cluster.check_locked();
    assert_eq!(cluster.send_commands("SET a 1\r\nWAIT 1 0\r\nREADONLY"), "+OK\r\n:0\r\n+OK\r\n");
    assert!(cluster.send_commands("SETRANGE a 100 x").starts_with("-ERR string exceeds"));
    assert!(cluster.send_commands("INFO").contains("\r\nmaxclients:50\r\n"));
    let metadata = |file: &str| fs::metadata(cluster.dir.path().join(file)).expect(file);
    assert_eq!(metadata("data/kv-0/store/engine/RESERVE").len(), 4_096);
    assert_eq!(metadata("data/cluster.token").permissions().mode() & 0o777, 0o600);
    for size in [2, 1] {
        cluster.run(&format!("scale {size} --no-wait"));
        assert_eq!(cluster.converged().len(), size);
    }
    assert_eq!(cluster.send_commands("GET a"), "$1\r\n1\r\n");
    cluster.stop();
}

#[test]
fn the_token_is_rotated_and_restored_while_the_cluster_runs() {
    let cluster = Cluster::start("--shards 1 --apart");
    assert_eq!(cluster.send_commands("SET a 1"), "+OK\r\n");
    let path = cluster.dir.path().join("data/cluster.token");
    let old = cluster.read("data/cluster.token").trim().to_owned();
    let new = "the-next-t0ken";
    for (contents, old_role, n_shards) in [
        (format!("{old}\n{new}"), "primary", 1),
        (format!("{new}\n{old}"), "secondary", 2),
        (new.to_owned(), "token required", 1),
    ] {
        fs::write(&path, contents).expect("written");
        let request = format!(
            "GET /admin/v1/token HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             authorization: Bearer {old}\r\n\r\n"
        );
        for port in [cluster.local.http, cluster.shard_port("http")] {
            let reply = exchange(port, &request).expect("a reply");
            assert!(reply.contains(old_role), "{reply}");
        }
        // Scaling opens new connections.
        cluster.run(&format!("scale {n_shards} --no-wait"));
        assert_eq!(cluster.converged().len(), n_shards);
    }
    fs::remove_file(&path).expect("removed");
    until("the token is restored", || fs::read_to_string(&path).is_ok_and(|it| it == new));
    assert_eq!(cluster.send_commands("GET a"), "$1\r\n1\r\n");
    cluster.stop();
}

#[test]
fn replicas_start_with_the_password_after_the_program_was_replaced() {
    let cluster = Cluster::start("--shards 3 --apart --max-bytes-per-second 100000");
    cluster.check_locked();
    assert_eq!(cluster.send_commands("SET a 1"), "+OK\r\n");
    let [new, program] = ["new", "ringkv"].map(|name| cluster.dir.path().join(name));
    fs::write(&new, "not a program").expect("written");
    fs::rename(new, program).expect("replaced");

    // New replicas are started, and restart themselves once they have their snapshot.
    cluster.run("replication-factor 3 --no-wait");
    for shard in cluster.converged() {
        let hosts = shard["copies"]["hosts"].as_object().map(serde_json::Map::len);
        assert_eq!(hosts, Some(3), "{shard}");
    }
    cluster.check_locked();
    until("the router reports the followers", || cluster.send_commands("WAIT 1 0") == ":1\r\n");
    assert_eq!(cluster.send_commands("INCR a\r\nWAIT 2 10"), ":2\r\n:1\r\n");

    cluster.run("replication-factor 1 --no-wait");
    assert!(cluster.converged().iter().all(|shard| shard["copies"].is_null()));
    assert_eq!(cluster.send_commands("INCR a\r\nWAIT 1 10"), ":3\r\n:0\r\n");
    cluster.stop();
}
