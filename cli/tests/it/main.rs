//! Integration tests that run the `ringkv` binary.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

mod archiver;
#[cfg(feature = "cloud")]
mod bulk;
mod certs;
mod chart_schema;
mod closing;
mod committed;
mod components;
mod dapr;
mod database_settings;
mod document_transfer;
mod documents;
mod durable_state;
mod exposure;
mod health;
mod help;
mod local;
mod logs;
mod notable_keys;
mod paged_strings;
mod plugin;
mod recovery;
mod reference;
mod released;
mod repository;
mod restore;
mod roles;
mod settings;
mod side_effects;
mod signals;
mod stored_users;
mod tls_options;
mod undo;
mod usage;
mod variables;

const PROGRAM: &str = env!("CARGO_BIN_EXE_ringkv");
/// Options of `ringkv local` that spare the disk.
const LIGHT_STORAGE: &str = "--durability everysec --disk-reserve-bytes 4096";

/// A `ringkv` process that is killed when this value is dropped.
struct Running(Child);

impl Running {
    fn start(arguments: &str) -> Self {
        Self(command(arguments).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("runs"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Prepares to run a program without the developer's settings, credentials and Kubernetes cluster.
fn isolated(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    // If KUBECONFIG were unset, clients would read ~/.kube/config.
    command.env_clear().env("KUBECONFIG", "/dev/null").env("TMPDIR", std::env::temp_dir());
    testkit::invariants::enable(&mut command);
    command
}

fn command(arguments: &str) -> Command {
    let mut command = isolated(PROGRAM);
    command.args(arguments.split_whitespace());
    command
}

/// Runs `ringkv` and returns its standard output.
fn stdout_of(arguments: &str) -> String {
    String::from_utf8(command(arguments).output().expect("runs").stdout).expect("UTF-8")
}

/// Sends a request to a loopback port and reads until the connection closes. Returns `None` on any
/// I/O error.
fn exchange(port: u16, request: &str) -> Option<String> {
    let mut stream = testkit::connect(port).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}

/// Sends an HTTP request without a body, and returns the raw response.
fn http(port: u16, method: &str, path: &str) -> Option<String> {
    let head = "HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    exchange(port, &format!("{method} {path} {head}"))
}

/// Returns a port, such as `http`, of the first shard of the local cluster that runs in `dir`.
fn shard_port(dir: &Path, name: &str) -> u16 {
    let file = std::fs::read(dir.join("data/cluster.json")).expect("the cluster's file");
    let file: serde_json::Value = serde_json::from_slice(&file).expect("JSON");
    let shard = &file["servers"][0];
    let replica = &shard["replicas"]["kv-0"];
    let ports = if replica.is_object() { replica } else { &shard["ports"] };
    ports[name].as_u64().and_then(|it| it.try_into().ok()).expect(name)
}

fn free_port() -> u16 {
    testkit::free_port().expect("a free port")
}
