//! Tests of the crate's API, with files that the `openssl` program and our own CA generate.

mod authority;
mod checks;
mod formats;
mod handshakes;

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConnection};
use tempfile::TempDir;
use tls::{Authority, Files, Identity, Mode, Scope, Settings, Validity};

const DAY: i64 = 86_400;
const CLUSTER: &str = "demo.default.ringkv.internal";
/// The options of `openssl req` for a new key that is quick to generate.
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

fn now() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    elapsed.as_secs().try_into().expect("in range")
}

/// A period, in days from now.
fn days(start: i64, end: i64) -> Validity {
    Validity { not_before: now() + start * DAY, not_after: now() + end * DAY }
}

fn authority() -> Authority {
    Authority::generate("test CA", days(-10, 10)).expect("a CA")
}

fn issue(ca: &Authority, name: &str, validity: Validity) -> Identity {
    ca.issue(&[name.to_owned()], validity).expect("a certificate")
}

fn files(
    certificate: impl Into<Vec<u8>>,
    key: impl Into<Vec<u8>>,
    ca: impl Into<Vec<u8>>,
) -> Files {
    let (certificate, key, ca) = (certificate.into(), key.into(), ca.into());
    Files { mode: Mode::Require, certificate, key, ca, client_ca: Vec::new() }
}

/// The directory of a process that `ca` has issued a certificate for.
fn issued(ca: &Authority, name: &str, validity: Validity) -> Files {
    let Identity { certificate, key } = issue(ca, name, validity);
    files(certificate, key, ca.certificate_pem())
}

/// The message with which `tls::check` refuses `files`.
#[track_caller]
fn refusal(files: &Files, scope: Scope, names: &[&str]) -> String {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    tls::check(files, scope, &names, now()).expect_err("a refusal").to_string()
}

#[track_caller]
fn assert_starts(message: &str, start: &str) {
    assert!(message.starts_with(start), "expected {start:?}, got {message:?}");
}

/// Runs a handshake in memory, and returns the client's end or the first error of either side.
fn handshake(
    client: Arc<ClientConfig>,
    name: &str,
    server: &Settings,
) -> Result<Connection, rustls::Error> {
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let mut client = Connection::from(ClientConnection::new(client, name)?);
    let mut server = Connection::from(ServerConnection::new(server.server().expect("TLS is on"))?);
    while client.wants_write() || server.wants_write() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(client)
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("writes to memory");
    }
    let mut unread = bytes.as_slice();
    while !unread.is_empty() {
        to.read_tls(&mut unread).expect("reads from memory");
        to.process_new_packets()?;
    }
    Ok(())
}

/// Asserts that `files` pass the check, and that a client that trusts their CA can connect.
#[track_caller]
fn assert_serves(files: &Files) {
    assert_eq!(tls::check(files, Scope::Clients, &["localhost".to_owned()], now()), Ok(()));
    let client = tls::client_config(Some(&files.ca), None).expect("a CA");
    let server = Settings::new(files, Scope::Clients).expect("valid files");
    handshake(client, "localhost", &server).expect("a handshake");
}

/// Runs `openssl` in a temporary directory.
struct Openssl(TempDir);

impl Openssl {
    /// Returns `None`, and reports the test as skipped, if the program is not installed.
    fn find() -> Option<Self> {
        let is_installed = stages::skips::is_installed("openssl", "openssl");
        is_installed.then(|| Self(tempfile::tempdir().expect("a directory")))
    }

    /// Returns the command's standard output.
    #[track_caller]
    fn run(&self, arguments: &str) -> String {
        let mut command = Command::new("openssl");
        let output = command.args(arguments.split_whitespace()).current_dir(&self.0).output();
        let output = output.expect("openssl starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "openssl {arguments}: {stderr}");
        String::from_utf8(output.stdout).expect("text")
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).expect(name)
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), contents).expect(name);
    }

    /// A self-signed certificate for `localhost` with the key in the file `key`.
    fn self_signed(&self, key: &str) -> Files {
        let certificate = self.run(&format!(
            "req -x509 -key {key} -subj /CN=localhost -addext subjectAltName=DNS:localhost"
        ));
        files(certificate.clone(), self.read(key), certificate)
    }

    /// Writes `NAME.crt` and `NAME.key` for a root CA.
    fn root(&self, name: &str) {
        self.run(&format!(
            "req -x509 {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt"
        ));
    }

    /// Writes `NAME.csr`, `NAME.crt` and `NAME.key`, signed by `issuer`.
    fn sign(&self, name: &str, issuer: &str, extensions: &str) -> Files {
        self.run(&format!(
            "req -new {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.csr"
        ));
        self.write("extensions", extensions);
        let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
        self.run(&format!(
            "x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -set_serial 1 \
             {extensions} -out {name}.crt"
        ));
        let [certificate, key, ca] = [(name, "crt"), (name, "key"), (issuer, "crt")]
            .map(|(stem, extension)| self.read(&format!("{stem}.{extension}")));
        files(certificate, key, ca)
    }
}
