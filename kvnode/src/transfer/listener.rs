//! Shell. Accepts connections from sources. After the handshake, a connection goes to its handoff's
//! driver; if there is none, the listener replies from the recorded decisions.

use std::sync::Arc;
use std::time::Duration;

use handoff::{HandoffTerms, TargetEffect, TargetEvent, TargetEventData};
use net::link::{Link, LinkError};
use net::{BoundedListener, TcpListener, TcpStream};
use shell::open_files::{self, Purpose};
use tokio::sync::OwnedSemaphorePermit;

use super::wire::{Hello, Received, SourceStatus, ToSource, ToTarget};
use super::{Context, DriverHandle, IncomingConnection};
use crate::encryption;
use crate::executor::Identity;
use crate::ownership::{Message, TargetOutcome};

/// Maximum number of concurrent connections from sources.
const MAX_CONNECTIONS: usize = 1_024;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Accepts connections until shutdown.
pub(crate) async fn listen(context: Arc<Context>, listener: TcpListener) {
    let max_connections = open_files::cap_to_quota(MAX_CONNECTIONS, Purpose::Handoffs);
    let mut listener = BoundedListener::new(listener, "peer", max_connections);
    let drain = context.drain.clone();
    loop {
        let (stream, mut slot) = tokio::select! {
            accepted = listener.accept() => accepted,
            () = drain.signaled() => return,
        };
        let context = Arc::clone(&context);
        shell::task::spawn(async move {
            if let Err(error) = handle_connection(&context, stream, &mut slot).await {
                tracing::debug!(%error, "peer connection closed");
            }
            drop(slot);
        });
    }
}

async fn handle_connection(
    context: &Context,
    stream: TcpStream,
    slot: &mut OwnedSemaphorePermit,
) -> Result<(), LinkError> {
    let (tls, refusal) = (&context.access.tls, |reason| ToSource::Failed(reason).encode());
    let Some(stream) = encryption::accept_peer(tls, stream.into(), slot, refusal).await else {
        return Ok(());
    };
    let is_plaintext = stream.is_plaintext_tcp();
    let mut link = Link::from_stream(stream);
    let handshake =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, read_handshake(context, &mut link)).await;
    let hello = match handshake.map_err(|_| LinkError::Closed)?? {
        Ok(hello) => hello,
        Err(reason) => {
            link.send(refusal(reason));
            return Ok(());
        }
    };
    let to_driver = |driver: &DriverHandle| driver.connections.clone();
    let driver = context.drivers.lock().get(&hello.id).and_then(to_driver);
    if let Some(driver) = driver {
        link.allow_long_frames();
        let _ = driver.send(IncomingConnection { link, is_plaintext, hello });
        return Ok(());
    }
    let (terms, event) = (terms_of(&hello), event_of(hello.status));
    let (id, data) = (hello.id, TargetEventData::default());
    let message = |reply| Message::Target { id, terms, event, data, is_driver: false, reply };
    match context.ownership.request(message).await {
        Ok(outcome) => send_replies(&link, &outcome, Received::default()),
        Err(error) => link.send(ToSource::Failed(error.to_string()).encode()),
    }
    Ok(())
}

/// Sends the replies that the outcome's effects call for.
pub(super) fn send_replies(link: &Link, outcome: &TargetOutcome, received: Received) {
    for effect in outcome.effects {
        let reply = match effect {
            TargetEffect::ReplyYes => ToSource::Yes(received.moved),
            TargetEffect::ReplyNo => ToSource::No,
            TargetEffect::ReplyNotYet => ToSource::NotYet(received.cursor),
            TargetEffect::ReplySettled => ToSource::Settled,
        };
        link.send(reply.encode());
    }
}

/// Reads and validates the token and hello frames. The inner error is the reason for rejection.
async fn read_handshake(
    context: &Context,
    link: &mut Link,
) -> Result<Result<Box<Hello>, String>, LinkError> {
    let mut message = ToTarget::decode(link.next().await?)?;
    let mut given = None;
    if let ToTarget::Token(token) = message {
        given = Some(token);
        message = ToTarget::decode(link.next().await?)?;
    }
    if !context.access.admits(given.as_ref().map(shard_api::Secret::reveal)) {
        let text = "missing or wrong token; give every shard the same --token-file";
        return Ok(Err(text.to_owned()));
    }
    let ToTarget::Hello(hello) = message else {
        return Ok(Err("expected a hello frame".to_owned()));
    };
    let Identity { cluster, shard } = &context.identity;
    if hello.cluster != *cluster {
        return Ok(Err(format!("this shard belongs to cluster {cluster}")));
    }
    if hello.target != *shard {
        return Ok(Err(format!("this is {}, incarnation {}", shard.name, shard.incarnation)));
    }
    Ok(Ok(hello))
}

/// Maps the source's state in a hello frame to an event of the target's state machine.
pub(super) const fn event_of(status: SourceStatus) -> TargetEvent {
    match status {
        SourceStatus::Copying => TargetEvent::Hello,
        SourceStatus::Frozen => TargetEvent::Decide,
        SourceStatus::Given => TargetEvent::Given,
        SourceStatus::Dropped => TargetEvent::Dropped,
    }
}

/// Returns the handoff's terms from the target's point of view.
pub(super) fn terms_of(hello: &Hello) -> HandoffTerms {
    HandoffTerms { peer: hello.source.clone(), ranges: hello.ranges.clone(), epoch: hello.epoch }
}
