//! Shell. Accepts connections from sources. After the handshake, a connection goes to its handoff's
//! driver; if there is none, the listener replies from the recorded decisions.

use std::sync::Arc;
use std::time::Duration;

use handoff::{TargetEffect, TargetEvent, TargetFacts, Terms};
use net::link::{Link, LinkError};
use net::{BoundedListener, TcpListener, TcpStream};
use shell::open_files::{self, Purpose};

use super::wire::{Hello, Received, Standing, ToSource, ToTarget};
use super::{Context, DriverLinks};
use crate::executor::Identity;
use crate::ownership::{Message, TargetOutcome};

/// Maximum number of concurrent connections from sources.
const MAX_CONNECTIONS: usize = 1_024;
/// Time limit for the handshake.
const GREETING: Duration = Duration::from_secs(5);

/// Accepts connections until shutdown.
pub(crate) async fn listen(context: Arc<Context>, listener: TcpListener) {
    let max_connections = open_files::at_most(MAX_CONNECTIONS, Purpose::Handoffs);
    let mut listener = BoundedListener::new(listener, "peer", max_connections);
    let drain = context.drain.clone();
    loop {
        let (stream, slot) = tokio::select! {
            accepted = listener.accept() => accepted,
            () = drain.signaled() => return,
        };
        let context = Arc::clone(&context);
        tokio::spawn(async move {
            if let Err(error) = greet(&context, stream).await {
                tracing::debug!(%error, "peer connection closed");
            }
            drop(slot);
        });
    }
}

async fn greet(context: &Context, stream: TcpStream) -> Result<(), LinkError> {
    let mut link = Link::new(stream);
    let greeting = tokio::time::timeout(GREETING, greeting(context, &mut link)).await;
    let hello = match greeting.map_err(|_| LinkError::Ended)?? {
        Ok(hello) => hello,
        Err(refusal) => {
            link.send(ToSource::Failed(refusal).encode());
            return Ok(());
        }
    };
    let to_driver = |driver: &DriverLinks| driver.connections.clone();
    let driver = context.drivers.lock().get(&hello.id).and_then(to_driver);
    if let Some(driver) = driver {
        link.expect_records();
        let _ = driver.send((link, hello));
        return Ok(());
    }
    let (terms, event) = (terms_of(&hello), event_of(hello.standing));
    let (id, facts) = (hello.id, TargetFacts::default());
    let ask = |reply| Message::Target { id, terms, event, facts, is_driver: false, reply };
    match context.ownership.ask(ask).await {
        Ok(outcome) => answer(&link, &outcome, Received::default()),
        Err(error) => link.send(ToSource::Failed(error.to_string()).encode()),
    }
    Ok(())
}

/// Sends the replies that the outcome's effects call for.
pub(super) fn answer(link: &Link, outcome: &TargetOutcome, received: Received) {
    for effect in outcome.effects {
        let answer = match effect {
            TargetEffect::AnswerYes => ToSource::Yes(received.moved),
            TargetEffect::AnswerNo => ToSource::No,
            TargetEffect::AnswerNotYet => ToSource::NotYet(received.cursor),
            TargetEffect::AnswerSettled => ToSource::Settled,
        };
        link.send(answer.encode());
    }
}

/// Reads and validates the token and hello frames. The inner error is the reason for rejection.
async fn greeting(
    context: &Context,
    link: &mut Link,
) -> Result<Result<Box<Hello>, String>, LinkError> {
    let mut message = ToTarget::decode(link.next().await?)?;
    let mut given = None;
    if let ToTarget::Token(token) = message {
        given = Some(token);
        message = ToTarget::decode(link.next().await?)?;
    }
    if context.token.is_some() && context.token != given {
        let text = "missing or wrong token; give every shard the same --token-file";
        return Ok(Err(text.to_owned()));
    }
    let ToTarget::Hello(hello) = message else {
        return Ok(Err("expected a hello frame".to_owned()));
    };
    let Identity { cluster, server } = &context.identity;
    if hello.cluster != *cluster {
        return Ok(Err(format!("this shard belongs to cluster {cluster}")));
    }
    if hello.target != *server {
        return Ok(Err(format!("this is {}, incarnation {}", server.name, server.incarnation)));
    }
    Ok(Ok(hello))
}

/// Maps the source's state in a hello frame to an event of the target's state machine.
pub(super) const fn event_of(standing: Standing) -> TargetEvent {
    match standing {
        Standing::Copying => TargetEvent::Hello,
        Standing::Frozen => TargetEvent::Decide,
        Standing::Given => TargetEvent::Given,
        Standing::Dropped => TargetEvent::Dropped,
    }
}

/// Returns the handoff's terms from the target's point of view.
pub(super) fn terms_of(hello: &Hello) -> Terms {
    Terms { peer: hello.source.clone(), ranges: hello.ranges.clone(), epoch: hello.epoch }
}
