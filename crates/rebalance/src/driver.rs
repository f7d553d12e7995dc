//! Shell. The coordinator's main loop. Each round polls the shards, plans, and executes the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use handoff::HandoffId;
use ring::{RangeMap, Ring, RingDocument};
use shard_api::{Change, Membership, Peers, ServerAddresses};
use shell::clock::Clock;
use shell::rng::{OsRng, Rng};
use tokio::sync::watch;

use crate::action::{Action, Plan};
use crate::change::{first_document, has_a_past, latest_committable};
use crate::observe::observe;
use crate::plan::{PlanInput, plan};
use crate::progress::Progress;
use crate::report::Seen;
use crate::request::Asker;
use crate::shared::{Directory, Facts, Shared, replace_if_other};
use crate::status::{ClusterState, Status};
use crate::store::{RingStore, RingStoreError};
use crate::term::term_above;
use crate::wish::Wish;

/// When the next round starts.
enum Next {
    AtOnce,
    After(Duration),
    Never,
}

pub(crate) struct Driver<S> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) store: S,
    directory: Directory,
    pub(crate) document: Option<RingDocument>,
    pub(crate) assignment: RangeMap<String>,
    /// 0 until the coordinator has acquired a term.
    pub(crate) term: u64,
    pub(crate) wish: Wish,
    pub(crate) facts: Arc<Facts>,
    progress: Progress,
    last_actions: Vec<Action>,
    /// Errors from the previous round's actions.
    problems: Vec<String>,
    /// The last failed free-space check: the proposed members, the time, and the messages.
    pub(crate) refused: Option<(Vec<String>, Duration, Vec<String>)>,
    /// Set when the stored ring document differs from the cached one. Either another coordinator
    /// replaced it, or one of our own writes succeeded but its response was lost.
    pub(crate) is_outrun: bool,
}

impl<S: RingStore> Driver<S> {
    pub(crate) fn new(
        shared: Arc<Shared>,
        store: S,
        document: Option<RingDocument>,
        directory: Directory,
    ) -> Self {
        Self {
            shared,
            store,
            directory,
            assignment: assignment_of(document.as_ref()),
            document,
            term: 0,
            wish: Wish::default(),
            facts: Arc::default(),
            progress: Progress::default(),
            last_actions: Vec::new(),
            problems: Vec::new(),
            refused: None,
            is_outrun: false,
        }
    }

