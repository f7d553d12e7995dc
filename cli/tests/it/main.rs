//! Integration tests that run the `ringkv` binary.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

mod bulk;
mod certs;
mod committed;
mod components;
mod local;
mod notable_keys;
mod plugin;
mod reference;
mod released;
mod repository;
mod restore;
mod roles;
mod signals;
mod tls_options;
mod usage;

/// How long a test waits for one condition.
const TIMEOUT: Duration = Duration::from_secs(60);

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

fn command(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkv"));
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
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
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

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let limit = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < limit, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Returns a loopback port that is currently free.
fn free_port() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    listener.local_addr().expect("bound").port()
}
