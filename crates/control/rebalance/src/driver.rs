//! Shell. The coordinator's main loop. Each round polls the shards, plans, and executes the plan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use handoff::HandoffId;
use ring::{RangeMap, RingDocument};
use shard_api::{Change, Peers, RingMembership, ShardAddresses};
use shell::clock::Clock;
use shell::rng::{OsRng, Rng};
use tokio::sync::watch;

use crate::action::{Action, Plan};
use crate::balance::Schedule;
use crate::change::{first_document, has_ring_history, latest_committable};
use crate::colocation::{Refused, locate};
use crate::desired::DesiredState;
use crate::observe::{Observation, observe};
use crate::plan::{PlanInput, plan};
use crate::progress::Progress;
use crate::report::StatusInput;
use crate::request::Requester;
use crate::shared::{Directory, Shared, send_if_changed};
use crate::space::{Obstacles, volume_statuses};
use crate::status::{BalanceStatus, ClusterState, Status};
use crate::store::{RingStore, RingStoreError};
use crate::term::term_above;
use crate::view::assignment_of;
use crate::wait::{Retries, Wait};

/// When the next round starts.
enum NextRound {
    Immediately,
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
    pub(crate) desired: DesiredState,
    pub(crate) observation: Arc<Observation>,
    pub(crate) progress: Progress,
    last_actions: Vec<Action>,
    /// Errors from the previous round's actions.
    errors: Vec<String>,
    /// The last failed free-space check: the proposed members, the time, and the result.
    pub(crate) failed_space_check: Option<(Vec<String>, Duration, Obstacles)>,
    retries: Retries,
    pub(crate) refused: Refused,
    pub(crate) schedule: Schedule,
    /// Set when the stored ring document differs from the cached one. Either another coordinator
    /// replaced it, or one of our own writes succeeded but its response was lost.
    pub(crate) has_conflict: bool,
}

impl<S: RingStore> Driver<S> {
    pub(crate) fn new(
        shared: Arc<Shared>,
        store: S,
        document: Option<RingDocument>,
        directory: Directory,
    ) -> Self {
        Self {
            schedule: Schedule::starting_at(shared.clock.monotonic()),
            shared,
            store,
            directory,
            assignment: assignment_of(document.as_ref()),
            document,
            term: 0,
            desired: DesiredState::default(),
            observation: Arc::default(),
            progress: Progress::default(),
            last_actions: Vec::new(),
            errors: Vec::new(),
            failed_space_check: None,
            retries: Retries::default(),
            refused: Refused::default(),
            has_conflict: false,
        }
    }

