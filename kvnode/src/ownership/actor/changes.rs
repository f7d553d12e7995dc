//! Shell. The ownership actor's handling of coordinator requests.

use handoff::{Acceptance, Epoch, HandoffId, HandoffTerms, OwnershipError, TrimKind, Version};
use ring::RangeSet;
use shard_api::{Change, Request};
use tokio::sync::oneshot;

use super::{Actor, ChangeError, DriverCommand, Message, Reply};
use crate::executor::Admission;
use crate::executor::{ControlRequest, ControlSender};
use crate::store_work;

/// A request that waits for stale records to be deleted from its ranges.
pub(super) struct Preparation {
    purpose: PendingDecision,
    replies: Vec<Reply<()>>,
}

/// The decision to make once the ranges are empty.
#[derive(Clone, Debug, PartialEq)]
enum PendingDecision {
    Receive(HandoffId, HandoffTerms),
    Grant { ranges: RangeSet, epoch: Epoch, ring_epoch: Epoch },
}

impl Preparation {
    pub(super) const fn ranges(&self) -> &RangeSet {
        self.purpose.ranges()
    }

    pub(super) fn is_receive(&self, id: HandoffId) -> bool {
        matches!(&self.purpose, PendingDecision::Receive(of, _) if *of == id)
    }
}

impl PendingDecision {
    const fn ranges(&self) -> &RangeSet {
        match self {
            Self::Receive(_, HandoffTerms { ranges, .. }) | Self::Grant { ranges, .. } => ranges,
        }
    }
}

impl Actor {
    pub(super) async fn change(&mut self, request: Request, reply: Reply<()>) {
        if let Err(refusal) = self.decisions.accept_header(request.header()) {
            return self.defer_reply(reply, Err(refusal.into()));
        }
        let change = request.change;
        tracing::debug!(term = request.term, change = change.name(), "coordinator request");
        if matches!(change, Change::Receive { .. } | Change::Grant { .. }) {
            self.end_retirement().await;
        }
        if matches!(change, Change::Retire { .. }) && has_units(&self.env.control).await {
            return self.defer_reply(reply, Err(OwnershipError::UnfinishedUnits.into()));
        }
        match self.decide(change) {
            Ok(None) => self.defer_reply(reply, Ok(())),
            Ok(Some(purpose)) => self.prepare(purpose, reply),
            Err(refusal) => self.defer_reply(reply, Err(refusal.into())),
        }
    }

    /// If the shard has retired, rereads the committed ring, which may list it again.
    async fn end_retirement(&mut self) {
        if self.decisions.retired().is_some()
            && let Ok(committed) = self.env.ring.read().await
        {
            self.decisions.observe_committed(&committed);
        }
    }

    /// Applies the change, or returns it as a [`PendingDecision`] if its ranges must be emptied
    /// first.
    fn decide(&mut self, change: Change) -> Result<Option<PendingDecision>, OwnershipError> {
        match change {
            Change::Term => {}
            Change::Peers(peers) => {
                self.env.peers.send_if_modified(|known| {
                    let is_new = *known != peers;
                    *known = peers;
                    is_new
                });
                // The coordinator is reachable, so the ring document may be too.
                if self.admission != Admission::Admitted {
                    self.env.reread_ring.notify_one();
                }
            }
            Change::Ring(document) => {
                self.decisions.record_ring(document)?;
                self.env.reread_ring.notify_one();
                self.defer(|actor, _| actor.notify_dead_peers());
            }
            Change::Fence { ranges, epoch } => {
                self.check_not_preparing(&ranges)?;
                self.decisions.fence(&ranges, epoch)?;
            }
            Change::Retire { ring_epoch } => {
                self.check_not_preparing(&RangeSet::full())?;
                self.decisions.retire(ring_epoch)?;
            }
            Change::Give { id, terms } => {
                let acceptance = self.decisions.accept_give(id, &terms)?;
                self.start_accepted(id, acceptance);
            }
            Change::Cancel { id } => {
                self.decisions.check_cancel(id)?;
                self.env.drivers.send_command(id, DriverCommand::Cancel);
            }
            Change::Receive { id, terms } => {
                let acceptance = self.decisions.check_receive(id, &terms)?;
                let purpose = PendingDecision::Receive(id, terms);
                return Ok((acceptance == Acceptance::New).then_some(purpose));
            }
            Change::Grant { ranges, epoch, ring_epoch } => {
                let acceptance = self.decisions.check_grant(&ranges, epoch, ring_epoch)?;
                let purpose = PendingDecision::Grant { ranges, epoch, ring_epoch };
                return Ok((acceptance == Acceptance::New).then_some(purpose));
            }
        }
        Ok(None)
    }

