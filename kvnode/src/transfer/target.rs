//! Shell. Drives the target side of one handoff. The same task applies the records and decides
//! whether to take over the ranges, so nothing can be applied after that decision.

mod flushes;
mod intake;
mod receive;

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use handoff::{HandoffId, HandoffTerms, TargetEvent, TargetEventData, TargetState};
use net::link::LinkError;
use parking_lot::Mutex;
use shell::memory::Reservation;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::listener::{event_of, send_replies, terms_of};
use super::wire::{Received, SourceStatus, ToSource};
use super::{Context, IncomingConnection};
use crate::encryption::TLS_REQUIRED;
use crate::ownership::{DriverCommand, Message, Progress};
use crate::store_work;
use intake::Intake;
use receive::{Confirmation, Connection, synced};

/// How long a target that is shutting down waits for the END of a stream in progress.
const DRAIN_WAIT: Duration = Duration::from_millis(200);

pub(crate) struct Driver {
    context: Arc<Context>,
    id: HandoffId,
    state: TargetState,
    terms: HandoffTerms,
    progress: Arc<Mutex<Progress>>,
    connection: Option<Connection>,
    /// Progress applied to the store, which is durable after the next sync.
    received: Received,
}

impl Driver {
    pub(crate) fn new(
        context: Arc<Context>,
        id: HandoffId,
        state: TargetState,
        terms: HandoffTerms,
        progress: Arc<Mutex<Progress>>,
    ) -> Self {
        let (connection, received) = (None, Received::default());
        Self { context, id, state, terms, progress, connection, received }
    }

    /// Runs until both sides know the outcome or the shard shuts down.
    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<DriverCommand>,
        mut connections: mpsc::UnboundedReceiver<IncomingConnection>,
    ) {
        let (id, peer) = (self.id, self.terms.peer.name.clone());
        tracing::info!(%id, peer, state = ?self.state, "handoff target state");
        let (drain, tls) = (self.context.drain.clone(), self.context.access.tls.clone());
        let mut stop_at = None;
        while !self.state.is_finished() {
            let confirm_at = self.connection.as_ref().and_then(Connection::confirm_at);
            let is_plaintext = self.connection.as_ref().is_some_and(|it| it.is_plaintext);
            let now = Instant::now();
            let done = tokio::select! {
                biased;
                () = sleep_until(stop_at.unwrap_or(now)), if stop_at.is_some() => break,
                Some(command) = commands.recv() => {
                    let event = match command {
                        DriverCommand::Cancel => TargetEvent::Cancel,
                        DriverCommand::PeerDead => TargetEvent::SourceDead,
                    };
                    self.decide(event, TargetEventData::default()).await
                }
                Some(incoming) = connections.recv() => self.accept_connection(incoming).await,
                () = tls.plaintext_ends(), if is_plaintext => {
                    // The source reconnects with TLS, and resumes from the stored cursor.
                    if let Some(Connection { link, .. }) = self.connection.take() {
                        link.send(ToSource::Failed(TLS_REQUIRED.to_owned()).encode());
                    }
                    Ok(())
                }
                event = next_event(self.connection.as_mut()) => match event {
                    Event::Synced(synced) => self.confirm(synced).await,
                    Event::Frame(Ok((frame, _reservation))) => self.handle_frame(frame).await,
                    Event::Frame(Err(error)) => Err(error.into()),
                },
                () = sleep_until(confirm_at.unwrap_or(now)), if confirm_at.is_some() => {
                    self.start_sync().await
                }
                () = drain.signaled(), if stop_at.is_none() => {
                    let is_streaming =
                        self.connection.is_some() && self.state == TargetState::Receiving;
                    let wait = if is_streaming { DRAIN_WAIT } else { Duration::ZERO };
                    stop_at = Some(Instant::now() + wait);
                    Ok(())
                }
            };
            if let Err(error) = done {
                self.disconnect(&error);
            }
        }
        if self.state.is_finished() {
            self.remove_progress_note().await;
        }
        self.progress.lock().error = None;
        tracing::info!(%id, peer, state = ?self.state, "handoff target stopped");
    }

    /// Replaces the current connection. Nothing more is applied from the old one.
    async fn accept_connection(&mut self, incoming: IncomingConnection) -> anyhow::Result<()> {
        let IncomingConnection { link, is_plaintext, hello } = incoming;
        let Received { cursor, moved } = self.received;
        let intake = Intake::new(
            self.context.memory.incoming.clone(),
            self.context.limits.silence_limit,
            ToSource::Confirm { cursor, received_bytes: 0, moved }.encode(),
        );
        self.connection = Some(Connection::new(link, intake, is_plaintext, &self.terms.ranges));
        ensure!(terms_of(&hello) == self.terms, "the hello frame's terms differ from the record");
        self.reload().await?;
        if self.state == TargetState::Receiving && hello.status == SourceStatus::Copying {
            self.check_unflushed().await?;
        }
        self.decide(event_of(hello.status), TargetEventData::default()).await
    }

    /// Syncs the store and reloads the handoff's progress from it.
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
            connection.source_cursor = self.received.cursor;
        }
        self.progress.lock().moved = self.received.moved;
        Ok(())
    }

    /// Applies an event to the state machine, and replies once the result is durable.
    async fn decide(&mut self, event: TargetEvent, data: TargetEventData) -> anyhow::Result<()> {
        let (id, terms) = (self.id, self.terms.clone());
        let message = |reply| Message::Target { id, terms, event, data, is_driver: true, reply };
        let outcome = self.context.ownership.request(message).await?;
        if outcome.state != self.state {
            tracing::info!(%id, ?event, state = ?outcome.state, "handoff target state");
            self.state = outcome.state;
        }
        if let Some(connection) = &self.connection {
            send_replies(&connection.link, &outcome, self.received);
        }
        Ok(())
    }

    /// Closes the connection after an error. The source must reconnect.
    fn disconnect(&mut self, error: &anyhow::Error) {
        let Some(connection) = self.connection.take() else { return };
        if matches!(error.downcast_ref(), Some(LinkError::Closed)) {
            return;
        }
        let text = error.to_string();
        connection.link.send(ToSource::Failed(text.clone()).encode());
        if self.progress.lock().record_error(text.clone(), Instant::now()) {
            tracing::warn!(id = %self.id, error = text, "handoff stream aborted");
        }
    }

    async fn remove_progress_note(&self) {
        let (store, name) = (self.context.store.clone(), self.note_name());
        if let Err(error) = store_work::run(move || store.remove_note(&name)).await {
            tracing::debug!(%error, "cannot remove a handoff's progress note");
        }
    }

    /// The key of the progress note: the stored cursor from which an interrupted stream resumes.
    fn note_name(&self) -> [u8; 16] {
        self.id.0.to_be_bytes()
    }
}

/// An event on the source's connection.
enum Event {
    Synced(anyhow::Result<Confirmation>),
    Frame(Result<(Bytes, Option<Reservation>), LinkError>),
}

async fn next_event(connection: Option<&mut Connection>) -> Event {
    let Some(Connection { link, intake, syncing, .. }) = connection else {
        return std::future::pending().await;
    };
    tokio::select! {
        biased;
        synced = synced(syncing) => Event::Synced(synced),
        frame = intake.next(link) => Event::Frame(frame),
    }
}
