//! Shell. The sole owner of a node's decisions. It takes what has come, decides all of it, makes
//! the decisions durable once, puts them in force at the data thread, and only then answers.

mod changes;
mod trimming;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use handoff::{Decisions, HandoffId, Refusal, SourceState, TargetEvent, TargetState, invariants};
use parking_lot::Mutex;
use ring::RingDocument;
use shard_api::{NodeState, Peers};
use store::{BatchNo, HybridClock, Store};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::messages::{ChangeError, Message, Outcome, Reply};
use super::{DriverCommand, Drivers, Mailbox, Ownership, Progress, RingReader, recorded, views};
use crate::executor::{Admission, ControlRequest, ControlSender, Segments};
use changes::Preparation;
use trimming::Trims;

/// Messages decided with one durable write.
const MAX_BATCH: usize = 64;

/// What an actor works with, beside its decisions.
pub(crate) struct Environment {
    pub(crate) ownership: Ownership,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) control: ControlSender,
    pub(crate) drivers: Arc<dyn Drivers>,
    pub(crate) peers: watch::Sender<Peers>,
    pub(crate) ring: Arc<RingReader>,
    /// Told when the ring document is to be read again.
    pub(crate) read_ring: Arc<Notify>,
    /// For how long records are left that are to be deleted.
    pub(crate) trim_delay: Duration,
}

struct Actor {
    env: Environment,
    decisions: Decisions,
    admission: Admission,
    /// What others see of it.
    seen: watch::Sender<Admission>,
    /// Set when a peer or a disk went back behind its promise; the node serves nothing then.
    contradiction: Option<String>,
    published: Segments,
    progress: BTreeMap<HandoffId, Arc<Mutex<Progress>>>,
    preparations: Vec<Preparation>,
    /// Handoffs whose writes are captured.
    captures: BTreeSet<HandoffId>,
    trims: Trims,
    after: Vec<Action>,
}

/// What is done once the decisions are durable and in force. Writes made before that are in a batch
/// up to the given one.
type Action = Box<dyn FnOnce(&mut Actor, BatchNo) + Send>;

/// Starts the actor, and the drivers of handoffs that are not finished.
pub(crate) async fn start(
    env: Environment,
    decisions: Decisions,
    mailbox: Mailbox,
) -> tokio::task::JoinHandle<()> {
    let Mailbox { messages, admission: seen } = mailbox;
    let admission = seen.borrow().clone();
    let mut actor = Actor {
        env,
        decisions,
        admission,
        seen,
        contradiction: None,
        published: Segments::waiting(""),
        progress: BTreeMap::new(),
        preparations: Vec::new(),
        captures: BTreeSet::new(),
        trims: Trims::default(),
        after: Vec::new(),
    };
    actor.resume().await;
    tokio::spawn(actor.run(messages))
}

impl Actor {
    /// After a restart: the clock above what came with ranges, captures before anything is served,
    /// and every handoff that is not finished goes on.
    async fn resume(&mut self) {
        self.raise_clock(self.decisions.version_floor());
        let handoffs = self.decisions.handoffs().iter();
        let open = handoffs.filter(|(_, handoff)| !handoff.side.is_finished());
        let open: Vec<HandoffId> = open.map(|(id, _)| *id).collect();
        for id in open {
            self.start_driver(id);
        }
        self.tell_dead();
        // An elected copy has all that its server ever recorded, and the source of the ring
        // document may be away (docs/adr/0019-hosts-on-kubernetes.md).
        let is_elected = self.env.store.lease().is_some();
        if is_elected && self.decisions.ring().is_some_and(|it| self.decisions.admit(it).is_ok()) {
            self.admission = Admission::Admitted;
        }
        self.publish().await;
    }

