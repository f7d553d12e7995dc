//! Pure. Protects a port without a login against DNS rebinding: a web page whose own name is later
//! pointed at this server could otherwise read every key through the user's browser (ADR 12).

use std::net::Ipv4Addr;

use axum::http::Request;
use axum::http::header::HOST;
use axum::http::uri::Authority;
use net::http::{Encrypted, PeerAddress};

use crate::Problem;

/// The endings of the names of Kubernetes Services, which nobody can register in the public DNS.
const SERVICE_SUFFIXES: [&str; 2] = [".svc", ".svc.cluster.local"];

const FOREIGN_HOST_DETAIL: &str = "without a login, this port serves only requests for an IP \
    address, a name without a dot such as localhost, or the host in --announce; use one of those \
    in the URL, or set a password";

/// The host names under which a port without a login serves data. IP addresses and names without a
/// dot are always among them.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// The host that the user has told clients to connect to.
    pub announced: Option<String>,
    /// Whether the port belongs to a pod. Browsers reach that through a port-forward, so only
    /// connections from loopback are checked. Those of a service mesh may name a Service.
    pub is_in_pod: bool,
}

impl HostNames {
    /// Checks the host that a request names. TLS needs no check, because a browser verifies that
    /// the certificate has that name.
    ///
    /// # Errors
    /// Returns a problem with status 403.
    pub fn check<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        let peer = request.extensions().get::<PeerAddress>().and_then(|peer| peer.0);
        let is_remote = peer.is_some_and(|peer| !peer.ip().to_canonical().is_loopback());
        if request.extensions().get::<Encrypted>().is_some() || (self.is_in_pod && is_remote) {
            return Ok(());
        }
        let headers = request.headers().get_all(HOST).iter();
        let hosts = headers.map(|value| Authority::try_from(value.as_bytes()).ok());
        let mut hosts = hosts.chain(request.uri().authority().cloned().map(Some));
        if hosts.all(|host| host.is_some_and(|host| self.contains(host.host()))) {
            return Ok(());
        }
        Err(Problem::new(403, "foreign host", FOREIGN_HOST_DETAIL))
    }

    fn contains(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        !name.contains('.')
            // Only an IPv6 address has brackets.
            || name.starts_with('[')
            || name.parse::<Ipv4Addr>().is_ok()
            || self.announced.as_ref().is_some_and(|host| host.eq_ignore_ascii_case(&name))
            || (self.is_in_pod && SERVICE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(host: &str, peer: &str) -> Request<()> {
        let peer = PeerAddress(Some(peer.parse().unwrap()));
        Request::get("/keys").header(HOST, host).extension(peer).body(()).unwrap()
    }

    #[test]
    fn only_names_that_no_stranger_controls_are_served() {
        let names = HostNames { announced: Some("kv.Example".into()), is_in_pod: false };
        for peer in ["127.0.0.1:1", "192.0.2.1:1"] {
            let passes = |host| names.check(&request(host, peer)).is_ok();
            for host in
                ["localhost:5000", "my_kv", "10.0.0.7", "[::ffff:10.0.0.7]:1", "KV.example:1"]
            {
                assert!(passes(host), "{host}");
            }
            for host in
                ["page.example", "a.kv.example", "127.0.0.1.example", "ai.", "a.b.svc", "a b"]
            {
                assert!(!passes(host), "{host}");
            }
        }
    }

    #[test]
    fn every_host_of_a_request_counts() {
        let passes = |request: axum::http::request::Builder| {
            HostNames::default().check(&request.body(()).unwrap()).is_ok()
        };
        assert!(passes(Request::get("/keys")), "no browser omits the host");
        assert!(!passes(Request::get("http://page.example/keys").header(HOST, "localhost")));
        assert!(!passes(Request::get("/").header(HOST, "localhost").header(HOST, "page.example")));
        assert!(passes(Request::get("/").header(HOST, "page.example").extension(Encrypted)));
    }

    #[test]
    fn a_pod_checks_only_what_may_come_from_a_port_forward() {
        let names = HostNames { announced: None, is_in_pod: true };
        for (host, peer, passes) in [
            ("demo.shop", "[::ffff:10.0.0.7]:1", true),
            ("demo.shop", "[::ffff:127.0.0.1]:1", false),
            ("demo.shop", "[::1]:1", false),
            ("localhost:5000", "127.0.0.1:1", true),
            ("demo.shop.svc.cluster.local:5000", "127.0.0.6:1", true),
            ("demo.shop.svc.example", "127.0.0.6:1", false),
        ] {
            assert_eq!(names.check(&request(host, peer)).is_ok(), passes, "{host} from {peer}");
        }
    }
}
