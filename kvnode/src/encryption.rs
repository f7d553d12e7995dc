//! Shell. Accepts internal TLS on the RESP, handoff and replication ports, and exposes its metrics.

use std::time::Duration;

use bytes::Bytes;
use net::{HANDSHAKE_TIMEOUT, Refused, Stream, Tls, close};
use prometheus_client::registry::Registry;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// Why a plaintext connection is refused or ended. Replicas match on this text, and routers on its
/// first words, through [`resp::redis::ErrorKind`].
pub(crate) const TLS_REQUIRED: &str = "this cluster requires TLS on internal connections; connect \
                                       through a router, or with its --internal-tls-dir";
/// How long a peer may take to send its first byte and complete the handshake. It exceeds the
/// handshake's own timeout, whose expiry is counted and logged.
const MAX_ACCEPT_TIME: Duration = HANDSHAKE_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Accepts a RESP client, which may stay silent for as long as plaintext is allowed. Returns `None`
/// if it is refused.
pub(crate) async fn accept_client(tls: &Tls, stream: Stream) -> Option<Stream> {
    explain_refusal(tls.accept(stream).await, |reason| format!("-ERR {reason}\r\n").into()).await
}

/// Accepts a connection of a [`net::BoundedListener`]. Returns `None` if it is refused. `refusal`
/// encodes the reason in the listener's protocol.
pub(crate) async fn accept_peer(
    tls: &Tls,
    stream: Stream,
    slot: &mut OwnedSemaphorePermit,
    refusal: fn(String) -> Bytes,
) -> Option<Stream> {
    let accepted = timeout(MAX_ACCEPT_TIME, tls.accept_bounded(stream, slot)).await.ok()?;
    explain_refusal(accepted, refusal).await
}

async fn explain_refusal(
    accepted: Result<Stream, Refused>,
    refusal: fn(String) -> Bytes,
) -> Option<Stream> {
    match accepted {
        Ok(stream) => Some(stream),
        Err(Refused::Plaintext(stream)) => {
            close(stream, &refusal(TLS_REQUIRED.to_owned())).await;
            None
        }
        Err(Refused::Failed) => None,
    }
}

/// Creates a registry with the TLS and process metrics, which every storage process serves.
pub(crate) fn registry(tls: &Tls) -> Registry {
    let mut registry = Registry::default();
    let prefixed = registry.sub_registry_with_prefix("ringkv");
    tls.register_metrics(prefixed);
    prefixed.register_collector(Box::new(shard_api::ProcessMetrics));
    registry
}

#[cfg(test)]
mod tests {
    use resp::redis::ErrorKind;

    use super::TLS_REQUIRED;

    #[test]
    fn routers_recognize_the_refusal() {
        assert_eq!(ErrorKind::of(format!("ERR {TLS_REQUIRED}")), ErrorKind::TlsRequired);
    }
}