    fn start_accepted(&mut self, id: HandoffId, acceptance: Acceptance) {
        if acceptance == Acceptance::New {
            self.defer(move |actor, _| actor.start_driver(id));
        }
    }

    /// Deletes all records in the ranges on another task, then continues in
    /// [`Self::finish_preparation`]. A duplicate request waits for the original.
    fn prepare(&mut self, purpose: PendingDecision, reply: Reply<()>) {
        let mut running = self.preparations.iter_mut();
        if let Some(same) = running.find(|other| other.purpose == purpose) {
            return same.replies.push(reply);
        }
        let ranges = purpose.ranges().clone();
        if let Err(refusal) = self.check_not_preparing(&ranges) {
            return self.defer_reply(reply, Err(refusal.into()));
        }
        let trim = self.trims.stop(&ranges);
        self.preparations.push(Preparation { purpose, replies: vec![reply] });
        let (store, ownership) = (self.env.store.clone(), self.env.ownership.clone());
        shell::task::spawn(async move {
            if let Some(mut trim) = trim {
                let _ = trim.changed().await;
            }
            let emptied = store_work::run({
                let ranges = ranges.clone();
                move || store.delete_ranges(&ranges, Version::MAX, TrimKind::Records, |_| true)
            });
            let emptied = emptied.await.map(|_| ()).map_err(|error| error.to_string());
            ownership.notify(Message::Prepared { ranges, emptied }).await;
        });
    }

    /// Finishes a preparation: makes the pending decision if it is still allowed, and replies.
    pub(super) fn finish_preparation(&mut self, ranges: &RangeSet, emptied: Result<(), String>) {
        let mut running = self.preparations.iter();
        let Some(at) = running.position(|one| one.ranges() == ranges) else { return };
        let Preparation { purpose, replies } = self.preparations.swap_remove(at);
        let result = match emptied {
            Ok(()) => self.decide_prepared(purpose).map_err(ChangeError::from),
            Err(error) => {
                tracing::error!(error, "cannot delete stale records in incoming ranges");
                Err(ChangeError::Failed(error))
            }
        };
        for reply in replies {
            self.defer_reply(reply, result.clone());
        }
    }

    fn decide_prepared(&mut self, purpose: PendingDecision) -> Result<(), OwnershipError> {
        match purpose {
            PendingDecision::Receive(id, terms) => {
                let acceptance = self.decisions.accept_receive(id, &terms)?;
                self.start_accepted(id, acceptance);
            }
            PendingDecision::Grant { ranges, epoch, ring_epoch } => {
                self.decisions.accept_grant(&ranges, epoch, ring_epoch)?;
            }
        }
        Ok(())
    }

    fn check_not_preparing(&self, ranges: &RangeSet) -> Result<(), OwnershipError> {
        let mut others = self.preparations.iter();
        let overlaps = others.any(|other| !other.ranges().intersection(ranges).is_empty());
        if overlaps { Err(OwnershipError::Preparing) } else { Ok(()) }
    }
}

/// Whether the shard must stay, because recovery takes a retired shard for one that has not voted.
async fn has_units(control: &ControlSender) -> bool {
    let (reply, has_units) = oneshot::channel();
    let _ = control.send(ControlRequest::HasUnits(reply));
    has_units.await.unwrap_or(true)
}
