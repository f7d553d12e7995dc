//! Shell. The driver of one handoff at its source: connects to the target for as long as it takes,
//! streams, freezes, and tells the outcome. What it may do next is decided by the pure machine in
//! the node's record; this file only carries it out.

mod capture;
mod session;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use handoff::{HandoffId, Moved, SourceEffect, SourceEvent, SourceFacts, SourceState, Terms};
use net::connect;
use net::link::Link;
use parking_lot::Mutex;
use shard_api::{Count, Peers, SAMPLED_RECORDS};
use store::BatchNo;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Context;
use super::wire::{Hello, Standing, ToTarget};
use crate::ownership::{ChangeError, DriverCommand, Message, Progress, SourceOutcome};
use crate::store_work;
use capture::Capture;

/// Waiting times between attempts to connect; they double.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// While ranges are frozen writers wait, so attempts stay close together.
const MAX_FROZEN_BACKOFF: Duration = Duration::from_millis(50);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Driver {
    context: Arc<Context>,
    id: HandoffId,
    state: SourceState,
    terms: Terms,
    progress: Arc<Mutex<Progress>>,
    commands: mpsc::UnboundedReceiver<DriverCommand>,
    capture: Option<Capture>,
    /// Since when commands on the ranges are held.
    frozen_at: Option<Instant>,
    /// The newest batch with a write made before the freeze.
    frozen_batch: BatchNo,
    /// The target is asked to decide as soon as it can be.
    wants_decision: bool,
    /// How often END was sent.
    attempt: u32,
    /// How long to wait after the next trouble.
    backoff: Duration,
}