    async fn run(mut self, mut messages: mpsc::Receiver<Message>) {
        loop {
            let trim_at = self.trims.wake_at();
            let first = tokio::select! {
                first = messages.recv() => first,
                () = sleep_until(trim_at.unwrap_or_else(Instant::now)), if trim_at.is_some() => {
                    self.trim();
                    continue;
                }
            };
            let Some(first) = first else { return };
            let mut stops = matches!(first, Message::Stop(_));
            self.handle(first).await;
            for _ in 1..MAX_BATCH {
                let Ok(next) = messages.try_recv() else { break };
                stops |= matches!(next, Message::Stop(_));
                self.handle(next).await;
            }
            self.settle().await;
            if stops {
                return;
            }
        }
    }

    async fn handle(&mut self, message: Message) {
        match message {
            // What was decided just before may not be durable yet.
            Message::State(reply) => self.then(move |actor, _| {
                let _ = reply.send(Ok(actor.state()));
            }),
            Message::Ring(reply) => self.then(move |actor, _| {
                let _ = reply.send(Ok(actor.decisions.ring().cloned()));
            }),
            Message::Change(request, reply) => self.change(request, reply).await,
            Message::Prepared { ranges, emptied } => self.prepared(&ranges, emptied),
            Message::Source { id, event, facts, reply } => {
                let outcome = self.decisions.source_event(id, event, &facts);
                self.answer_event(id, reply, outcome);
            }
            Message::Target { id, is_driver: false, reply, .. } if self.is_receiving(id) => {
                let why = "the handoff is being accepted".to_owned();
                self.answer(reply, Err(ChangeError::Failed(why)));
            }
            Message::Target { id, terms, event, facts, reply, .. } => {
                if event == TargetEvent::Reached {
                    self.raise_clock(facts.version_clock);
                }
                let outcome = self.decisions.target_event(id, &terms, event, &facts);
                self.answer_event(id, reply, outcome);
            }
            Message::RingRead(read) => self.ring_read(read),
            Message::CaptureClosed(id) => {
                self.captures.remove(&id);
            }
            Message::Trimmed { id, kind, done } => {
                self.trims.end();
                if let Some(done) = done {
                    self.decisions.trimmed(id, kind, &done);
                }
            }
            Message::Stop(reply) => self.answer(reply, Ok(())),
        }
    }

    /// Makes durable what was decided, puts it in force, then answers and acts.
    async fn settle(&mut self) {
        if self.decisions.take_changed() {
            self.persist().await;
        }
        let batch = self.publish().await;
        if let Some(lease) = self.env.store.lease()
            && let Err(arrived) = lease.check(&Cell::default())
        {
            // Else another copy may have decided otherwise by now.
            lease.wait(arrived).await;
        }
        for action in std::mem::take(&mut self.after) {
            action(self, batch);
        }
        let handoffs = self.decisions.handoffs();
        self.progress.retain(|id, _| handoffs.contains_key(id));
        self.trim();
    }

    fn then(&mut self, action: impl FnOnce(&mut Self, BatchNo) + Send + 'static) {
        self.after.push(Box::new(action));
    }

