//! Shell. Runs the requests that other workers have forwarded, and answers their calls.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ring::Point;
use runner::Verdict;
use shell::clock::since_boot;
use tokio::time::sleep;
use transactions::WorkerId;
use transactions::forwarding::{
    Answer, Call, Executed, Forwarded, Message, Reaction, Receipt, Run, RunId, Status, UnitShare,
};

use super::directory::STAMP_LIFETIME;
use super::packing::unpack;
use crate::data::stall_clock::TICK_INTERVAL;
use crate::data::transactions::completions::{Completions, finish};
use crate::data::transactions::job::{Job, Origin, is_obsolete};
use crate::data::transactions::scheduler::Entry;
use crate::data::transactions::unit::Division;
use crate::data::transactions::{Completion, Transactions};

/// A router holds at most its memory budget divided by this for other workers' clients.
const BUDGET_DIVISOR: usize = 8;
/// A stopping worker waits this long after its last answer, because origins may still send runs.
const LINGER: Duration = STAMP_LIFETIME.saturating_mul(2);
/// Hands all requests of a run back to their origin.
const DECLINED: Status = Status::Done(Vec::new());

impl Transactions {
    pub(super) fn on_call(&self, origin: WorkerId, call: Call) {
        let id = RunId { origin, number: call.number };
        let via = call.via;
        let now = since_boot();
        let reaction = self.ledger.borrow_mut().receive(origin, call, now);
        let answer = match reaction {
            Reaction::Ignore => None,
            Reaction::Answer(answer) => Some(answer),
            Reaction::Start(run) => {
                let refusal = self.start_run(id, run, now).err();
                refusal.and_then(|status| self.ledger.borrow_mut().refuse(id, status, now))
            }
        };
        if let Some(answer) = answer {
            self.answer(origin, via, answer);
        }
    }

    /// Queues all requests of a run, or none.
    fn start_run(&self, id: RunId, run: Run, now: Duration) -> Result<(), Status> {
        let thread = &self.thread;
        if thread.is_draining.get() || run.requests.is_empty() {
            return Err(DECLINED);
        }
        let max_bytes = self.free_bytes();
        let mut n_bytes = 0;
        let mut jobs = Vec::with_capacity(run.requests.len());
        thread.scripts.insert_all(&run.scripts);
        for Forwarded { context, form, mut commands, undeclared, spans_shards } in run.requests {
            thread.scripts.include_scripts(&mut commands).ok_or(Status::MissingScript)?;
            n_bytes += commands.iter().map(|command| command.raw().len()).sum::<usize>();
            if n_bytes > max_bytes {
                return Err(DECLINED);
            }
            let body = unpack(form, commands).ok_or(DECLINED)?;
            let request = self.request(context, thread.key_hash.get(), body);
            let request = request.with_catalog(|| thread.scripts.functions.catalog());
            if !request.has_bound_libraries() {
                return Err(DECLINED);
            }
            let mut job = Job::new(Arc::new(request), Origin::Worker(id));
            job.undeclared = undeclared;
            job.spans_shards = spans_shards;
            jobs.push(job);
        }
        let points = jobs.iter().flat_map(Job::points);
        let is_read_mostly = |point| thread.router.write_history.is_read_mostly(point);
        let nominations = self.directory.borrow().nominations(points, is_read_mostly, now);
        self.ledger.borrow_mut().accept(id, jobs.len(), n_bytes, nominations);
        // The run has a queue of its own: the ID of an HTTP client is unique only in its router.
        let queue = thread.next_client_id();
        jobs.into_iter().for_each(|job| self.enqueue(queue, job));
        Ok(())
    }

    /// Reports this worker's use of memory for forwarded requests, and returns what is left.
    pub(super) fn free_bytes(&self) -> usize {
        let thread = &self.thread;
        let used = thread.router.mail.report_memory(thread.id, self.ledger.borrow().n_bytes());
        (thread.config.clients_bytes_max / BUDGET_DIVISOR).saturating_sub(used)
    }

    /// Whether a batch may commit with these results. If not, the forwarded requests that have lost
    /// their lease, whose replies are too large, or whose scripts have a report, will return to
    /// their origins. Only those know the user, and can write the audit log.
    pub(in crate::data::transactions) fn may_commit(
        &self,
        entries: &[Entry<Job>],
        verdicts: &[Verdict],
    ) -> bool {
        let mut may_commit = true;
        let mut free_bytes = None;
        let mut rest = verdicts;
        for run in entries.chunk_by(|one, other| one.client == other.client) {
            let verdicts = rest.split_off(..run.len()).unwrap_or_default();
            let Some(&Origin::Worker(id)) = run.first().map(|it| &it.job.origin) else { continue };
            let size =
                |it: &Verdict| if let Verdict::Reply(reply) = it { reply.n_bytes() } else { 0 };
            let n_bytes = verdicts.iter().map(size).sum();
            let free_bytes = free_bytes.get_or_insert_with(|| self.free_bytes());
            // Short replies always fit, because they replace their requests.
            let fits = n_bytes <= self.thread.allowance.get().max(*free_bytes);
            let has_report = run.iter().any(|entry| entry.job.report.borrow().is_some());
            if fits && !has_report && self.ledger.borrow().may_commit(id, n_bytes, since_boot()) {
                *free_bytes = free_bytes.saturating_sub(n_bytes);
            } else {
                self.ledger.borrow_mut().withdraw(id);
                may_commit = false;
            }
        }
        may_commit
    }

