//! Shell. The driver of one handoff at its target. It is the one place where the handoff's records
//! are applied and where it is decided, so nothing is applied after a decision.

mod receive;

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use handoff::{HandoffId, TargetEvent, TargetFacts, TargetState, Terms};
use net::link::{Link, LinkError};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::listener::{answer, event_of, terms_of};
use super::wire::{Hello, Received, ToSource};
use super::{Context, Greeted};
use crate::ownership::{DriverCommand, Message, Progress};
use crate::store_work;
use receive::{Confirmation, Connection, synced};

/// For how long a stopping target waits for the END of a stream that is under way.
const DRAIN_WAIT: Duration = Duration::from_millis(200);

pub(crate) struct Driver {
    context: Arc<Context>,
    id: HandoffId,
    state: TargetState,
    terms: Terms,
    progress: Arc<Mutex<Progress>>,
    connection: Option<Connection>,
    /// What is in the store; on disk after the next sync.
    received: Received,
}

impl Driver {
    pub(crate) fn new(
        context: Arc<Context>,
        id: HandoffId,
        state: TargetState,
        terms: Terms,
        progress: Arc<Mutex<Progress>>,
    ) -> Self {
        let (connection, received) = (None, Received::default());
        Self { context, id, state, terms, progress, connection, received }
    }

    /// Until the outcome is known on both sides, or the node stops.
    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<DriverCommand>,
        mut connections: mpsc::UnboundedReceiver<Greeted>,
    ) {
        let (id, peer) = (self.id, self.terms.peer.name.clone());
        tracing::info!(%id, peer, state = ?self.state, "handoff: receiving");
        let drain = self.context.drain.clone();
        let mut stop_at = None;
        while !self.state.is_finished() {
            let confirm_at = self.connection.as_ref().and_then(Connection::confirm_at);
            let now = Instant::now();
            let done = tokio::select! {
                biased;
                () = sleep_until(stop_at.unwrap_or(now)), if stop_at.is_some() => break,
                Some(command) = commands.recv() => {
                    let event = match command {
                        DriverCommand::Cancel => TargetEvent::Cancel,
                        DriverCommand::PeerDead => TargetEvent::SourceDead,
                    };
                    self.decide(event, TargetFacts::default()).await
                }
                Some((link, hello)) = connections.recv() => self.connect(link, &hello).await,
                event = next_event(self.connection.as_mut()) => match event {
                    Event::Synced(synced) => self.confirm(synced).await,
                    Event::Frame(frame) => self.take(frame).await,
                },
                () = sleep_until(confirm_at.unwrap_or(now)), if confirm_at.is_some() => {
                    self.begin_sync().await
                }
                () = drain.signaled(), if stop_at.is_none() => {
                    let is_streaming =
                        self.connection.is_some() && self.state == TargetState::Receiving;
                    let wait = if is_streaming { DRAIN_WAIT } else { Duration::ZERO };
                    stop_at = Some(Instant::now() + wait);
                    Ok(())
                }
            };
            if let Err(trouble) = done {
                self.disconnect(&trouble);
            }
        }
        if self.state.is_finished() {
            self.forget().await;
        }
        self.progress.lock().error = None;
        tracing::info!(%id, peer, state = ?self.state, "handoff: receiving is over for now");
    }

    /// A new connection takes the place of an older one, of which nothing more is applied.
    async fn connect(&mut self, link: Link, hello: &Hello) -> anyhow::Result<()> {
        self.connection = Some(Connection::new(link, &self.terms.ranges));
        ensure!(terms_of(hello) == self.terms, "the greeting names other terms than the record");
        self.reload().await?;
        self.decide(event_of(hello.standing), TargetFacts::default()).await
    }

    /// What is in the store is on disk after this, and known here.
    async fn reload(&mut self) -> anyhow::Result<()> {
        let (store, name) = (self.context.store.clone(), self.note_name());
        let note = store_work::run(move || {
            store.sync()?;
            store.note(&name)
        });
        self.received = match note.await? {
            Some(note) => Received::decode(note)?,
            None => Received::default(),
        };
        if let Some(connection) = &mut self.connection {
            connection.claimed = self.received.cursor;
        }
        self.progress.lock().moved = self.received.moved;
        Ok(())
    }

    /// One event of the machine, and its answers once it is durable.
    async fn decide(&mut self, event: TargetEvent, facts: TargetFacts) -> anyhow::Result<()> {
        let (id, terms) = (self.id, self.terms.clone());
        let ask = |reply| Message::Target { id, terms, event, facts, is_driver: true, reply };
        let outcome = self.context.ownership.ask(ask).await?;
        if outcome.state != self.state {
            tracing::info!(%id, ?event, state = ?outcome.state, "handoff: receiving");
            self.state = outcome.state;
        }
        if let Some(connection) = &self.connection {
            answer(&connection.link, &outcome, self.received);
        }
        Ok(())
    }

    /// After trouble the source has to come again.
    fn disconnect(&mut self, trouble: &anyhow::Error) {
        let Some(connection) = self.connection.take() else { return };
        if matches!(trouble.downcast_ref(), Some(LinkError::Ended)) {
            return;
        }
        let text = trouble.to_string();
        connection.link.send(ToSource::Failed(text.clone()).encode());
        if self.progress.lock().fail(text.clone(), Instant::now()) {
            tracing::warn!(id = %self.id, trouble = text, "handoff: a stream was given up");
        }
    }

    /// Notes of a finished handoff are of no more use.
    async fn forget(&self) {
        let (store, name) = (self.context.store.clone(), self.note_name());
        if let Err(error) = store_work::run(move || store.remove_note(&name)).await {
            tracing::debug!(%error, "cannot remove a note");
        }
    }

    fn note_name(&self) -> [u8; 16] {
        self.id.0.to_be_bytes()
    }
}

/// What happens on a connection.
enum Event {
    /// Something of it is on disk.
    Synced(anyhow::Result<Confirmation>),
    /// The source has sent something.
    Frame(Result<Bytes, LinkError>),
}

async fn next_event(connection: Option<&mut Connection>) -> Event {
    let Some(Connection { link, syncing, .. }) = connection else {
        return std::future::pending().await;
    };
    tokio::select! {
        biased;
        synced = synced(syncing) => Event::Synced(synced),
        frame = link.next() => Event::Frame(frame),
    }
}
