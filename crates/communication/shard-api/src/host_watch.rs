//! Shell. Long-polls hosts, so that routers, the operator and other hosts find out about a new
//! leader directly from that leader's host, as soon as it is elected.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use handoff::ClusterId;
use net::http::HttpError;
use net::{ConnectError, Tls};
use shell::backoff::Backoff;
use shell::rng::OsRng;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::Token;
use crate::client::{ClientError, ShardClient};
use crate::hosts::{Host, Hosts, Refusal};
use crate::router_contact::RouterContact;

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
    routers: RouterContact,
}

impl HostWatch {
    /// Creates a watch that polls no hosts yet.
    #[must_use]
    pub fn new(cluster: ClusterId, token: Option<&Token>) -> Self {
        let client = ShardClient::new(POLL_TIMEOUT).with_token(token);
        Self {
            client,
            cluster,
            pollers: BTreeMap::new(),
            known: watch::Sender::default(),
            routers: RouterContact::default(),
        }
    }

    /// Makes the polls use TLS whenever the internal mode says so. Call it before [`Self::follow`].
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { client: self.client.with_tls(tls), ..self }
    }

    /// Tells the hosts that the polls come from a router, so that leadership can move to a host
    /// that routers reach. Call it before [`Self::follow`].
    #[must_use]
    pub fn for_router(self) -> Self {
        self.on_behalf_of(RouterContact::permanent())
    }

    /// Like [`Self::for_router`], but only while `routers` are polling this process.
    #[must_use]
    pub fn on_behalf_of(self, routers: RouterContact) -> Self {
        Self { routers, ..self }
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
                let task =
                    AbortOnDropHandle::new(shell::task::spawn(self.poll(name.clone(), *address)));
                self.pollers.insert(name.clone(), (*address, task));
            }
        }
    }

    fn poll(&self, name: String, address: SocketAddr) -> impl Future<Output = ()> + use<> {
        let (client, cluster, known) = (self.client.clone(), self.cluster, self.known.clone());
        let mut host = Host {
            address,
            is_reachable: false,
            refusal: None,
            volume: None,
            replicas: BTreeMap::new(),
        };
        let routers = self.routers.clone();
        let mut generation = None;
        let mut backoff = BACKOFF;
        async move {
            loop {
                let reported =
                    client.host(&address.to_string(), generation, routers.is_recent()).await;
                let refusal = match &reported {
                    Ok(_) => None,
                    Err(error) => diagnose(error, &host).await,
                };
                if let Some(refusal) = refusal.filter(|it| host.refusal != Some(*it)) {
                    tracing::warn!(%address, "host {name} {refusal}");
                }
                host.refusal = refusal;
                let reported = reported
                    .ok()
                    .filter(|reported| reported.cluster == cluster && reported.name == name);
                generation = reported.as_ref().map(|reported| reported.generation);
                host.is_reachable = reported.is_some();
                if let Some(reported) = reported {
                    host.replicas = reported.replicas;
                    host.volume = reported.volume;
                    backoff.reset();
                }
                known.send_if_modified(|Hosts(known)| {
                    // The space changes all the time, so it is stored without waking subscribers.
                    let previous = known.insert(name.clone(), host.clone());
                    previous.is_none_or(|old| Host { volume: host.volume.clone(), ..old } != host)
                });
                if !host.is_reachable {
                    sleep(backoff.next_jittered(&OsRng)).await;
                }
            }
        }
    }
}

/// Distinguishes a host that refuses a poll from one that is down. `host` is its previous state.
async fn diagnose(error: &ClientError, host: &Host) -> Option<Refusal> {
    match error {
        ClientError::Refused(problem) => match problem.status {
            401 => Some(Refusal::Token),
            // The request is well-formed, so only its lack of TLS can be at fault.
            400 => Some(Refusal::Tls),
            _ => None,
        },
        ClientError::NotServing { .. } | ClientError::Protocol { .. } => None,
        ClientError::Unreachable { cause, .. } => match cause {
            HttpError::Timeout(_)
            | HttpError::Unreachable(
                ConnectError::NoServer(_) | ConnectError::Timeout | ConnectError::HandshakeTimeout,
            ) => None,
            // The first failure is published at once, because a failover may depend on it.
            HttpError::Unreachable(_) if host.is_reachable => None,
            // A failed handshake can look like a crash, but this route also answers in plaintext.
            HttpError::Unreachable(_) => {
                let plaintext = ShardClient::new(POLL_TIMEOUT);
                plaintext.tls_reports(&host.address.to_string()).await.ok().map(|_| Refusal::Tls)
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use axum::Router;
    use net::TcpListener;
    use net::http::Security;
    use tokio::time::timeout;

    use super::*;
    use crate::Problem;

    #[tokio::test]
    async fn a_host_that_refuses_is_distinguished_from_one_that_is_down() {
        for (status, expected) in
            [(401, Some(Refusal::Token)), (400, Some(Refusal::Tls)), (404, None)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let routes = Router::new().fallback(move || ready(Problem::new(status, "", "")));
            tokio::spawn(net::http::serve(listener, routes, Security::default(), pending()));
            let mut watch = HostWatch::new(ClusterId(1), None);
            watch.follow(&[("kv-0".to_owned(), address)].into());
            let mut hosts = watch.subscribe();
            let polled = hosts.wait_for(|it| it.0.values().any(|host| host.refusal == expected));
            let polled = timeout(Duration::from_secs(60), polled).await.unwrap().unwrap();
            assert!(polled.reachable("kv-0").is_none());
        }
    }
}
