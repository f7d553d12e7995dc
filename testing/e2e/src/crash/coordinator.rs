//! Shell. The test as the coordinator of some servers: makes a ring of them, and publishes it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::Context;
use ring::{Placement, Ring, RingDocument};
use shard_api::{Change, Membership};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::server::{CLUSTER, Server};

/// There is only one coordinator here.
pub(super) const TERM: u64 = 1;
/// Tokens of each server: some ranges each, as in a real ring.
const VIRTUAL_NODES: u16 = 8;
/// The longest request that is read.
const MAX_REQUEST_BYTES: usize = 8 * 1024;

pub(super) struct Coordinator {
    /// Where servers read the ring document, `host:port`.
    pub(super) address: String,
    document: Option<RingDocument>,
    /// What every request is answered with.
    answer: Rc<RefCell<Vec<u8>>>,
    task: JoinHandle<()>,
}

impl Coordinator {
    /// Listens on the current `LocalSet`; there is no ring yet.
    pub(super) async fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let answer = Rc::new(RefCell::new(response("503 Service Unavailable", b"")));
        let shared = Rc::clone(&answer);
        let task = tokio::task::spawn_local(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let answer = shared.borrow().clone();
                tokio::task::spawn_local(async move {
                    // Whoever does not take the answer asks again.
                    let mut request = vec![0; MAX_REQUEST_BYTES];
                    let _ = stream.read(&mut request).await;
                    let _ = stream.write_all(&answer).await;
                });
            }
        });
        Ok(Self { address, document: None, answer, task })
    }

    /// Makes a ring of servers that run and are new, or have been through a part of this before
    /// they crashed. They serve afterwards.
    pub(super) async fn bootstrap(&mut self, servers: &mut [&mut Server]) -> anyhow::Result<()> {
        let mut members = Vec::new();
        // The second document is committed once every grant is on record.
        let mut is_begun = false;
        for server in servers.iter_mut() {
            let state = server.wait_answers().await?;
            is_begun |= state.ring_epoch > 1;
            members.push((state.server.name, state.server.incarnation.to_string()));
        }
        let names = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
        let first = RingDocument::bootstrap(CLUSTER, Placement::Balanced, VIRTUAL_NODES, names)?;
        let owners = Ring::from_document(&first)?.assignment();
        for server in servers.iter().filter(|_| !is_begun) {
            let ranges = owners.ranges_where(|owner| *owner == server.name);
            server.change(TERM, Change::Ring(first.clone())).await?;
            server.change(TERM, Change::Grant { ranges, epoch: 1, ring_epoch: 1 }).await?;
        }
        let shared: Vec<&Server> = servers.iter().map(|server| &**server).collect();
        self.commit(first.bootstrapped(), &shared).await?;
        for server in servers.iter_mut() {
            server.wait_serves().await?;
        }
        Ok(())
    }

    /// Commits the next epoch of the ring: a decision of every server.
    pub(super) async fn next_ring(&mut self, servers: &[&Server]) -> anyhow::Result<()> {
        let document = self.document.clone().context("no ring")?;
        self.commit(RingDocument { epoch: document.epoch + 1, ..document }, servers).await
    }

    /// Goes on with the ring of another one.
    pub(super) fn adopt(&mut self, other: &Self) {
        self.document.clone_from(&other.document);
        *self.answer.borrow_mut() = other.answer.borrow().clone();
    }

    async fn commit(&mut self, next: RingDocument, servers: &[&Server]) -> anyhow::Result<()> {
        self.document = Some(next.clone());
        for server in servers {
            server.change(TERM, Change::Ring(next.clone())).await?;
        }
        let membership = Membership { generation: 1, document: next, servers: BTreeMap::new() };
        *self.answer.borrow_mut() = response("200 OK", &serde_json::to_vec(&membership)?);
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
