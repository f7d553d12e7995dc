//! `ringkv local --tls-dir`, as clients, operators and the cluster's own processes see it.

mod clients;
mod listeners;
mod operations;
mod slow_peers;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::http;
use e2e::transport::{self, Tls};
use shell::clock::{Clock as _, SystemClock};
use tempfile::TempDir;
use tls::{Authority, Identity, Validity};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::rustls::{self, AlertDescription};

const TIMEOUT: Duration = Duration::from_secs(30);
const CURRENT: [i64; 2] = [-1, 1];
const EXPIRED: [i64; 2] = [-2, -1];

/// A cluster that requires TLS, with the CA that issued its certificate.
struct Secured {
    cluster: LocalCluster,
    ca: Authority,
    directory: TempDir,
}

impl Secured {
    async fn start(options: Options) -> Result<Self> {
        let (ca, directory) = (authority()?, tempfile::tempdir()?);
        write_identity(directory.path(), &issue(&ca, "localhost", CURRENT)?)?;
        fs::write(directory.path().join("ca.crt"), ca.certificate_pem())?;
        let cluster = start(options, directory.path()).await?;
        Ok(Self { cluster, ca, directory })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

/// Starts a cluster with the TLS directory `directory`, whose certificate is for `localhost`.
async fn start(mut options: Options, directory: &Path) -> Result<LocalCluster> {
    options.extra_args.push(format!("--tls-dir={}", directory.display()));
    let mut cluster = LocalCluster::prepare(options)?;
    cluster.tls = Some(client(&fs::read_to_string(directory.join("ca.crt"))?, "localhost", None)?);
    cluster.launch()?;
    cluster.wait_ready().await?;
    Ok(cluster)
}

/// A period, in days from now.
fn validity(days: [i64; 2]) -> Validity {
    let now = (SystemClock::new().unix_ms() / 1_000).cast_signed();
    let [not_before, not_after] = days.map(|days| now + days * 86_400);
    Validity { not_before, not_after }
}

fn authority() -> Result<Authority> {
    Ok(Authority::generate("test CA", validity([-10, 10]))?)
}

fn issue(ca: &Authority, name: &str, days: [i64; 2]) -> Result<Identity> {
    Ok(ca.issue(&[name.to_owned()], validity(days))?)
}

fn write_identity(directory: &Path, identity: &Identity) -> io::Result<()> {
    fs::write(directory.join("tls.crt"), &identity.certificate)?;
    fs::write(directory.join("tls.key"), &identity.key)
}

/// A client that trusts the CAs in the PEM text `cas`.
fn client(cas: &str, server_name: &str, identity: Option<&Identity>) -> Result<Tls> {
    let identity = identity.map(|it| (it.certificate.as_bytes(), it.key.as_bytes()));
    let config = tls::client_config(Some(cas.as_bytes()), identity)?;
    Ok(Tls { config, server_name: server_name.to_owned() })
}

/// The URL of `address` under the name `localhost`.
fn url(scheme: &str, address: &str) -> String {
    format!("{scheme}://{}", address.replace("127.0.0.1", "localhost"))
}

/// Shakes hands and hangs up. Returns the alert with which the server refused the client, if any.
async fn alert(address: &str, tls: &Tls) -> Result<Option<AlertDescription>> {
    let mut stream = transport::connect(address, Some(tls)).await?;
    stream.shutdown().await?;
    let ended = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await?;
    let Err(error) = ended else { return Ok(None) };
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::AlertReceived(alert)) => Ok(Some(*alert)),
        _ if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        _ => bail!(error),
    }
}

/// The value of one of the router's TLS metrics for the clients' scope, scraped in plaintext.
async fn metric(cluster: &LocalCluster, name: &str, label: &str) -> Result<f64> {
    let response = http::request(&cluster.http, "GET", "/metrics", "", b"").await?;
    let text = response.text();
    ensure!(response.status == 200, "{text}");
    let mut lines = text.lines().filter(|line| line.starts_with(&format!("ringkv_tls_{name}{{")));
    let line = lines.find(|line| line.contains(r#"scope="clients""#) && line.contains(label));
    Ok(line.and_then(|line| line.rsplit(' ').next()).context(name.to_owned())?.parse()?)
}