    /// Runs until the last coordinator handle is dropped.
    pub(crate) async fn run(mut self, mut alive: watch::Receiver<()>) {
        let mut desired_changes = self.shared.desired.subscribe();
        loop {
            desired_changes.mark_unchanged();
            let relaying = relay_addresses(self.directory.clone(), Arc::clone(&self.shared));
            let next = tokio::select! {
                never = relaying => match never {},
                // Cancelling a round is safe, because it is equivalent to a crash.
                gone = alive.changed() => if gone.is_err() { return } else { continue },
                next = self.round() => next,
            };
            let next = if self.has_conflict { self.step_down() } else { next };
            let wait = match next {
                NextRound::Immediately => Duration::ZERO,
                NextRound::After(wait) => wait,
                NextRound::Never => {
                    while alive.changed().await.is_ok() {}
                    return;
                }
            };
            tokio::select! {
                gone = alive.changed() => if gone.is_err() { return },
                _ = desired_changes.changed() => {}
                changed = self.directory.changed() => if changed.is_err() {
                    tokio::time::sleep(wait).await;
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    async fn round(&mut self) -> NextRound {
        self.poll().await;
        let (poll_moving, poll_idle) =
            (self.shared.config.poll_moving, self.shared.config.poll_idle);
        if let Err(reasons) = self.acquire_term().await {
            self.report(None, reasons);
            return NextRound::After(poll_moving);
        }
        let plan = self.plan();
        if plan.state == ClusterState::Superseded {
            return match self.handle_higher_term(plan.highest_term).await {
                Ok(true) => NextRound::Immediately,
                Ok(false) => {
                    tracing::warn!(term = plan.highest_term, "another coordinator has taken over");
                    let term = plan.highest_term;
                    let reason = format!("another coordinator has taken over with term {term}");
                    self.report(Some(&plan), vec![reason]);
                    NextRound::Never
                }
                Err(message) => {
                    self.report(Some(&plan), vec![message]);
                    NextRound::After(poll_idle)
                }
            };
        }
        if plan.state == ClusterState::Moving {
            self.schedule = Schedule::starting_at(self.shared.clock.monotonic());
        }
        let committed = match plan.commit_after_migration.clone() {
            Some(next) => {
                self.report(Some(&plan), Vec::new());
                self.migrate_tags(next).await.map(|()| true).map_err(Wait::Retry)
            }
            None => match self.commit_next(&plan).await {
                Ok(false) | Err(_) if self.is_cancel_requested() => {
                    self.cancel_balance().await.map_err(Wait::Retry)
                }
                Ok(false) if plan.state == ClusterState::Converged => {
                    // A probe can take long, so the status must not wait for it.
                    if self.colocation_status().1 {
                        self.report(Some(&plan), Vec::new());
                    }
                    let changed = match self.colocate().await {
                        Ok(false) => self.balance().await,
                        colocated => colocated,
                    };
                    changed.map_err(Wait::Retry)
                }
                committed => committed,
            },
        };
        let has_committed = matches!(committed, Ok(true));
        let wait_reasons = self.retries.record(committed.err(), self.shared.clock.monotonic());
        if has_committed {
            return NextRound::Immediately;
        }
        let is_idle = plan.state == ClusterState::Converged && wait_reasons.is_empty();
        self.report(Some(&plan), wait_reasons);
        if self.execute(plan.actions).await {
            return NextRound::Immediately;
        }
        NextRound::After(if is_idle { poll_idle } else { poll_moving })
    }

    /// Refreshes the desired and observed state for this round.
    pub(crate) async fn poll(&mut self) {
        let mut directory = self.directory.clone();
        directory.mark_unchanged();
        loop {
            tokio::select! {
                () = self.poll_once() => return,
                // Start over if an address changes, because the old one may never respond.
                Ok(()) = directory.changed() => {}
            }
        }
    }

    async fn poll_once(&mut self) {
        let addresses = self.directory.borrow_and_update().clone();
        self.shared.desired.send_if_modified(|desired| {
            let before = desired.being_removed.len();
            desired.being_removed.retain(|name| addresses.contains_key(name));
            desired.being_removed.len() != before
        });
        self.desired = self.shared.desired.borrow().clone();
        if let Some(document) = &self.document {
            publish_membership(&self.shared, document, &addresses);
        }
        let (client, cluster) = (&self.shared.client, self.shared.config.cluster_id);
        self.observation =
            Arc::new(observe(client, cluster, self.document.clone(), addresses).await);
        self.shared.observation.send_replace(Arc::clone(&self.observation));
    }

    /// Acquires a term if the coordinator has none, creating or rebuilding a missing ring document.
    async fn acquire_term(&mut self) -> Result<(), Vec<String>> {
        if self.term > 0 {
            return Ok(());
        }
        let states = &self.observation.observed.states;
        let mut next = match &self.document {
            Some(document) => document.clone(),
            None if states.values().any(has_ring_history) => self.rebuild().await?,
            None => {
                let members = self.shared.desired.borrow().members.clone();
                first_document(&self.shared.config, &members, &self.observation.observed)?
            }
        };
        let seen = states.values().map(|state| state.term).max().unwrap_or(0);
        let term = term_above(next.term.max(seen)).map_err(|message| vec![message])?;
        next.term = term;
        let members: Vec<String> = next.members.iter().map(|one| one.name.clone()).collect();
        let is_first = self.document.is_none();
        self.store_document(next).await.map_err(|error| vec![error.to_string()])?;
        self.term = term;
        if is_first {
            self.shared.desired.send_modify(|desired| {
                // Keep the shards that were requested in the meantime.
                let initial = &self.shared.config.initial_members;
                desired.members.retain(|name| !initial.contains(name) && !members.contains(name));
                desired.members.splice(0..0, members);
            });
            self.desired = self.shared.desired.borrow().clone();
            self.shared.publish_desired_shards();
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
        for (name, shard_addresses) in &self.observation.addresses {
            let state = self.observation.observed.states.get(name).ok_or_else(|| {
                vec![format!("cannot rebuild the missing ring document: {name} is unreachable")]
            })?;
            if state.ring_epoch > 0 {
                let document = self.shared.client.ring(&shard_addresses.http).await;
                recorded.push(document.map_err(|error| {
                    vec![format!("cannot read the ring document from {name}: {error}")]
                })?);
            }
        }
        tracing::warn!("the ring document is missing; rebuilding it from the shards' records");
        latest_committable(recorded, &self.observation.observed)
            .ok_or_else(|| vec!["the ring document is missing and no shard recorded it".to_owned()])
    }

    fn plan(&self) -> Plan {
        let Some(document) = &self.document else { return Plan::default() };
        let addresses = self.observation.addresses.iter();
        let peers = Peers {
            addresses: addresses
                .map(|(name, shard_addresses)| (name.clone(), shard_addresses.peer.clone()))
                .collect(),
            max_bytes_per_second: self.shared.config.max_bytes_per_second,
        };
        let input = PlanInput {
            document,
            assignment: &self.assignment,
            term: self.term,
            observed: &self.observation.observed,
            desired: &self.desired,
            peers: &peers,
            parallel_handoffs: self.shared.config.parallel_handoffs,
        };
        plan(&input, &mut || HandoffId(OsRng.next_u128()))
    }

    /// Handles a shard that has seen a higher term, and returns whether to continue. If the stored
    /// document still has our term, the higher one was never committed, so we acquire a term above
    /// it. Otherwise another coordinator has taken over.
    async fn handle_higher_term(&mut self, seen: u64) -> Result<bool, String> {
        let document = self.store.load().await.map_err(|error| error.to_string())?;
        let Some(document) = document.filter(|document| document.term == self.term) else {
            return Ok(false);
        };
        let term = term_above(seen)?;
        let swapped = self.store_document(RingDocument { term, ..document }).await;
        swapped.map_err(|error| error.to_string())?;
        self.term = term;
        Ok(true)
    }

    pub(crate) fn requester(&self) -> Requester<'_> {
        Requester {
            client: &self.shared.client,
            term: self.term,
            addresses: &self.observation.addresses,
        }
    }

    /// Executes the actions. Returns whether to start the next round immediately, which is the case
    /// if all actions succeeded, none started a handoff, and they differ from the previous round's.
    async fn execute(&mut self, actions: Vec<Action>) -> bool {
        let errors = self.requester().execute_all(&actions).await;
        // RETIRE is expected to fail until the shard has deleted the data it handed off.
        let retires = |action: &Action| matches!(action, Action::Send(_, Change::Retire { .. }));
        for message in errors.iter().filter(|message| !self.errors.contains(message)) {
            match actions.iter().all(retires) {
                true => tracing::debug!("{message}"),
                false => tracing::warn!("{message}"),
            }
        }
        let starts = actions.iter().any(|action| matches!(action, Action::Start(_)));
        let is_new = !actions.is_empty() && actions != self.last_actions;
        let is_done = errors.is_empty() && !starts;
        (self.errors, self.last_actions) = (errors, actions);
        is_new && is_done
    }

    /// Stops this coordinator. Its owner should start a new one, which reloads the document.
    fn step_down(&self) -> NextRound {
        tracing::warn!("the ring document has been replaced by another coordinator");
        self.shared.status.send_modify(|status| {
            let status = Arc::make_mut(status);
            status.state = ClusterState::Superseded;
            status.reasons = vec![RingStoreError::Conflict.to_string()];
        });
        NextRound::Never
    }

    /// Publishes the status at the end of a round.
    fn report(&mut self, plan: Option<&Plan>, wait_reasons: Vec<String>) {
        let now_ms = u64::try_from(self.shared.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        if let (Some(plan), Some(document)) = (plan, &self.document) {
            let states = &self.observation.observed.states;
            self.progress.observe(now_ms, document, states, plan);
        }
        let (observation, counts) = (&*self.observation, self.shared.counter.by_shard.borrow());
        let document = self.document.as_ref();
        let input = StatusInput { document, desired: &self.desired, observation, counts: &counts };
        let (colocation_refusals, is_colocation_pending) = self.colocation_status();
        let is_balance_pending = self.desired.balance_request.is_some();
        let is_pending = is_colocation_pending || is_balance_pending;
        let state = match plan.map(|plan| plan.state) {
            // A pending change means that the cluster has not converged.
            Some(ClusterState::Converged) if self.retries.is_within_grace => ClusterState::Moving,
            Some(ClusterState::Converged) if !wait_reasons.is_empty() => ClusterState::Blocked,
            Some(ClusterState::Converged) if is_pending => ClusterState::Moving,
            state => state.unwrap_or_default(),
        };
        let mut reasons = wait_reasons;
        reasons.extend(plan.iter().flat_map(|plan| plan.reasons.clone()));
        reasons.extend(self.errors.iter().cloned());
        if is_colocation_pending {
            reasons.push("changing which databases are colocated".to_owned());
        }
        if is_balance_pending {
            reasons.push("measuring the size and load of the shards, to balance them".to_owned());
        }
        reasons.dedup();
        let status = Status {
            epoch: self.document.as_ref().map_or(0, |document| document.epoch),
            state,
            reasons,
            shards: input.shards(),
            volumes: volume_statuses(&observation.observed),
            rebalance: self.progress.current(now_ms),
            last_rebalance: self.progress.last().cloned(),
            lost: plan.map(|plan| plan.lost.clone()).unwrap_or_default(),
            hash_tags: document.map_or(0.0, |document| document.hash_tags().share()),
            colocated_databases: document
                .map_or_else(Vec::new, |document| locate(document, &observation.observed)),
            colocation_refusals,
            is_colocation_pending,
            is_balance_pending,
            only_lacks_space: self.failed_space_check.as_ref().is_some_and(
                |(members, _, obstacles)| {
                    obstacles.almost_full.is_none() && members.len() == self.desired.members.len()
                },
            ),
            balance: BalanceStatus {
                completed_request: self.desired.completed_balance.clone(),
                is_advised: self.schedule.is_balance_advised,
                oversized_slots: self.shared.counter.oversized_slots.borrow().clone(),
            },
            shard_versions: observation.observed.versions(),
            desired_members: self.desired.members.clone(),
            ..Status::default()
        };
        send_if_changed(&self.shared.removable, input.removable());
        self.shared.publish_status(status, &self.desired);
    }
}

/// Forwards address changes to routers immediately, even if a round is stuck on an old address.
async fn relay_addresses(mut directory: Directory, shared: Arc<Shared>) -> ! {
    while directory.changed().await.is_ok() {
        let known = shared.membership.borrow().clone();
        if let Some(known) = known {
            publish_membership(&shared, &known.document, &directory.borrow_and_update());
        }
    }
    std::future::pending().await
}

fn publish_membership(
    shared: &Shared,
    document: &RingDocument,
    shards: &BTreeMap<String, ShardAddresses>,
) {
    shared.membership.send_if_modified(|membership| {
        let before = membership.as_ref();
        let generation = 1 + before.map_or(0, |one| one.generation);
        let is_same = before.is_some_and(|one| one.document == *document && one.shards == *shards);
        if !is_same {
            let (document, shards) = (document.clone(), shards.clone());
            *membership = Some(Arc::new(RingMembership::new(generation, document, shards)));
        }
        !is_same
    });
}