    /// The receipts to store when a transaction commits with these completions.
    pub(in crate::data::transactions) fn receipts_for(
        &self,
        entries: &[Entry<Job>],
        completions: &Completions,
    ) -> Vec<Receipt> {
        let mut rest = completions.as_slice();
        let receipt = |run: &[Entry<Job>]| {
            let own = rest.split_off(..run.len())?;
            let Origin::Worker(id) = run.first()?.job.origin else { return None };
            let mut replies = own
                .iter()
                .map_while(
                    |it| if let Some(Completion::Ran(reply)) = it { Some(reply) } else { None },
                )
                .peekable();
            replies.peek()?;
            let receipt = self.ledger.borrow().receipt(id, replies.cloned(), None)?;
            Some(receipt.complete(std::iter::empty()))
        };
        entries.chunk_by(|one, other| one.client == other.client).filter_map(receipt).collect()
    }

    /// The receipts that each member of a unit must store, or nothing if none has any.
    pub(in crate::data::transactions) fn receipts_in_unit(
        &self,
        entries: &[Entry<Job>],
        division: &Division,
    ) -> Vec<Vec<Receipt>> {
        if !entries.iter().any(|entry| matches!(entry.job.origin, Origin::Worker(_))) {
            return Vec::new();
        }
        let n_members = division.shards().count();
        let (mut receipts, mut n_earlier) = (vec![Vec::new(); n_members], vec![0; n_members]);
        let mut rest = division.places();
        for run in entries.chunk_by(|one, other| one.client == other.client) {
            let calls = run.iter().flat_map(|entry| entry.job.request.calls());
            let by_call =
                Vec::from_iter(calls.filter_map(|call| rest.split_off(..call.keys.len())));
            for (member, (receipts, n_earlier)) in
                receipts.iter_mut().zip(&mut n_earlier).enumerate()
            {
                let n_commands = by_call.iter().filter(|places| places.contains(&member)).count();
                if let (Some(&Origin::Worker(id)), 1..) =
                    (run.first().map(|it| &it.job.origin), n_commands)
                {
                    let share =
                        UnitShare { n_requests: run.len(), places: by_call.concat(), member };
                    let receipt = self.ledger.borrow().receipt(id, [], Some(share));
                    let first_command = *n_earlier;
                    receipts.extend(receipt.map(|it| Receipt { first_command, n_commands, ..it }));
                }
                *n_earlier += n_commands;
            }
        }
        receipts
    }

    /// Keeps the forwarded requests of a batch from committing, so that they return.
    pub(in crate::data::transactions) fn withdraw_all(&self, entries: &[Entry<Job>]) {
        for entry in entries {
            if let Origin::Worker(id) = entry.job.origin {
                self.ledger.borrow_mut().withdraw(id);
            }
        }
    }

    /// Hands back the runs that may no longer commit, without waiting for their keys.
    pub(super) fn return_obsolete(&self) {
        let choose = |queue: &VecDeque<Entry<Job>>| {
            let job = &queue.front()?.job;
            let is_returned = matches!(job.origin, Origin::Worker(_)) && is_obsolete(self, job);
            is_returned.then_some(((), queue.len()))
        };
        let runs = self.scheduler.borrow_mut().divert(self.thread.now(), choose);
        for (holder, (), entries) in runs {
            let completions = entries.iter().map(|_| Some(Completion::Returned)).collect();
            self.n_batches.update(|n| n + 1);
            finish(self, holder, entries, completions);
        }
    }

    /// Ends the next request of a run. Without a result, its origin runs it.
    pub(in crate::data::transactions) fn complete_forwarded(
        &self,
        id: RunId,
        executed: Option<Executed>,
    ) {
        let finished = self.ledger.borrow_mut().complete(id, executed, since_boot());
        if let Some((via, answer)) = finished {
            self.answer(id.origin, via, answer);
        }
    }

    fn answer(&self, origin: WorkerId, via: Point, answer: Answer) {
        let stamp =
            answer.stamp.filter(|_| !self.thread.is_draining.get() && self.free_bytes() > 0);
        self.answered_at.set(Some(self.thread.now()));
        self.send(origin, via, &Message::Answer(Answer { stamp, ..answer }));
    }

    /// Waits until no other worker depends on this one, which is shutting down.
    pub(in crate::data::transactions) async fn linger(&self) {
        let is_needed = || {
            self.ledger.borrow().unfinished().next().is_some()
                || self.answered_at.get().is_some_and(|at| self.thread.now() < at + LINGER)
        };
        while is_needed() {
            sleep(TICK_INTERVAL).await;
        }
    }
}