    /// Runs until the last coordinator handle is dropped.
    pub(crate) async fn run(mut self, mut alive: watch::Receiver<()>) {
        let mut wishes = self.shared.wish.subscribe();
        loop {
            wishes.mark_unchanged();
            let relaying = relay_addresses(self.directory.clone(), Arc::clone(&self.shared));
            let next = tokio::select! {
                never = relaying => match never {},
                // Cancelling a round is safe, because it is equivalent to a crash.
                gone = alive.changed() => if gone.is_err() { return } else { continue },
                next = self.round() => next,
            };
            let next = if self.is_outrun { self.give_up() } else { next };
            let wait = match next {
                Next::AtOnce => Duration::ZERO,
                Next::After(wait) => wait,
                Next::Never => {
                    while alive.changed().await.is_ok() {}
                    return;
                }
            };
            tokio::select! {
                gone = alive.changed() => if gone.is_err() { return },
                _ = wishes.changed() => {}
                changed = self.directory.changed() => if changed.is_err() {
                    tokio::time::sleep(wait).await;
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    async fn round(&mut self) -> Next {
        self.look().await;
        let (poll_moving, poll_idle) =
            (self.shared.config.poll_moving, self.shared.config.poll_idle);
        if let Err(reasons) = self.prepare().await {
            self.report(None, reasons);
            return Next::After(poll_moving);
        }
        let plan = self.plan();
        if plan.state == ClusterState::Superseded {
            return match self.superseded(plan.seen_term).await {
                Ok(true) => Next::AtOnce,
                Ok(false) => {
                    tracing::warn!(term = plan.seen_term, "another coordinator has taken over");
                    let term = plan.seen_term;
                    let why = format!("another coordinator has taken over with term {term}");
                    self.report(Some(&plan), vec![why]);
                    Next::Never
                }
                Err(problem) => {
                    self.report(Some(&plan), vec![problem]);
                    Next::After(poll_idle)
                }
            };
        }
        let committed = match plan.after_tags.clone() {
            Some(next) => {
                self.report(Some(&plan), Vec::new());
                self.migrate_tags(next).await.map(|()| true)
            }
            None => self.commit_next(&plan).await,
        };
        let waiting = match committed {
            Ok(true) => return Next::AtOnce,
            Ok(false) => Vec::new(),
            Err(waiting) => waiting,
        };
        let is_idle = plan.state == ClusterState::Converged && waiting.is_empty();
        self.report(Some(&plan), waiting);
        if self.carry_out(plan.actions).await {
            return Next::AtOnce;
        }
        Next::After(if is_idle { poll_idle } else { poll_moving })
    }

    /// Refreshes the desired and observed state for this round.
    pub(crate) async fn look(&mut self) {
        let mut directory = self.directory.clone();
        directory.mark_unchanged();
        loop {
            tokio::select! {
                () = self.look_once() => return,
                // Start over if an address changes, because the old one may never respond.
                Ok(()) = directory.changed() => {}
            }
        }
    }

    async fn look_once(&mut self) {
        let addresses = self.directory.borrow_and_update().clone();
        self.shared.wish.send_if_modified(|wish| {
            let before = wish.departing.len();
            wish.departing.retain(|name| addresses.contains_key(name));
            wish.departing.len() != before
        });
        self.wish = self.shared.wish.borrow().clone();
        if let Some(document) = &self.document {
            publish(&self.shared, document, &addresses);
        }
        let listed = self.document.iter().flat_map(RingDocument::listed);
        let listed = listed.map(|member| member.name.clone());
        let names: BTreeSet<String> = listed.chain(addresses.keys().cloned()).collect();
        let (client, cluster) = (&self.shared.client, self.shared.config.cluster);
        let observed = observe(client, cluster, names, &addresses).await;
        self.facts = Arc::new(Facts { document: self.document.clone(), addresses, observed });
        self.shared.facts.send_replace(Arc::clone(&self.facts));
    }

    /// Acquires a term, creating or rebuilding the ring document if necessary. Runs only once.
    async fn prepare(&mut self) -> Result<(), Vec<String>> {
        if self.term > 0 {
            return Ok(());
        }
        let states = &self.facts.observed.states;
        let mut next = match &self.document {
            Some(document) => document.clone(),
            None if states.values().any(has_a_past) => self.rebuild().await?,
            None => {
                let members = self.shared.wish.borrow().members.clone();
                first_document(&self.shared.config, &members, &self.facts.observed)?
            }
        };
        let seen = states.values().map(|state| state.term).max().unwrap_or(0);
        let term = term_above(next.term.max(seen)).map_err(|problem| vec![problem])?;
        next.term = term;
        let members: Vec<String> = next.members.iter().map(|one| one.name.clone()).collect();
        let is_first = self.document.is_none();
        self.swap(next).await.map_err(|error| vec![error.to_string()])?;
        self.term = term;
        if is_first {
            self.shared.wish.send_modify(|wish| {
                // Keep the shards that were requested in the meantime.
                let initial = &self.shared.config.initial_members;
                wish.members.retain(|name| !initial.contains(name) && !members.contains(name));
                wish.members.splice(0..0, members);
            });
            self.wish = self.shared.wish.borrow().clone();
            self.shared.publish_wanted();
        }
        tracing::info!(
            term,
            epoch = self.document.as_ref().map(|one| one.epoch),
            "acquired a term"
        );
        Ok(())
    }

    /// Recovers a missing ring document from the documents that the shards have recorded.
    async fn rebuild(&self) -> Result<RingDocument, Vec<String>> {
        let mut recorded = Vec::new();
        for (name, at) in &self.facts.addresses {
            let state = self.facts.observed.states.get(name).ok_or_else(|| {
                vec![format!("cannot rebuild the missing ring document: {name} is unreachable")]
            })?;
            if state.ring_epoch > 0 {
                let document = self.shared.client.ring(&at.http).await;
                recorded.push(document.map_err(|error| {
                    vec![format!("cannot read the ring document from {name}: {error}")]
                })?);
            }
        }
        tracing::warn!("the ring document is missing; rebuilding it from the shards' records");
        latest_committable(recorded, &self.facts.observed)
            .ok_or_else(|| vec!["the ring document is missing and no shard recorded it".to_owned()])
    }

    fn plan(&self) -> Plan {
        let Some(document) = &self.document else { return Plan::default() };
        let addresses = self.facts.addresses.iter();
        let peers = Peers {
            addresses: addresses.map(|(name, at)| (name.clone(), at.peer.clone())).collect(),
            max_bytes_per_second: self.shared.config.max_bytes_per_second,
        };
        let input = PlanInput {
            document,
            assignment: &self.assignment,
            term: self.term,
            observed: &self.facts.observed,
            wish: &self.wish,
            peers: &peers,
            parallel_handoffs: self.shared.config.parallel_handoffs,
        };
        plan(&input, &mut || HandoffId(OsRng.next_u128()))
    }

    /// Handles a shard that has seen a higher term, and returns whether to continue. If the stored
    /// document still has our term, the higher one was never committed, so we acquire a term above
    /// it. Otherwise another coordinator has taken over.
    async fn superseded(&mut self, seen: u64) -> Result<bool, String> {
        let document = self.store.load().await.map_err(|error| error.to_string())?;
        let Some(document) = document.filter(|document| document.term == self.term) else {
            return Ok(false);
        };
        let term = term_above(seen)?;
        let swapped = self.swap(RingDocument { term, ..document }).await;
        swapped.map_err(|error| error.to_string())?;
        self.term = term;
        Ok(true)
    }

    pub(crate) fn asker(&self) -> Asker<'_> {
        Asker { client: &self.shared.client, term: self.term, addresses: &self.facts.addresses }
    }

    /// Executes the actions. Returns whether to start the next round immediately, which requires
    /// that they succeeded, differ from the previous round's, and started no handoff.
    async fn carry_out(&mut self, actions: Vec<Action>) -> bool {
        let problems = self.asker().act(&actions).await;
        // RETIRE is expected to fail until the shard has deleted the data it handed off.
        let retires = |action: &Action| matches!(action, Action::Ask(_, Change::Retire { .. }));
        for problem in problems.iter().filter(|problem| !self.problems.contains(problem)) {
            match actions.iter().all(retires) {
                true => tracing::debug!("{problem}"),
                false => tracing::warn!("{problem}"),
            }
        }
        let starts = actions.iter().any(|action| matches!(action, Action::Start(_)));
        let is_new = !actions.is_empty() && actions != self.last_actions;
        let is_done = problems.is_empty() && !starts;
        (self.problems, self.last_actions) = (problems, actions);
        is_new && is_done
    }

    /// Stops this coordinator. Its owner should start a new one, which reloads the document.
    fn give_up(&self) -> Next {
        tracing::warn!("the ring document has been replaced by another coordinator");
        self.shared.status.send_modify(|status| {
            let status = Arc::make_mut(status);
            status.state = ClusterState::Superseded;
            status.reasons = vec![RingStoreError::Conflict.to_string()];
        });
        Next::Never
    }

    /// Publishes the status at the end of a round.
    fn report(&mut self, plan: Option<&Plan>, waiting: Vec<String>) {
        let now_ms = u64::try_from(self.shared.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        if let (Some(plan), Some(document)) = (plan, &self.document) {
            let states = &self.facts.observed.states;
            self.progress.observe(now_ms, document, states, plan);
        }
        let (facts, counts) = (&*self.facts, self.shared.counts.borrow());
        let document = self.document.as_ref();
        let seen = Seen { document, wish: &self.wish, facts, counts: &counts.by_server };
        let state = match plan.map(|plan| plan.state) {
            // A pending change means that the cluster has not converged.
            Some(ClusterState::Converged) if !waiting.is_empty() => ClusterState::Blocked,
            state => state.unwrap_or_default(),
        };
        let mut reasons = waiting;
        reasons.extend(plan.iter().flat_map(|plan| plan.reasons.clone()));
        reasons.extend(self.problems.iter().cloned());
        reasons.dedup();
        let status = Status {
            epoch: self.document.as_ref().map_or(0, |document| document.epoch),
            state,
            reasons,
            servers: seen.servers(),
            rebalance: self.progress.current(now_ms),
            last_rebalance: self.progress.last().cloned(),
            lost: plan.map(|plan| plan.lost.clone()).unwrap_or_default(),
            hash_tags: document.map_or(0.0, |document| document.hash_tags().share()),
            wished: self.wish.members.clone(),
        };
        replace_if_other(&self.shared.removable, seen.removable());
        self.shared.publish_status(status, &self.wish);
    }
}

pub(crate) fn assignment_of(document: Option<&RingDocument>) -> RangeMap<String> {
    let ring = document.and_then(|document| Ring::from_document(document).ok());
    ring.map(|ring| ring.assignment()).unwrap_or_default()
}

/// Forwards address changes to routers immediately, even if a round is stuck on an old address.
async fn relay_addresses(mut directory: Directory, shared: Arc<Shared>) -> Infallible {
    while directory.changed().await.is_ok() {
        let known = shared.membership.borrow().clone();
        if let Some(known) = known {
            publish(&shared, &known.document, &directory.borrow_and_update());
        }
    }
    std::future::pending().await
}

fn publish(shared: &Shared, document: &RingDocument, servers: &BTreeMap<String, ServerAddresses>) {
    shared.membership.send_if_modified(|membership| {
        let before = membership.as_ref();
        let generation = 1 + before.map_or(0, |one| one.generation);
        let is_same =
            before.is_some_and(|one| one.document == *document && one.servers == *servers);
        if !is_same {
            let (document, servers) = (document.clone(), servers.clone());
            *membership = Some(Arc::new(Membership { generation, document, servers }));
        }
        !is_same
    });
}
