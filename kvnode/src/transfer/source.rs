//! Shell. Drives the source side of one handoff: connects to the target with unlimited retries,
//! streams the records, freezes the ranges (blocks commands on them) and reports the outcome. The
//! pure state machine in the `handoff` crate chooses each transition.

mod capture;
mod estimate;
mod session;
mod window;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use handoff::{HandoffId, HandoffTerms, SourceEffect, SourceEvent, SourceEventData, SourceState};
use net::Tls;
use net::link::Link;
use parking_lot::Mutex;
use shard_api::Peers;
use shell::backoff::Backoff;
use store::{BatchNo, StoreError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Context;
use super::wire::{Hello, SourceStatus, ToTarget};
use crate::ownership::{ChangeError, DriverCommand, Message, Progress, SourceOutcome};
use capture::Capture;

/// The delays between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// Writes to frozen ranges are blocked, so retries stay frequent.
const MAX_FROZEN_BACKOFF: Duration = Duration::from_millis(50);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Driver {
    context: Arc<Context>,
    id: HandoffId,
    state: SourceState,
    terms: HandoffTerms,
    progress: Arc<Mutex<Progress>>,
    commands: mpsc::UnboundedReceiver<DriverCommand>,
    /// Queues the writes that clients make to the ranges while they are being copied.
    capture: Option<Capture>,
    frozen_at: Option<Instant>,
    /// The newest batch with a write made before the freeze.
    frozen_batch: BatchNo,
    /// Set if the target must be asked to decide at the next opportunity.
    wants_decision: bool,
    /// Number of END frames sent.
    n_end_frames: u32,
    backoff: Backoff,
}

impl Driver {
    pub(crate) fn new(
        context: Arc<Context>,
        id: HandoffId,
        state: SourceState,
        terms: HandoffTerms,
        progress: Arc<Mutex<Progress>>,
        commands: mpsc::UnboundedReceiver<DriverCommand>,
    ) -> Self {
        Self {
            capture: (state == SourceState::Copying)
                .then(|| Capture::open(&context, id, &terms.ranges)),
            frozen_at: (state == SourceState::Frozen).then(Instant::now),
            context,
            id,
            state,
            terms,
            progress,
            commands,
            frozen_batch: 0,
            wants_decision: false,
            n_end_frames: 0,
            backoff: BACKOFF,
        }
    }

    /// Runs until both sides know the outcome or the shard shuts down.
    pub(crate) async fn run(mut self) {
        let (id, peer) = (self.id, self.terms.peer.name.clone());
        tracing::info!(%id, peer, state = ?self.state, "handoff source state");
        let _estimate = self.state.is_open().then(|| {
            let context = Arc::clone(&self.context);
            let progress = Arc::clone(&self.progress);
            let estimate = estimate::run(context, self.terms.ranges.clone(), progress);
            AbortOnDropHandle::new(shell::task::spawn(estimate))
        });
        self.context.n_sources.inc();
        while !self.should_exit() {
            let Err(error) = self.run_session().await else { continue };
            if self.progress.lock().record_error(status_text(&error), Instant::now()) {
                tracing::warn!(%id, peer, %error, "handoff failed; retrying");
            }
            let mut delay = self.backoff.next_delay();
            if self.state == SourceState::Frozen && delay > MAX_FROZEN_BACKOFF {
                self.backoff.reset();
                delay = MAX_FROZEN_BACKOFF;
            }
            self.wait(delay).await;
        }
        self.context.n_sources.dec();
        self.progress.lock().error = None;
        tracing::info!(%id, peer, state = ?self.state, "handoff source stopped");
    }

    /// During shutdown the driver exits, unless it is frozen and must wait for the decision.
    fn should_exit(&self) -> bool {
        let stops = self.context.drain.is_draining() && self.state != SourceState::Frozen;
        self.state.is_finished() || stops
    }

    /// Waits before the next attempt, while still handling commands. Captured writes are discarded,
    /// because the next scan finds them by their versions.
    async fn wait(&mut self, backoff: Duration) {
        let mut peers = self.context.peers.clone();
        peers.mark_unchanged();
        let drain = self.context.drain.clone();
        let mut delay = std::pin::pin!(sleep(backoff));
        while !self.should_exit() {
            // Keep the queue empty, so that an unreachable target does not block writes.
            let queue = self.capture.as_mut().map(|capture| {
                capture.discard();
                capture.queue()
            });
            tokio::select! {
                biased;
                Some(command) = self.commands.recv() => {
                    if let Err(error) = self.handle_command(command).await {
                        tracing::warn!(id = %self.id, error = %error, "handoff command failed");
                    }
                }
                () = capture::pushed(queue.as_deref()) => {}
                Ok(()) = peers.changed() => return,
                () = drain.signaled(), if self.state != SourceState::Frozen => return,
                () = &mut delay => return,
            }
        }
    }

    /// Applies a command to the state machine.
    async fn handle_command(&mut self, command: DriverCommand) -> anyhow::Result<SourceOutcome> {
        let event = match command {
            DriverCommand::Cancel => SourceEvent::Cancel,
            DriverCommand::PeerDead => SourceEvent::TargetDead,
        };
        let outcome = self.handle_event(event).await?;
        self.wants_decision |= outcome.effects.contains(&SourceEffect::RequestDecision);
        Ok(outcome)
    }

    /// Applies an event to the state machine and waits until the result is durable and in effect.
    async fn handle_event(&mut self, event: SourceEvent) -> anyhow::Result<SourceOutcome> {
        let outcome = self.persist_event(event).await?;
        Ok(self.apply_outcome(event, outcome).await)
    }

    async fn persist_event(&self, event: SourceEvent) -> Result<SourceOutcome, ChangeError> {
        let highest_version = self.context.clock.last_version();
        let data = SourceEventData { highest_version, moved: self.progress.lock().moved };
        let message = |reply| Message::Source { id: self.id, event, data, reply };
        self.context.ownership.request(message).await
    }

    /// Updates the driver to match the state machine's outcome.
    async fn apply_outcome(&mut self, event: SourceEvent, outcome: SourceOutcome) -> SourceOutcome {
        let before = self.state;
        self.state = outcome.state;
        if before != self.state {
            tracing::info!(id = %self.id, ?event, state = ?self.state, "handoff source state");
            self.on_state_change(before);
        }
        if outcome.effects.contains(&SourceEffect::CloseCapture)
            && let Some(capture) = self.capture.take()
        {
            capture.close(&self.context, self.id).await;
        }
        outcome
    }

    fn on_state_change(&mut self, before: SourceState) {
        let metrics = &self.context.metrics;
        match self.state {
            SourceState::Frozen => self.frozen_at = Some(Instant::now()),
            SourceState::Given => {
                metrics.given.inc();
            }
            SourceState::Dropped | SourceState::DroppedSettled if before.is_open() => {
                metrics.dropped.inc();
            }
            _ => {}
        }
        if before == SourceState::Frozen {
            self.end_pause();
        }
    }

    /// Records how long the ranges were frozen. The pause ends as soon as YES arrives, because the
    /// target already serves the ranges by then.
    fn end_pause(&mut self) {
        if let Some(frozen_at) = self.frozen_at.take() {
            self.context.metrics.record_pause(frozen_at.elapsed());
        }
    }

    fn address(&self) -> Option<String> {
        self.context.peers.borrow().addresses.get(&self.terms.peer.name).cloned()
    }

    async fn connect(&self) -> anyhow::Result<Link> {
        let peer = &self.terms.peer.name;
        let address =
            self.address().with_context(|| format!("the address of {peer} is unknown"))?;
        let Context { access, peers, .. } = &*self.context;
        let reached = connect_unless_moved(&access.tls, peers.clone(), peer, &address).await;
        reached.map_err(|cause| anyhow!("{peer} at {address} is not reachable: {cause}"))
    }

    fn hello(&self) -> ToTarget {
        let status = match self.state {
            SourceState::Copying => SourceStatus::Copying,
            SourceState::Frozen => SourceStatus::Frozen,
            SourceState::Given | SourceState::GivenSettled => SourceStatus::Given,
            SourceState::Dropped | SourceState::DroppedSettled => SourceStatus::Dropped,
        };
        ToTarget::Hello(Box::new(Hello {
            id: self.id,
            cluster: self.context.identity.cluster,
            source: self.context.identity.shard.clone(),
            target: self.terms.peer.clone(),
            ranges: self.terms.ranges.clone(),
            epoch: self.terms.epoch,
            status,
        }))
    }
}

/// Describes an error for the status, which is also visible to users who may not read keys.
fn status_text(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(StoreError::DamagedKey { cause, .. }) => {
            format!("{cause}; the log of the source shard names the key and the remedy")
        }
        _ => error.to_string(),
    }
}

