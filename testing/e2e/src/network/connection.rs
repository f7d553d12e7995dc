//! Shell. Forwards one proxied connection and applies the rules to it.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::rules::{Effect, Party, Rules};

/// The maximum number of bytes buffered per direction.
const CHUNK_BYTES: usize = 16 * 1024;

/// The process that opened a connection and the one that accepted it.
pub(super) struct Endpoints {
    pub(super) from: Party,
    pub(super) to: Party,
}

/// How a rule breaks a connection.
enum Disruption {
    Reset,
    /// Only the client's side stays open.
    KeepClient,
    /// Only the server's side stays open.
    KeepServer,
}

/// Forwards bytes according to the rules until both sides are done.
pub(super) async fn forward(
    mut client: TcpStream,
    address: &str,
    endpoints: &Endpoints,
    mut rules: watch::Receiver<Rules>,
) {
    // As with a dropped SYN, the connection is not established until the rule is lifted.
    if open_gate(&mut rules.clone(), &endpoints.from, &endpoints.to).await.is_err() {
        return;
    }
    let Ok(mut server) = TcpStream::connect(address).await else { return };
    if client.set_nodelay(true).is_err() || server.set_nodelay(true).is_err() {
        return;
    }
    let disruption = {
        let (mut client_reads, mut client_writes) = client.split();
        let (mut server_reads, mut server_writes) = server.split();
        let there = forward_direction(
            &mut client_reads,
            &mut server_writes,
            &endpoints.from,
            &endpoints.to,
            &rules,
        );
        let back = forward_direction(
            &mut server_reads,
            &mut client_writes,
            &endpoints.to,
            &endpoints.from,
            &rules,
        );
        let mut watched = rules.clone();
        tokio::select! {
            _ = async { tokio::join!(there, back) } => return,
            disruption = wait_for_disruption(&mut watched, endpoints) => disruption,
        }
    };
    match disruption {
        Some(Disruption::KeepClient) => {
            drop(server);
            discard(&mut client, &mut rules, &endpoints.from, &endpoints.to).await;
        }
        Some(Disruption::KeepServer) => {
            drop(client);
            discard(&mut server, &mut rules, &endpoints.to, &endpoints.from).await;
        }
        Some(Disruption::Reset) | None => {}
    }
}

/// Forwards one direction until it closes.
async fn forward_direction(
    reads: &mut (impl AsyncReadExt + Unpin),
    writes: &mut (impl AsyncWriteExt + Unpin),
    from: &Party,
    to: &Party,
    rules: &watch::Receiver<Rules>,
) {
    let mut rules = rules.clone();
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let count = reads.read(&mut buffer).await.unwrap_or(0);
        let Ok(rate) = open_gate(&mut rules, from, to).await else { return };
        if let Some(rate) = rate {
            let seconds = f64::from(u32::try_from(count).unwrap_or(u32::MAX)) / f64::from(rate);
            tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        }
        let written = match buffer.get(..count) {
            Some([]) | None => {
                // EOF is held and delayed like data.
                let _ = writes.shutdown().await;
                return;
            }
            Some(bytes) => writes.write_all(bytes).await,
        };
        if written.is_err() {
            return;
        }
    }
}

/// Waits until bytes may pass, and returns the rate limit in bytes per second, if any. Fails if the
/// proxy has stopped.
async fn open_gate(
    rules: &mut watch::Receiver<Rules>,
    from: &Party,
    to: &Party,
) -> Result<Option<u32>, watch::error::RecvError> {
    loop {
        let effect = rules.borrow_and_update().effect(from, to);
        match effect {
            Some(Effect::Hold) => rules.changed().await?,
            Some(Effect::Delay(delay)) => {
                tokio::time::sleep(delay).await;
                return Ok(None);
            }
            Some(Effect::Throttle(rate)) => return Ok(Some(rate.max(1))),
            Some(Effect::Reset | Effect::HalfOpen) | None => return Ok(None),
        }
    }
}

/// Waits until a rule breaks the connection. Returns `None` if the proxy has stopped.
async fn wait_for_disruption(
    rules: &mut watch::Receiver<Rules>,
    endpoints: &Endpoints,
) -> Option<Disruption> {
    loop {
        let (there, back) = {
            let now = rules.borrow_and_update();
            (now.effect(&endpoints.from, &endpoints.to), now.effect(&endpoints.to, &endpoints.from))
        };
        match (there, back) {
            (Some(Effect::Reset), _) | (_, Some(Effect::Reset)) => return Some(Disruption::Reset),
            (Some(Effect::HalfOpen), _) => return Some(Disruption::KeepClient),
            (_, Some(Effect::HalfOpen)) => return Some(Disruption::KeepServer),
            _ => rules.changed().await.ok()?,
        }
    }
}

/// Discards incoming bytes until the rule is lifted or the sender disconnects.
async fn discard(
    stream: &mut TcpStream,
    rules: &mut watch::Receiver<Rules>,
    from: &Party,
    to: &Party,
) {
    let mut buffer = vec![0; CHUNK_BYTES];
    let over = |rules: &Rules| rules.effect(from, to) != Some(Effect::HalfOpen);
    tokio::select! {
        _ = rules.wait_for(over) => {}
        () = async { while stream.read(&mut buffer).await.is_ok_and(|count| count > 0) {} } => {}
    }
}
