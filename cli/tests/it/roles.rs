//! Users and their roles, against the router and shard of `ringkv local`.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use resp::commands::Role;
use tempfile::TempDir;
use testkit::{Client, Command, LocalCluster};

use crate::{LIGHT_STORAGE, PROGRAM, exchange, isolated};

mod acl;
mod audit;
mod changes;
mod channels;
mod commands;
mod confined;
mod operator_user;
mod routes;
mod scripts;

/// One user for each role, named after it.
const USERS: &str = "read read pw-read\nwrite write pw-write\nadmin admin pw-admin\n";
/// A writer who is confined to databases.
const CONFINED_USER: &str = "shop write:3,4 pw-shop\n";
/// Occurs only in the names and values of keys that [`CONFINED_USER`] must not see.
const CANARY: &str = "canary";
/// The contents of the file `password`.
const SINGLE_PASSWORD: &str = "pw-single";
const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

/// A cluster with [`USERS`], by default of one shard.
struct Cluster {
    local: LocalCluster,
    dir: TempDir,
}

impl Cluster {
    fn start(options: &str) -> Self {
        Self::with_shards(1, options)
    }

    fn with_shards(n_shards: usize, options: &str) -> Self {
        Self::with_users(USERS, n_shards, options)
    }

    fn with_confined_user(n_shards: usize, options: &str) -> Self {
        Self::with_users(&format!("{USERS}{CONFINED_USER}"), n_shards, options)
    }

    fn with_users(users: &str, n_shards: usize, options: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("users"), users).expect("written");
        fs::write(dir.path().join("password"), SINGLE_PASSWORD).expect("written");
        let mut program = isolated(PROGRAM);
        program.env("RUST_LOG", "debug");
        let options = format!("--shards {n_shards} --users-file users {LIGHT_STORAGE} {options}");
        let local = LocalCluster::start_with(program, dir.path(), &options).expect("a cluster");
        Self { local, dir }
    }

    /// Replaces a file atomically, because the router may read it at any time.
    fn write(&self, file: &str, contents: &str) {
        let new = self.dir.path().join("new");
        fs::write(&new, contents).expect(file);
        fs::rename(new, self.dir.path().join(file)).expect(file);
    }

    /// Connects as the user with this role.
    fn client(&self, role: Role) -> Client {
        self.log_in(&format!("{role} pw-{role}")).expect("a valid login")
    }

    /// Connects as this user, and selects a database.
    fn client_in(&self, user: &str, database: u8) -> Client {
        let mut client = self.log_in(&format!("{user} pw-{user}")).expect("a valid login");
        client.check(&[(&format!("SELECT {database}"), "+OK")]);
        client
    }

    /// Connects and sends AUTH with these arguments. Returns `None` if they are wrong.
    fn log_in(&self, credentials: &str) -> Option<Client> {
        let mut client = Client::connect(self.local.resp);
        let reply = client.call(&format!("AUTH {credentials}"));
        assert!(reply == "OK" || reply == WRONGPASS, "{reply}");
        (reply == "OK").then_some(client)
    }
}

/// Shows replies with their RESP types, which tells an error from a negative number.
trait WireReplies {
    /// Sends a command, and returns the encoded reply on one line.
    fn send(&mut self, arguments: &[impl AsRef<[u8]>]) -> String;

    /// Returns the next encoded reply on one line, or `None` if the connection has closed.
    fn receive(&mut self) -> Option<String>;

    /// Sends each command, and checks how its reply starts.
    #[track_caller]
    fn check(&mut self, exchanges: &[(&str, &str)]) {
        for (line, expected) in exchanges {
            let reply = self.send(&line.split(' ').collect::<Vec<_>>());
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
    }
}

impl WireReplies for Client {
    fn send(&mut self, arguments: &[impl AsRef<[u8]>]) -> String {
        self.send_raw(Command::new(arguments).raw());
        self.receive().expect("a reply")
    }

    fn receive(&mut self) -> Option<String> {
        let reply = self.try_frame().expect("readable")?;
        Some(String::from_utf8_lossy(&reply).trim_end().replace("\r\n", " "))
    }
}

/// The Authorization header for `name:password`.
fn basic(credentials: &str) -> String {
    format!("Basic {}", STANDARD.encode(credentials))
}

/// Sends a request such as `GET /status`, and returns the status code and body of the response.
fn request(port: u16, authorization: &str, line: &str, body: &str) -> (u16, String) {
    let request = format!(
        "{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         authorization: {authorization}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let response = exchange(port, &request).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}
