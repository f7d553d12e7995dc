//! Shell. A minimal coordinator for the crash tests, which bootstraps a ring and publishes it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::Context;
use ring::{ClusterVersion, Mode, Placement, Ring, RingDocument};
use shard_api::{Change, RingMembership};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::shard::{CLUSTER, ShardProcess};

/// The coordinator's term, which never changes in these tests.
pub(super) const TERM: u64 = 1;
/// Tokens per shard, so that each owns several ranges as in a real ring.
const VIRTUAL_NODES: u16 = 8;
const MAX_REQUEST_BYTES: usize = 8 * 1024;

pub(super) struct Coordinator {
    /// The `host:port` from which shards fetch the ring document.
    pub(super) address: String,
    /// The version with which the ring is bootstrapped.
    pub(super) initial_version: ClusterVersion,
    document: Option<RingDocument>,
    /// The HTTP response to every request.
    http_response: Rc<RefCell<Vec<u8>>>,
    task: JoinHandle<()>,
}

impl Coordinator {
    /// Starts listening on the current `LocalSet`. Responds with 503 until there is a ring.
    pub(super) async fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let http_response = Rc::new(RefCell::new(response("503 Service Unavailable", b"")));
        let shared = Rc::clone(&http_response);
        let task = tokio::task::spawn_local(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let http_response = shared.borrow().clone();
                tokio::task::spawn_local(async move {
                    // The shard retries if the exchange fails.
                    let mut request = vec![0; MAX_REQUEST_BYTES];
                    let _ = stream.read(&mut request).await;
                    let _ = stream.write_all(&http_response).await;
                });
            }
        });
        let initial_version = ClusterVersion::NEWEST;
        Ok(Self { address, initial_version, document: None, http_response, task })
    }

    /// Bootstraps a ring from running shards and waits until they serve. Also resumes a bootstrap
    /// that a crash interrupted.
    pub(super) async fn bootstrap(
        &mut self,
        shards: &mut [&mut ShardProcess],
    ) -> anyhow::Result<()> {
        let mut members = Vec::new();
        // The second ring document is committed only after every grant is durable.
        let mut has_grants = false;
        for shard in shards.iter_mut() {
            let state = shard.wait_responsive().await?;
            has_grants |= state.ring_epoch > 1;
            members.push((state.shard.name, state.shard.incarnation.to_string()));
        }
        let names = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
        let first = RingDocument::bootstrap_at(
            self.initial_version,
            Mode::Serving,
            CLUSTER,
            Placement::Balanced,
            VIRTUAL_NODES,
            names,
        )?;
        let owners = Ring::from_document(&first)?.assignment();
        for shard in shards.iter().filter(|_| !has_grants) {
            let ranges = owners.ranges_where(|owner| *owner == shard.name);
            shard.change(TERM, Change::Ring(first.clone())).await?;
            shard.change(TERM, Change::Grant { ranges, epoch: 1, ring_epoch: 1 }).await?;
        }
        let shared: Vec<&ShardProcess> = shards.iter().map(|shard| &**shard).collect();
        self.commit(first.bootstrapped(), &shared).await?;
        for shard in shards.iter_mut() {
            shard.wait_admitted().await?;
        }
        Ok(())
    }

    /// Commits the next ring epoch, which every shard persists with an fsync.
    pub(super) async fn next_ring(&mut self, shards: &[&ShardProcess]) -> anyhow::Result<()> {
        let document = self.document.clone().context("no ring")?;
        self.commit(RingDocument { epoch: document.epoch + 1, ..document }, shards).await
    }

    /// Commits the newest cluster version.
    pub(super) async fn finalize(&mut self, shards: &[&ShardProcess]) -> anyhow::Result<()> {
        let document = self.document.as_ref().context("no ring")?;
        self.commit(document.upgraded_to(ClusterVersion::NEWEST)?, shards).await
    }

    /// Takes over the ring of another coordinator.
    pub(super) fn adopt(&mut self, other: &Self) {
        self.document.clone_from(&other.document);
        *self.http_response.borrow_mut() = other.http_response.borrow().clone();
    }

    async fn commit(&mut self, next: RingDocument, shards: &[&ShardProcess]) -> anyhow::Result<()> {
        self.document = Some(next.clone());
        for shard in shards {
            shard.change(TERM, Change::Ring(next.clone())).await?;
        }
        let membership = RingMembership::new(1, next, BTreeMap::new());
        *self.http_response.borrow_mut() = response("200 OK", &serde_json::to_vec(&membership)?);
        Ok(())
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn response(status: &str, json: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n",
        json.len()
    );
    [head.as_bytes(), json].concat()
}
