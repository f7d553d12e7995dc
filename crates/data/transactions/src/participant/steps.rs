//! Pure. The steps that commit, abort and recover an attempt that holds a ticket.

use std::collections::BTreeMap;
use std::time::Duration;

use planted::Bug;
use ring::Point;
use store::TransactionRecordKind::Decision;
use store::{RecordKey, TransactionRecord};

use super::{Participant, intent};
use crate::effects::{Effects, StepError, Wait};
use crate::locks::exclusive;
use crate::message::{Outcome, Request, Response, Ticket, TransactionId, Write, slot_of};
use crate::records::{ABANDONED_AFTER, Owner, Stored};

const AT_ONCE: Wait = Wait::Fetched(0);

impl<W: Copy + Ord> Participant<W> {
    /// Executes any step but LOCK and LIST. `now_ms` is the Unix time by which keys expire.
    ///
    /// # Errors
    /// Fails if the step writes without a lock, or needs a damaged record.
    pub fn step(
        &mut self,
        id: TransactionId,
        request: Request,
        now: Duration,
        now_ms: u64,
    ) -> Result<Effects, StepError> {
        let is_full = self.index.n_bytes >= self.limits.intent_bytes;
        let revoked = Effects::new(Response::Revoked, AT_ONCE);
        let decision = |home| TransactionRecord { kind: Decision, id: id.0, slot: slot_of(home) };
        let connection = self.locks.attempt(id).map(|attempt| attempt.connection);
        let owner = Owner { connection, deadline: now + ABANDONED_AFTER };
        match request {
            Request::Lock(_) | Request::List(_) => Err(StepError::NotLocked),
            Request::Prepare { ticket, home, writes, .. } => {
                Ok(match self.consume(id, ticket, &writes, None, now_ms)? {
                    Some(batch) if writes.is_empty() => {
                        Effects::new(Response::Done, Wait::Fetched(batch))
                    }
                    Some(_) if !is_full => self.prepare(id, home, writes, owner),
                    _ => revoked,
                })
            }
            Request::Commit { ticket, home, writes, slots, messages, .. } => {
                let decides = !slots.is_empty();
                let batch = self.consume(id, ticket, &writes, decides.then_some(home), now_ms)?;
                if batch.is_none() || decides && is_full {
                    return Ok(revoked);
                }
                let record =
                    decides.then(|| self.store(decision(home), &Stored::Decision(slots), owner));
                let records = record.into_iter().collect();
                let wait = if decides { Wait::Durable } else { Wait::Committed };
                Ok(Effects { response: Response::Done, writes, records, messages, wait })
            }
            Request::Finish { outcome, slots, .. } => self.finish(id, outcome, &slots),
            Request::Forget { home } => {
                let mut effects = Effects::new(Response::Done, AT_ONCE);
                self.delete(decision(home), &mut effects);
                Ok(effects)
            }
            Request::Resolve { home } => {
                if self.index.damaged.contains(&decision(home)) {
                    return Err(StepError::Damaged);
                }
                if !planted::is(Bug::ResolveKeepsTicket) {
                    self.locks.end(id);
                }
                let response = match self.index.get(decision(home)) {
                    Some(Stored::Decision(slots)) => Response::Decided(slots.clone()),
                    _ => Response::Undecided,
                };
                Ok(Effects::new(response, Wait::Durable))
            }
        }
    }

    /// Ends a ticket. If it was valid, returns the batch on which the attempt's reads depend.
    pub(super) fn consume(
        &mut self,
        id: TransactionId,
        ticket: Ticket,
        writes: &[(RecordKey, Write)],
        home: Option<Point>,
        now_ms: u64,
    ) -> Result<Option<u64>, StepError> {
        let attempt = self.locks.attempt(id).filter(|attempt| attempt.ticket == Some(ticket));
        let Some(attempt) = attempt else { return Ok(None) };
        let mut held: Vec<Point> = exclusive(&attempt.held).collect();
        held.sort_unstable();
        let has_slot =
            |point| held.binary_search_by_key(&slot_of(point), |it| slot_of(*it)).is_ok();
        let may_write = |key: &RecordKey| {
            held.binary_search(&key.point()).is_ok()
                || has_slot(key.point()) && key.as_page().is_some()
        };
        // Without a lock in the home slot, the ticket could outlive a RESOLVE at another owner.
        if !home.is_none_or(has_slot) || !writes.iter().all(|(key, _)| may_write(key)) {
            return Err(StepError::NotLocked);
        }
        let is_valid = now_ms < attempt.first_expiry_ms;
        let batch = attempt.fetched_batch;
        self.locks.end(id);
        Ok(is_valid.then_some(batch))
    }

    fn prepare(
        &mut self,
        id: TransactionId,
        home: Point,
        writes: Vec<(RecordKey, Write)>,
        owner: Owner<W>,
    ) -> Effects {
        let mut by_slot: BTreeMap<Point, Vec<_>> = BTreeMap::new();
        for (key, write) in writes {
            by_slot.entry(slot_of(key.point())).or_default().push((key, write));
        }
        let records = by_slot.into_iter().map(|(slot, writes)| {
            self.store(intent(id, slot), &Stored::Intent { home, writes }, owner)
        });
        Effects { records: records.collect(), ..Effects::new(Response::Done, Wait::Durable) }
    }

    fn finish(
        &mut self,
        id: TransactionId,
        outcome: Outcome,
        slots: &[Point],
    ) -> Result<Effects, StepError> {
        let is_damaged = |slot: &Point| self.index.damaged.contains(&intent(id, *slot));
        if outcome == Outcome::Committed && slots.iter().any(is_damaged) {
            return Err(StepError::Damaged);
        }
        self.locks.end(id);
        let wait = if slots.is_empty() { AT_ONCE } else { Wait::Lazy };
        let mut effects = Effects::new(Response::Done, wait);
        for slot in slots {
            if let Some(Stored::Intent { writes, .. }) =
                self.delete(intent(id, *slot), &mut effects)
            {
                match outcome {
                    Outcome::Committed => effects.writes.extend(writes),
                    Outcome::Aborted => effects.response = Response::Discarded,
                }
            }
        }
        Ok(effects)
    }
}
