//! Shell. The clients of an installation: their credentials, and the writes that they have made.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::resp::{Client, frame};
use e2e::transport::Tls;

use super::profile::{CLIENT_SECRET, Profile, WRITER_LOGIN};
use crate::bench::{Bench, CLUSTER};
use crate::lock;
use crate::secrets::secret;

const ROUTER_PORT: u16 = 6379;
/// The pause between two writes, and before a client reconnects.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Number of writes that together reach every shard.
const BATCH: usize = 30;

/// What the clients were given. They do not notice when a Secret changes.
pub(super) struct Credentials {
    pub(super) password: String,
    pub(super) tls: Tls,
    pub(super) without_certificate: Tls,
}

impl Credentials {
    pub(super) async fn read(bench: &Bench, profile: Profile) -> anyhow::Result<Self> {
        let [password] =
            secret(&bench.api, &bench.namespace, &profile.password_secret(), ["password"]).await?;
        let [ca] =
            secret(&bench.api, &bench.namespace, &format!("{CLUSTER}-ca"), ["ca.crt"]).await?;
        let [certificate, key] =
            secret(&bench.api, &bench.namespace, CLIENT_SECRET, ["tls.crt", "tls.key"]).await?;
        let tls = mutual_tls("localhost", &[ca.clone(), certificate, key])?;
        Ok(Self { password, tls, without_certificate: Tls::trusting(&ca)? })
    }
}

/// Every write creates a new key, so no later write can hide a lost one.
#[derive(Default)]
pub(super) struct Writes {
    n_sent: u32,
    acknowledged: Vec<String>,
    /// The errors that [`Clients::keep_writing`] has received.
    pub(super) errors: Vec<String>,
}

#[derive(Default)]
pub(super) struct Clients {
    pub(super) credentials: Mutex<Option<Arc<Credentials>>>,
    pub(super) writes: Mutex<Writes>,
}

impl Clients {
    pub(super) fn credentials(&self) -> anyhow::Result<Arc<Credentials>> {
        lock(&self.credentials).clone().context("the clients have no credentials yet")
    }

    /// Writes until the future is dropped, and reconnects after an error.
    pub(super) async fn keep_writing(&self, bench: &Bench) -> anyhow::Result<()> {
        loop {
            if let Err(error) = self.write(bench, usize::MAX, WRITE_INTERVAL).await {
                lock(&self.writes).errors.push(format!("{error:#}"));
            }
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }

    /// Writes to every shard, on a new connection.
    pub(super) async fn write_batch(&self, bench: &Bench) -> anyhow::Result<()> {
        self.write(bench, BATCH, Duration::ZERO).await
    }

    async fn write(&self, bench: &Bench, count: usize, pause: Duration) -> anyhow::Result<()> {
        let mut client = self.log_in(bench, WRITER_LOGIN).await?;
        for _ in 0..count {
            let key = {
                let mut writes = lock(&self.writes);
                writes.n_sent += 1;
                format!("key:{}", writes.n_sent)
            };
            client.require(&format!("SET {key} {key}"), "OK").await?;
            lock(&self.writes).acknowledged.push(key);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Reads all acknowledged writes with the password, and returns the keys of those that are
    /// lost. Fails if a read is refused.
    pub(super) async fn lost_writes(&self, bench: &Bench) -> anyhow::Result<Vec<String>> {
        let login = format!("AUTH {}", self.credentials()?.password);
        let mut client = self.log_in(bench, &login).await?;
        let keys = lock(&self.writes).acknowledged.clone();
        let reads: Vec<_> = keys.iter().map(|key| frame(&[b"GET", key.as_bytes()])).collect();
        let mut lost = Vec::new();
        for (key, (reply, _)) in keys.into_iter().zip(client.exchange(&reads).await?) {
            let reply = reply.text();
            ensure!(!reply.starts_with('-'), "GET {key}: {reply}");
            if reply != key {
                lost.push(key);
            }
        }
        Ok(lost)
    }

    async fn log_in(&self, bench: &Bench, login: &str) -> anyhow::Result<Client> {
        let address = router_address(bench).context("no router is running")?;
        let mut client = Client::connect_with(&address, Some(&self.credentials()?.tls)).await?;
        let reply = client.words(login).await?;
        ensure!(reply == "OK", "cannot log in: {reply}");
        Ok(client)
    }
}

/// The RESP address of a running router.
pub(super) fn router_address(bench: &Bench) -> Option<String> {
    bench.kubelet.router(&bench.namespace).map(|ip| format!("{ip}:{ROUTER_PORT}"))
}

/// The settings of a client that presents a certificate. All files are in PEM format.
pub(super) fn mutual_tls(
    server: &str,
    [ca, certificate, key]: &[String; 3],
) -> anyhow::Result<Tls> {
    let identity = (certificate.as_bytes(), key.as_bytes());
    let config = tls::client_config(Some(ca.as_bytes()), Some(identity))?;
    Ok(Tls { config, server_name: server.to_owned() })
}
