//! Shell. Long-polls every host, so that routers, the operator and other hosts find out about a new
//! leader directly from that leader's host, as soon as it is elected.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use handoff::ClusterId;
use net::Tls;
use shell::backoff::Backoff;
use shell::rng::OsRng;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::Token;
use crate::client::ShardClient;
use crate::hosts::{Host, Hosts};

/// The timeout of a long poll. A host responds after a second even if nothing has changed.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before polling an unreachable host again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// Tracks the state of a set of hosts in background tasks, which stop when it is dropped.
pub struct HostWatch {
    client: ShardClient,
    cluster: ClusterId,
    pollers: BTreeMap<String, (SocketAddr, AbortOnDropHandle<()>)>,
    known: watch::Sender<Hosts>,
}

impl HostWatch {
    /// Creates a watch that polls no hosts yet.
    #[must_use]
    pub fn new(cluster: ClusterId, token: Option<&Token>) -> Self {
        let client = ShardClient::new(POLL_TIMEOUT).with_token(token);
        Self { client, cluster, pollers: BTreeMap::new(), known: watch::Sender::default() }
    }

    /// Makes the polls use TLS whenever the internal mode says so. Call it before [`Self::follow`].
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { client: self.client.with_tls(tls), ..self }
    }

    /// Subscribes to changes in the hosts' reported state.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Hosts> {
        self.known.subscribe()
    }

    /// Polls exactly these hosts from now on. Must be called inside a tokio runtime.
    pub fn follow(&mut self, hosts: &BTreeMap<String, SocketAddr>) {
        self.pollers.retain(|name, (address, _)| hosts.get(name) == Some(address));
        self.known.send_if_modified(|Hosts(known)| {
            let n_before = known.len();
            known.retain(|name, host| hosts.get(name) == Some(&host.address));
            known.len() != n_before
        });
        for (name, address) in hosts {
            if !self.pollers.contains_key(name) {
                let task = AbortOnDropHandle::new(tokio::spawn(self.poll(name.clone(), *address)));
                self.pollers.insert(name.clone(), (*address, task));
            }
        }
    }

    fn poll(&self, name: String, address: SocketAddr) -> impl Future<Output = ()> + use<> {
        let (client, cluster, known) = (self.client.clone(), self.cluster, self.known.clone());
        let mut host = Host { address, is_reachable: false, replicas: BTreeMap::new() };
        let mut generation = None;
        let mut backoff = BACKOFF;
        async move {
            loop {
                let reported = client.host(&address.to_string(), generation).await.ok();
                let reported = reported
                    .filter(|reported| reported.cluster == cluster && reported.name == name);
                generation = reported.as_ref().map(|reported| reported.generation);
                host.is_reachable = reported.is_some();
                if let Some(reported) = reported {
                    host.replicas = reported.replicas;
                    backoff.reset();
                }
                known.send_if_modified(|Hosts(known)| {
                    known.insert(name.clone(), host.clone()).as_ref() != Some(&host)
                });
                if !host.is_reachable {
                    sleep(backoff.next_jittered(&OsRng)).await;
                }
            }
        }
    }
}