impl Driver {
    pub(crate) fn new(
        context: Arc<Context>,
        id: HandoffId,
        state: SourceState,
        terms: Terms,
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
            attempt: 0,
            backoff: MIN_BACKOFF,
        }
    }

    /// Until both sides know the outcome, or the node stops.
    pub(crate) async fn run(mut self) {
        let (id, peer) = (self.id, self.terms.peer.name.clone());
        tracing::info!(%id, peer, state = ?self.state, "handoff: giving");
        if self.state.is_open() {
            self.estimate();
        }
        while !self.is_over() {
            let Err(trouble) = self.session().await else { continue };
            let text = trouble.to_string();
            if self.progress.lock().fail(text.clone(), Instant::now()) {
                tracing::warn!(%id, peer, trouble = text, "handoff: trying again");
            }
            let longest = match self.state {
                SourceState::Frozen => MAX_FROZEN_BACKOFF,
                _ => MAX_BACKOFF,
            };
            let backoff = self.backoff.min(longest);
            self.backoff = backoff * 2;
            self.wait(backoff).await;
        }
        self.progress.lock().error = None;
        tracing::info!(%id, peer, state = ?self.state, "handoff: giving is over for now");
    }

    /// A stopping node enters no freeze, but one that is frozen still waits for the decision.
    fn is_over(&self) -> bool {
        let stops = self.context.drain.is_draining() && self.state != SourceState::Frozen;
        self.state.is_finished() || stops
    }

    /// Before the next attempt. Commands are obeyed meanwhile, and what is captured is let go, as
    /// the next stream finds it by its version.
    async fn wait(&mut self, backoff: Duration) {
        let mut peers = self.context.peers.clone();
        peers.mark_unchanged();
        let drain = self.context.drain.clone();
        let mut rest = std::pin::pin!(sleep(backoff));
        while !self.is_over() {
            // Writers that wait for the queue are not to wait for the target.
            let queue = self.capture.as_mut().map(|capture| {
                capture.discard();
                capture.queue()
            });
            tokio::select! {
                biased;
                Some(command) = self.commands.recv() => {
                    if let Err(trouble) = self.obey(command).await {
                        tracing::warn!(id = %self.id, %trouble, "handoff: a command failed");
                    }
                }
                () = capture::pushed(queue.as_deref()) => {}
                Ok(()) = peers.changed() => return,
                () = drain.signaled(), if self.state != SourceState::Frozen => return,
                () = &mut rest => return,
            }
        }
    }

    /// What the machine makes of a command.
    async fn obey(&mut self, command: DriverCommand) -> anyhow::Result<SourceOutcome> {
        let event = match command {
            DriverCommand::Cancel => SourceEvent::Cancel,
            DriverCommand::PeerDead => SourceEvent::TargetDead,
        };
        let outcome = self.event(event).await?;
        self.wants_decision |= outcome.effects.contains(&SourceEffect::AskDecide);
        Ok(outcome)
    }

    /// One event of the machine; what it decides is durable and in force after.
    async fn event(&mut self, event: SourceEvent) -> anyhow::Result<SourceOutcome> {
        let outcome = self.record(event).await?;
        Ok(self.follow(event, outcome).await)
    }

    async fn record(&self, event: SourceEvent) -> Result<SourceOutcome, ChangeError> {
        let highest_version = self.context.clock.last_version();
        let facts = SourceFacts { highest_version, moved: self.progress.lock().moved };
        let ask = |reply| Message::Source { id: self.id, event, facts, reply };
        self.context.ownership.ask(ask).await
    }

    /// Does here what the machine has made of an event.
    async fn follow(&mut self, event: SourceEvent, outcome: SourceOutcome) -> SourceOutcome {
        let before = self.state;
        self.state = outcome.state;
        if before != self.state {
            tracing::info!(id = %self.id, ?event, state = ?self.state, "handoff: giving");
            self.note_change(before);
        }
        if outcome.effects.contains(&SourceEffect::CloseCapture)
            && let Some(capture) = self.capture.take()
        {
            capture.close(&self.context, self.id).await;
        }
        outcome
    }

    fn note_change(&mut self, before: SourceState) {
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

    /// The ranges are served again, here or by the target: it serves them before it says YES.
    fn end_pause(&mut self) {
        if let Some(frozen_at) = self.frozen_at.take() {
            self.context.metrics.record_pause(frozen_at.elapsed());
        }
    }

    /// Where the target is now.
    fn address(&self) -> Option<String> {
        self.context.peers.borrow().addresses.get(&self.terms.peer.name).cloned()
    }

    async fn connect(&self) -> anyhow::Result<Link> {
        let peer = &self.terms.peer.name;
        let address = self.address().with_context(|| format!("no address of {peer} is known"))?;
        let reached = reach(self.context.peers.clone(), peer, &address).await;
        reached.map_err(|cause| anyhow!("{peer} at {address} is not reachable: {cause}"))
    }

    fn greeting(&self) -> ToTarget {
        let standing = match self.state {
            SourceState::Copying => Standing::Copying,
            SourceState::Frozen => Standing::Frozen,
            SourceState::Given | SourceState::GivenSettled => Standing::Given,
            SourceState::Dropped | SourceState::DroppedSettled => Standing::Dropped,
        };
        ToTarget::Hello(Box::new(Hello {
            id: self.id,
            cluster: self.context.identity.cluster,
            source: self.context.identity.server.clone(),
            target: self.terms.peer.clone(),
            ranges: self.terms.ranges.clone(),
            epoch: self.terms.epoch,
            standing,
        }))
    }

    /// Estimates what is to move, beside everything else.
    fn estimate(&self) {
        let (store, ranges) = (self.context.store.clone(), self.terms.ranges.clone());
        let now_ms = self.context.clock.expiry_now();
        let progress = Arc::clone(&self.progress);
        let estimate = store_work::run(move || {
            let counted = store.count_some(&ranges, now_ms, SAMPLED_RECORDS, |_, _| {})?;
            Ok(counted.extrapolated(&ranges))
        });
        tokio::spawn(async move {
            match estimate.await {
                Ok(Count { keys, bytes, .. }) => progress.lock().total = Moved { keys, bytes },
                Err(error) => tracing::warn!(%error, "cannot estimate what is to move"),
            }
        });
    }
}

/// Connects while the peer is at this address. A dead machine refuses nothing, and the writers of
/// a frozen range are not to wait for it once another copy leads.
async fn reach(
    mut peers: watch::Receiver<Peers>,
    peer: &str,
    address: &str,
) -> anyhow::Result<Link> {
    let has_moved = |peers: &Peers| peers.addresses.get(peer).is_some_and(|now| now != address);
    tokio::select! {
        biased;
        true = async { peers.wait_for(has_moved).await.is_ok() } => {
            bail!("it is at another address now")
        }
        connected = timeout(CONNECT_TIMEOUT, connect(address)) => {
            Ok(Link::new(connected.map_err(|_| anyhow!("no answer"))??))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn an_address_that_the_target_has_left_is_not_waited_for() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (peers, known) = watch::channel(Peers::default());
        let mut reaching = std::pin::pin!(reach(known, "b", &address));
        let mut poll =
            || reaching.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        peers.send_modify(|peers| drop(peers.addresses.insert("b".into(), "elsewhere".into())));
        let Poll::Ready(Err(error)) = poll() else { panic!("it still waits") };
        assert_eq!(error.to_string(), "it is at another address now");
    }
}