/// Connects to the peer, giving up if its address changes. Connecting to a dead machine hangs until
/// the timeout, and frozen ranges must not wait for that once the peer has a new leader.
async fn connect_unless_moved(
    tls: &Tls,
    mut peers: watch::Receiver<Peers>,
    peer: &str,
    address: &str,
) -> anyhow::Result<Link> {
    let has_moved = |peers: &Peers| peers.addresses.get(peer).is_some_and(|now| now != address);
    tokio::select! {
        biased;
        true = async { peers.wait_for(has_moved).await.is_ok() } => {
            bail!("the address has changed")
        }
        connected = timeout(CONNECT_TIMEOUT, tls.connect(address)) => {
            Ok(Link::from_stream(connected.map_err(|_| anyhow!("connection timed out"))??))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Poll, Waker};

    use super::*;

    #[test]
    fn the_status_does_not_name_a_damaged_key() {
        let error = store::RecordKey::new(b"private").name_in(StoreError::Corrupt("bad".into()));
        let text = status_text(&error.into());
        assert!(text.contains("damaged: bad") && !text.contains("private"), "{text}");
    }

    #[tokio::test]
    async fn connect_aborts_when_the_target_address_changes() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (peers, known) = watch::channel(Peers::default());
        let tls = Tls::default();
        let mut reaching = std::pin::pin!(connect_unless_moved(&tls, known, "b", &address));
        let mut poll =
            || reaching.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        peers.send_modify(|peers| drop(peers.addresses.insert("b".into(), "elsewhere".into())));
        let Poll::Ready(Err(error)) = poll() else { panic!("still connecting") };
        assert_eq!(error.to_string(), "the address has changed");
    }
}
