//! Shell. A simulated subscriber. It checks NoSilentGap: while its connection stays open, it
//! receives every message that was published after it subscribed, and none twice. It also checks
//! MessagesInOrder: no message passes one that was acknowledged before it was sent, unless the
//! connection is about to be closed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use resp::Value;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Connection;
use crate::shared::Shared;
use crate::violation::require;

/// The name of the plain channel and of the shard channel.
pub(super) const CHANNEL: &str = "news";
const PING_INTERVAL: Duration = Duration::from_millis(200);
/// After this long without a reply, the subscriber treats its connection as lost.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after the last message in which the router must deliver the rest or disconnect.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Subscribes again after each lost connection, until all clients are idle.
pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let is_over = || shared.n_idle.get() == shared.plan.clients;
    while !is_over() {
        sleep(PING_INTERVAL).await;
        let Ok(mut connection) = subscribe(shared).await else { continue };
        let first = shared.history.borrow_mut().new_value();
        shared.log(&format!("client-{number} is subscribed from message {first}"));
        let (mut received, mut ended_at) = (BTreeSet::new(), None);
        let mut overtaken = None;
        while let Ok(Ok(ids)) = timeout(PING_TIMEOUT, ping(&mut connection)).await {
            for id in ids {
                let acknowledged_at = shared.published.borrow().get(&id).copied();
                if let Some((at, newest)) = acknowledged_at.zip(received.last().copied())
                    && id > first
                    && newest > at
                {
                    overtaken.get_or_insert((id, newest, Instant::now()));
                }
                require!(
                    received.insert(id),
                    NoSilentGap,
                    "client-{number} received message {id} twice"
                );
            }
            if let Some((id, newest, since)) = overtaken {
                require!(
                    since.elapsed() < DELIVERY_TIMEOUT,
                    MessagesInOrder,
                    "client-{number} is still connected, but got message {newest} before {id}"
                );
            } else if is_over() {
                let published = shared.published.borrow();
                let missing = published.range(first..).find(|(id, _)| !received.contains(*id));
                let Some((missing, _)) = missing else { break };
                require!(
                    ended_at.get_or_insert_with(Instant::now).elapsed() < DELIVERY_TIMEOUT,
                    NoSilentGap,
                    "client-{number} is still connected, but lacks message {missing}"
                );
            }
            sleep(PING_INTERVAL).await;
        }
        shared.log(&format!("client-{number} unsubscribes after {} messages", received.len()));
    }
    Ok(())
}

async fn subscribe(shared: &Shared) -> anyhow::Result<Connection> {
    let mut connection = Connection::to_any_router(shared).await?;
    for command in ["subscribe", "ssubscribe"] {
        let mut reply = connection.call(&[command, CHANNEL]).await?;
        while word(&reply, 0) != Some(command) {
            ensure!(reply.as_slice().is_some(), "{reply:?}");
            reply = connection.receive().await?;
        }
    }
    Ok(connection)
}

/// Returns the IDs of the messages that arrive before the reply to a PING.
async fn ping(connection: &mut Connection) -> anyhow::Result<Vec<u64>> {
    let (mut reply, mut ids) = (connection.call(&["PING"]).await?, Vec::new());
    while let Some(payload) = word(&reply, 2) {
        ids.push(payload.parse()?);
        reply = connection.receive().await?;
    }
    Ok(ids)
}

fn word(reply: &Value, index: usize) -> Option<&str> {
    std::str::from_utf8(reply.as_slice()?.get(index)?.as_bytes()?).ok()
}
