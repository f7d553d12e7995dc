mod dialing;
mod handshakes;
mod http;
mod reloading;
mod streams;

use std::time::Duration;

use prometheus_client::registry::Registry;
use shell::clock::{Clock as _, SystemClock};
use tls::{Authority, Files, Scope, Validity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::http::Security;
use crate::{ClientTls, TcpListener};

const CLUSTER: &str = "kv.test.ringkv.internal";
const DAY: i64 = 86_400;
const NEVER: Duration = Duration::from_secs(3_600);

fn now() -> i64 {
    i64::try_from(SystemClock::new().unix_ms() / 1_000).unwrap()
}

/// A validity period, in days from now.
fn days(start: i64, end: i64) -> Validity {
    Validity { not_before: now() + start * DAY, not_after: now() + end * DAY }
}

struct Ca(Authority);

impl Ca {
    fn new() -> Self {
        Self(Authority::generate("test", days(-9, 9)).unwrap())
    }

    fn files(&self, mode: Mode, name: &str, validity: Validity) -> Files {
        let identity = self.0.issue(&[name.to_owned()], validity).unwrap();
        let (certificate, key) = (identity.certificate.into(), identity.key.into());
        Files { mode, certificate, key, ca: self.0.certificate_pem().into(), ..Files::off() }
    }

    fn internal(&self, mode: Mode) -> Settings {
        Settings::new(&self.files(mode, CLUSTER, days(-1, 1)), Scope::Internal).unwrap()
    }

    fn clients(&self, mode: Mode) -> Settings {
        Settings::new(&self.files(mode, "127.0.0.1", days(-1, 1)), Scope::Clients).unwrap()
    }

    /// A client that trusts this CA.
    fn client(&self, name: Option<&str>, identity: Option<&Files>) -> ClientTls {
        let identity = identity.map(|files| (&files.certificate[..], &files.key[..]));
        let config = tls::client_config(Some(self.0.certificate_pem().as_bytes()), identity);
        ClientTls::new(config.unwrap(), name.map(str::to_owned))
    }
}

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// The dialing and the accepting end of a new TCP connection.
async fn sockets() -> (TcpStream, Stream) {
    let (listener, address) = listener().await;
    (connect(address).await.unwrap(), listener.accept().await.unwrap().0.into())
}

/// The dialing and the accepting end of a new internal TLS connection.
async fn secured(tls: &Tls) -> (Stream, Stream) {
    let (client, server) = sockets().await;
    let (client, server) = tokio::join!(tls.handshake(client), tls.accept(server));
    (client.unwrap(), server.unwrap())
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn n_failures(tls: &Tls) -> u64 {
    tls.0.n_handshake_failures.load(std::sync::atomic::Ordering::Relaxed)
}

fn metrics(security: &Security) -> String {
    let (mut registry, mut text) = (Registry::with_prefix("ringkv"), String::new());
    security.register_metrics(&mut registry);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    text
}

#[test]
fn both_scopes_share_their_metric_families() {
    let (ca, validity) = (Ca::new(), days(-1, 1));
    let files = ca.files(Mode::Use, CLUSTER, validity);
    let internal = Tls::new(Settings::new(&files, Scope::Internal).unwrap());
    let text = metrics(&Security { internal, clients: Some(Tls::default()) });
    let (leaf, root) = (r#"certificate="leaf""#, r#"certificate="ca""#);
    for line in [
        format!(r#"expiry_timestamp_seconds{{scope="internal",{leaf}}} {}"#, validity.not_after),
        format!(r#"start_timestamp_seconds{{scope="internal",{leaf}}} {}"#, validity.not_before),
        format!(
            r#"expiry_timestamp_seconds{{scope="internal",{root}}} {}"#,
            ca.0.validity().not_after
        ),
        r#"handshake_failures_total{scope="clients"} 0"#.to_owned(),
        r#"reload_failed{scope="internal"} 0"#.to_owned(),
    ] {
        assert!(text.contains(&format!("\nringkv_tls_{line}\n")), "{line} in {text}");
    }
    assert_eq!(text.matches("# TYPE").count(), 4, "{text}");
}
