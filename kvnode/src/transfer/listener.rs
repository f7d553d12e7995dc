//! Shell. Takes the connections of sources: reads the greeting, and hands the connection to the
//! driver of its handoff, or answers from the record.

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

/// Connections of sources at a time.
const MAX_CONNECTIONS: usize = 1_024;
/// How long a source may take to greet.
const GREETING: Duration = Duration::from_secs(5);

/// Accepts until the node stops.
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
                tracing::debug!(%error, "a peer connection ended");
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

/// Says to the source what was decided.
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

/// The greeting, after the token if one is asked for; or why it is not taken.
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
        let text = "this server asks others for another token; give all the same --token-file";
        return Ok(Err(text.to_owned()));
    }
    let ToTarget::Hello(hello) = message else {
        return Ok(Err("a greeting comes first".to_owned()));
    };
    let Identity { cluster, server } = &context.identity;
    if hello.cluster != *cluster {
        return Ok(Err(format!("this is a server of cluster {cluster}")));
    }
    if hello.target != *server {
        return Ok(Err(format!("this is {}, incarnation {}", server.name, server.incarnation)));
    }
    Ok(Ok(hello))
}

/// The event that a greeting is.
pub(super) const fn event_of(standing: Standing) -> TargetEvent {
    match standing {
        Standing::Copying => TargetEvent::Hello,
        Standing::Frozen => TargetEvent::Decide,
        Standing::Given => TargetEvent::Given,
        Standing::Dropped => TargetEvent::Dropped,
    }
}

/// The terms as the target records them.
pub(super) fn terms_of(hello: &Hello) -> Terms {
    Terms { peer: hello.source.clone(), ranges: hello.ranges.clone(), epoch: hello.epoch }
}
