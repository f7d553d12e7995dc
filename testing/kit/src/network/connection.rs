//! Shell. Forwards one proxied connection with its latency, and applies the rules to it.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use super::meter::{Direction, Meter};
use super::rules::{Effect, Party, Rules};
use super::timer::Timer;

/// The maximum number of bytes in one read.
const CHUNK_BYTES: usize = 16 * 1024;
/// The maximum number of reads that wait for their latency to pass, per direction.
const MAX_IN_FLIGHT: usize = 64;

/// The path between two processes.
pub(super) struct Link<'a> {
    /// The process that opened the connection and the one that accepted it. No rule applies to a
    /// connection of unknown origin, such as the test's own.
    pub(super) endpoints: Option<[Party; 2]>,
    /// The delay in each direction.
    pub(super) latency: Duration,
    pub(super) meter: Meter<'a>,
}

impl Link<'_> {
    fn effect(&self, rules: &Rules, direction: Direction) -> Option<Effect> {
        let [client, server] = self.endpoints.as_ref()?;
        match direction {
            Direction::ToServer => rules.effect(client, server),
            Direction::ToClient => rules.effect(server, client),
        }
    }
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
    link: &Link<'_>,
    mut rules: watch::Receiver<Rules>,
) {
    // As with a dropped SYN, the connection is not established until the rule is lifted.
    if open_gate(&mut rules.clone(), link, Direction::ToServer).await.is_err() {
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
            link,
            Direction::ToServer,
            &rules,
        );
        let back = forward_direction(
            &mut server_reads,
            &mut client_writes,
            link,
            Direction::ToClient,
            &rules,
        );
        let mut watched = rules.clone();
        tokio::select! {
            _ = async { tokio::join!(there, back) } => return,
            disruption = wait_for_disruption(&mut watched, link) => disruption,
        }
    };
    match disruption {
        Some(Disruption::KeepClient) => {
            drop(server);
            discard(&mut client, &mut rules, link, Direction::ToServer).await;
        }
        Some(Disruption::KeepServer) => {
            drop(client);
            discard(&mut server, &mut rules, link, Direction::ToClient).await;
        }
        Some(Disruption::Reset) | None => {}
    }
}

/// Forwards one direction until it closes.
async fn forward_direction(
    reads: &mut (impl AsyncReadExt + Unpin),
    writes: &mut (impl AsyncWriteExt + Unpin),
    link: &Link<'_>,
    direction: Direction,
    rules: &watch::Receiver<Rules>,
) {
    let (sender, mut in_flight) = mpsc::channel(MAX_IN_FLIGHT);
    let read = async move {
        let mut rules = rules.clone();
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let count = reads.read(&mut buffer).await.unwrap_or(0);
            let bytes = buffer[..count].to_vec();
            link.meter.sent(direction, &bytes);
            let Ok(rate) = open_gate(&mut rules, link, direction).await else { break };
            if let Some(rate) = rate {
                tokio::time::sleep(Duration::from_secs(count as u64) / rate).await;
            }
            // EOF is held and delayed like data.
            if sender.send((Instant::now() + link.latency, bytes)).await.is_err() || count == 0 {
                break;
            }
        }
        io::Result::Ok(())
    };
    let write = async {
        let mut timer = Timer::default();
        while let Some((due, bytes)) = in_flight.recv().await {
            timer.sleep_until(due).await?;
            if !bytes.is_empty() {
                link.meter.arriving(direction);
                writes.write_all(&bytes).await?;
            }
        }
        writes.shutdown().await
    };
    // An error means that the receiver is gone, which the other direction passes on.
    let _ = tokio::try_join!(biased; read, write);
}

/// Waits until bytes may pass, and returns the rate limit in bytes per second, if any. Fails if the
/// proxy has stopped.
async fn open_gate(
    rules: &mut watch::Receiver<Rules>,
    link: &Link<'_>,
    direction: Direction,
) -> Result<Option<u32>, watch::error::RecvError> {
    loop {
        let effect = link.effect(&rules.borrow_and_update(), direction);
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
    link: &Link<'_>,
) -> Option<Disruption> {
    loop {
        let (there, back) = {
            let now = rules.borrow_and_update();
            (link.effect(&now, Direction::ToServer), link.effect(&now, Direction::ToClient))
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
    link: &Link<'_>,
    direction: Direction,
) {
    let mut buffer = vec![0; CHUNK_BYTES];
    let over = |rules: &Rules| link.effect(rules, direction) != Some(Effect::HalfOpen);
    tokio::select! {
        _ = rules.wait_for(over) => {}
        () = async { while stream.read(&mut buffer).await.is_ok_and(|count| count > 0) {} } => {}
    }
}