    fn answer<T: Send + 'static>(&mut self, reply: Reply<T>, result: Result<T, ChangeError>) {
        self.then(|_, _| {
            let _ = reply.send(result);
        });
    }

    fn answer_event<S: Send + 'static, E: Sync>(
        &mut self,
        id: HandoffId,
        reply: Reply<Outcome<S, E>>,
        outcome: Result<(S, &'static [E]), Refusal>,
    ) {
        let outcome = outcome.map_err(|refusal| self.check(id, refusal));
        self.then(move |_, batch| {
            let outcome = outcome.map(|(state, effects)| Outcome { state, effects, batch });
            let _ = reply.send(outcome);
        });
    }

    /// A contradiction is not answered and forgotten: somebody may own what this node serves.
    fn check(&mut self, id: HandoffId, refusal: Refusal) -> ChangeError {
        if let Refusal::Contradiction { contradiction, .. } = &refusal {
            tracing::error!(%id, contradiction, "a handoff contradicts its record");
            self.contradiction.get_or_insert_with(|| {
                format!("handoff {id} contradicts its record: {contradiction}")
            });
        }
        refusal.into()
    }

    /// A failure ends the process: only a restart finds out what is on disk.
    async fn persist(&mut self) {
        if let Err(violation) = invariants::one_handoff(&self.decisions) {
            tracing::error!(%violation, "a bug: the process ends before this is recorded");
            std::process::exit(i32::from(shell::exit::FAILURE));
        }
        let (store, decisions) = (self.env.store.clone(), self.decisions.clone());
        let written = shell::blocking::run(move || recorded::write(&store, &decisions)).await;
        let error = match written {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::error!(error, "the process ends, because a decision could not be made durable");
        std::process::exit(i32::from(shell::exit::STORAGE));
    }

    /// Puts the decisions in force. Returns the newest batch that may hold a write made before.
    async fn publish(&mut self) -> BatchNo {
        if let Some(contradiction) = &self.contradiction {
            self.admission = Admission::Waiting(contradiction.clone());
        }
        let segments = views::segments(&self.decisions, &self.admission);
        self.seen.send_if_modified(|seen| {
            let is_new = *seen != self.admission;
            seen.clone_from(&self.admission);
            is_new
        });
        if segments == self.published {
            return 0;
        }
        let (applied, is_applied) = oneshot::channel();
        self.published = segments.clone();
        let _ = self.env.control.send(ControlRequest::Publish { segments, applied });
        is_applied.await.unwrap_or(0)
    }

    fn raise_clock(&self, version: u64) {
        if let Err(error) = self.env.clock.observe(version) {
            tracing::error!(%error, "a handoff came with an impossible clock");
        }
    }

    fn ring_read(&mut self, read: Result<RingDocument, String>) {
        let verdict = match read {
            Ok(committed) => {
                self.decisions.observe_committed(&committed);
                self.decisions.admit(&committed)
            }
            Err(reason) => Err(handoff::NotAdmitted::Unread { reason }),
        };
        let is_admitted = self.admission == Admission::Admitted;
        match verdict {
            Ok(()) if is_admitted => {}
            Ok(()) => {
                tracing::info!("admitted: this server serves what it owns");
                self.admission = Admission::Admitted;
            }
            // Once admitted, only what says that this volume must not serve ends it.
            Err(handoff::NotAdmitted::Unread { .. } | handoff::NotAdmitted::Bootstrapping)
                if is_admitted => {}
            Err(error) => {
                let why = error.to_string();
                if self.admission != Admission::Waiting(why.clone()) {
                    tracing::info!(why, "not admitted");
                    self.admission = Admission::Waiting(why);
                }
            }
        }
    }

    fn state(&self) -> NodeState {
        let peers = self.env.peers.borrow();
        NodeState {
            disk_free_bytes: self.env.store.free_bytes().unwrap_or(0),
            read_error: self.env.store.read_failures().last(),
            ..views::state(&self.decisions, &self.admission, &self.progress, &peers)
        }
    }

    /// Whether a handoff comes to this node and is not decided, or is just being accepted.
    fn is_receiving(&self, id: HandoffId) -> bool {
        let handoff = self.decisions.handoffs().get(&id);
        handoff.and_then(handoff::Handoff::target).is_some_and(TargetState::is_open)
            || self.preparations.iter().any(|preparation| preparation.is_receive(id))
    }

    fn start_driver(&mut self, id: HandoffId) {
        let Some(handoff) = self.decisions.handoffs().get(&id) else { return };
        if handoff.source() == Some(SourceState::Copying) {
            self.captures.insert(id);
        }
        let progress = Arc::clone(self.progress.entry(id).or_default());
        Arc::clone(&self.env.drivers).start(id, handoff, progress);
    }

    fn tell_dead(&self) {
        for id in self.decisions.with_dead_peer() {
            self.env.drivers.tell(id, DriverCommand::PeerDead);
        }
    }
}
