//! Shell. The replica's Raft loop: it receives messages, ticks the clock, appends to the log and
//! applies committed entries.
//!
//! The loop does its own disk writes. If the disk hangs, the loop hangs too, and the other replicas
//! continue as if the whole host had failed.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use consensus::{
    CopyId, Entry, Message, MessageType, Proposals, Resignation, ServerCopy, StartError, TICK,
    Trouble, is_spare, resignation, successor,
};
use engine::OnCommit;
use shell::clock::since_boot;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::fill::Fill;
use super::links::{Event, Links};
use super::peers::Peers;
use super::status::Status;
use super::storage::{CopiedEngine, CopyDisk, Proposal};
use super::wire::{Frame, Report};
use crate::admin::CopyApi;
use crate::config::CopiesConfig;

/// Intervals of disk maintenance, which also sends a report to the peers, and of audits.
const REPORT_TICKS: u64 = 5;
const AUDIT_TICKS: u64 = 100;
/// A read that lasts this many ticks counts as hung. No ticks pass while the process is paused.
const MAX_READ_TICKS: u32 = 20;
const MAX_DRAIN: Duration = Duration::from_secs(10);
const MAX_HAND_OVER: Duration = Duration::from_secs(1);
const AFTER_POWER_CUT: &str = "its machine has lost power; waiting for a leader, or for all other \
                               replicas to report their logs";

/// Shutdown signals shared by the threads of the process.
#[derive(Clone, Default)]
pub(super) struct Ending {
    /// Cancelled when the process should exit rather than re-execute itself.
    pub(super) stop: CancellationToken,
    /// Cancelled when the shard should drain its connections.
    pub(super) drain: CancellationToken,
}

/// The lifecycle of the process. It may skip states, but never returns to an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Following,
    Acting { term: u64 },
    Draining { term: u64, why: Resignation, until: Duration },
    HandingOver { next: CopyId, why: Resignation, empties: bool, until: Duration },
    Ended,
}

/// Drives the Raft state machine with the replica's storage, connections and timers.
pub(super) struct Member {
    copy: ServerCopy<CopyDisk>,
    role: Role,
    uses_leases: bool,
    engine: Arc<CopiedEngine>,
    proposals: UnboundedReceiver<Proposal>,
    waiting: Proposals<OnCommit>,
    links: Arc<Links>,
    events: UnboundedReceiver<Event>,
    peers: Peers,
    api: CopyApi,
    status: Status,
    ending: Ending,
    n_ticks: u64,
    reads_hang: bool,
    /// Set after a power loss, until the replica has caught up with a leader.
    may_have_forgotten: bool,
}

impl Member {
    pub(super) fn start(
        disk: CopyDisk,
        config: &CopiesConfig,
        links: Arc<Links>,
        events: UnboundedReceiver<Event>,
        api: CopyApi,
        ending: Ending,
    ) -> Result<Self, StartError> {
        let (proposer, proposals) = unbounded_channel();
        let engine = Arc::new(disk.engine(proposer));
        let may_have_forgotten = disk.may_have_forgotten()?;
        if may_have_forgotten {
            tracing::warn!("{AFTER_POWER_CUT}");
        } else {
            disk.vouch()?;
        }
        let (copy, committed) = ServerCopy::start(disk.id(), disk, since_boot())?;
        let mut member = Self {
            copy,
            role: Role::Following,
            uses_leases: config.uses_leases,
            engine,
            proposals,
            waiting: Proposals::default(),
            peers: Peers::new(Arc::clone(&links)),
            links,
            events,
            api,
            status: Status::default(),
            ending,
            n_ticks: 0,
            reads_hang: false,
            may_have_forgotten,
        };
        member.apply(&committed)?;
        // Publish the state before serving it, so the replica is never mistaken for an empty one.
        member.look_after_disk()?;
        member.publish();
        Ok(member)
    }

    /// The engine that the shard uses once this replica is the leader.
    pub(super) fn engine(&self) -> Arc<CopiedEngine> {
        Arc::clone(&self.engine)
    }

    /// Runs until the process must exit or re-execute itself.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        let (mut ticks, mut roster) = (interval(TICK), self.api.roster.subscribe());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        roster.mark_changed();
        while self.role != Role::Ended {
            let due = self.copy.next_due();
            let is_due =
                async { sleep(due.unwrap_or_default().saturating_sub(since_boot())).await };
            tokio::select! {
                () = is_due, if due.is_some() => self.send(Vec::new()),
                Some(event) = self.events.recv() => self.take(event)?,
                Some(Proposal { entry, done }) = self.proposals.recv() => {
                    self.waiting.push(self.copy.propose(entry), done);
                }
                () = self.engine.lease.wanted() => self.copy.confirm(since_boot()),
                Ok(()) = roster.changed() => self.peers.go_by(roster.borrow_and_update().clone()),
                _ = ticks.tick() => self.tick()?,
            }
            while self.role != Role::Ended
                && let Ok(event) = self.events.try_recv()
            {
                self.take(event)?;
            }
            self.copy.tick(since_boot());
            self.write().await?;
            self.advance()?;
        }
        let ends_whole = self.ending.stop.is_cancelled() && !self.may_have_forgotten;
        if ends_whole { self.copy.log().close() } else { Ok(()) }
    }

    fn take(&mut self, event: Event) -> io::Result<()> {
        match event {
            Event::Said(message) => self.receive(message)?,
            Event::Staged(message, files) => {
                // raft-rs handles one snapshot at a time. The sender of any other will retry.
                if self.copy.log().staged.is_none() {
                    self.copy.log().staged = Some(files);
                    self.receive(message)?;
                }
            }
            Event::Met(host, copy, frames) => {
                self.peers.meet(host, copy, frames);
                self.copy.reached();
            }
            Event::Reported(host, report) => self.hear(&host, report),
            Event::Left(host) => self.peers.lose(&host),
            Event::Filling(copy, percent) => drop(self.status.filling.insert(copy, percent)),
            Event::Filled(copy, is_whole) => {
                self.status.filling.remove(&copy);
                self.copy.tables_sent(copy, is_whole);
                // The snapshot may be ahead of an audit that its receiver has yet to apply.
                self.copy.log().digest = None;
            }
            Event::Stop => {
                // Report the shutdown, or the next leader might transfer leadership right back.
                self.links.report.send_modify(|it| it.trouble = Some(Trouble::Stopping));
                match self.role {
                    Role::Following => self.hand_over(Resignation::Trouble(Trouble::Stopping)),
                    _ => self.lead(),
                }
            }
            Event::Drained => {
                if let Role::Draining { why, .. } = self.role {
                    self.hand_over(why);
                }
            }
        }
        Ok(())
    }

    fn allows(&self, message: &Message) -> bool {
        !self.may_have_forgotten
            || self.peers.logs(self.copy.id(), self.copy.members()).allows(message)
    }

    fn receive(&mut self, message: Message) -> io::Result<()> {
        if !self.allows(&message) {
            return Ok(());
        }
        if message.msg_type == MessageType::MsgTimeoutNow {
            self.status.called_in = Some(message.term);
        }
        match self.copy.receive(message, since_boot()) {
            Ok(()) => Ok(()),
            Err(fault) => self.begin_empty(&fault.to_string()),
        }
    }

    fn hear(&mut self, host: &str, report: Report) {
        if let Some(copy) = self.peers.hear(host, report)
            && let Some((own, other)) = self.copy.log().digest.zip(report.digest)
            && self.copy.leads()
            && own.index == other.index
            && own != other
            && self.status.different.insert(copy)
        {
            self.api.metrics.differences.inc();
            tracing::error!(host, index = own.index, "audit found that a replica has diverged");
        }
    }

    fn tick(&mut self) -> io::Result<()> {
        self.n_ticks += 1;
        self.reads_hang = self.engine.reads.look() >= MAX_READ_TICKS;
        if self.may_have_forgotten && self.copy.has_caught_up() {
            self.copy.log().vouch()?;
            self.may_have_forgotten = false;
        }
        if self.n_ticks.is_multiple_of(REPORT_TICKS) {
            self.look_after_disk()?;
        }
        if self.n_ticks.is_multiple_of(AUDIT_TICKS) {
            let audit = self.copy.log().audit();
            self.copy.propose(audit);
        }
        self.lead();
        self.publish();
        Ok(())
    }

    fn look_after_disk(&mut self) -> io::Result<()> {
        let followers = self.copy.followers(since_boot());
        let lagging = followers.iter().filter(|it| it.complete_for.is_none()).map(|it| it.id);
        let disk = self.copy.log();
        disk.let_go(&lagging.collect::<Vec<_>>()).map_err(io::Error::other)?;
        let (free_bytes, trouble) = disk.maintain().map_err(io::Error::other)?;
        let trouble = self.ending.stop.is_cancelled().then_some(Trouble::Stopping).or(trouble);
        let (digest, last) = (disk.digest, disk.last_entry());
        self.links.report.send_replace(Report { trouble, free_bytes, digest, last });
        let voters = followers.iter().filter(|it| it.votes);
        let free = voters.filter_map(|it| Some(self.peers.get(it.id)?.report?.free_bytes));
        *self.engine.free_elsewhere.lock() = free.collect();
        Ok(())
    }

    fn trouble(&self) -> Option<Trouble> {
        let stopping = self.ending.stop.is_cancelled().then_some(Trouble::Stopping);
        stopping.or(self.reads_hang.then_some(Trouble::DiskHangs)).or(self
            .links
            .report
            .borrow()
            .trouble)
    }

    /// Starts a leadership transfer if needed, or else moves towards the desired membership.
    fn lead(&mut self) {
        let Role::Acting { term } = self.role else { return };
        let (now, own) = (since_boot(), self.copy.id());
        let others = self.peers.with_fitness(&self.copy.followers(now));
        match resignation(self.peers.fitness(&self.links.seat.host, self.trouble()), &others) {
            // Draining could not finish while the disk hangs.
            Some(why @ Resignation::Trouble(Trouble::DiskHangs)) => self.hand_over(why),
            Some(why) => {
                self.role = Role::Draining { term, why, until: now + MAX_DRAIN };
                self.ending.drain.cancel();
            }
            None => {
                let wanted = self.peers.wanted(own);
                // The leader remains a member until a desired replica can take over.
                let known: Vec<_> = wanted.iter().flatten().copied().chain([own]).collect();
                if wanted.is_empty() || wanted.contains(&None) {
                    self.copy.prepare(&known);
                } else {
                    self.copy.settle(&known);
                }
            }
        }
    }

    fn hand_over(&mut self, why: Resignation) {
        let now = since_boot();
        let others = self.peers.with_fitness(&self.copy.followers(now));
        let Some(next) = successor(&others) else {
            self.role = Role::Ended;
            return;
        };
        let to = self.peers.get(next).map(|met| &met.host);
        if matches!(why, Resignation::Trouble(trouble) if trouble != Trouble::Stopping) {
            tracing::warn!(to, "transferring leadership: {why}");
        } else {
            tracing::info!(to, "transferring leadership: {why}");
        }
        // Revoke the lease before the target can start its election.
        self.engine.lease.renew(None, None);
        self.copy.hand_over(next);
        let empties = why == Resignation::Trouble(Trouble::Unreadable) && is_spare(&others);
        self.role = Role::HandingOver { next, why, empties, until: now + MAX_HAND_OVER };
    }

    /// Renews the lease and makes any role transition that is due.
    fn advance(&mut self) -> io::Result<()> {
        let (now, leads) = (since_boot(), self.copy.leads());
        // Until this holds, the new leader may need this replica's vote and acknowledgements: a
        // group of four voters, as before this one is removed, tolerates only one failure.
        let has_successor =
            || !leads && self.copy.has_caught_up() && self.copy.voters().len() % 2 == 1;
        match self.role {
            Role::Following if self.copy.confirmed_at().is_some() => {
                self.role = Role::Acting { term: self.copy.term() };
                self.publish();
            }
            Role::Acting { term } | Role::Draining { term, .. }
                if !leads || term != self.copy.term() =>
            {
                if !self.ending.stop.is_cancelled() {
                    let why = if term != self.copy.term() {
                        "another replica has started a higher term"
                    } else if self.copy.members().voters.contains(&self.copy.id()) {
                        "no quorum is responding"
                    } else {
                        "this replica is being removed from its group"
                    };
                    tracing::warn!(term, "stepping down: {why}");
                }
                self.role = Role::Ended;
            }
            Role::Draining { why, until, .. } if now >= until => self.hand_over(why),
            Role::HandingOver { next, why, .. } if leads && self.peers.get(next).is_none() => {
                self.hand_over(why);
            }
            Role::HandingOver { empties: true, .. } if has_successor() => {
                self.begin_empty(&Trouble::Unreadable.to_string())?;
            }
            Role::HandingOver { until, .. } if has_successor() || now >= until => {
                self.role = Role::Ended;
            }
            _ => {}
        }
        if let Role::Acting { .. } | Role::Draining { .. } = self.role {
            let until = self.copy.answers_until().filter(|_| self.uses_leases);
            self.engine.lease.renew(until, self.copy.confirmed_at());
        }
        Ok(())
    }

    fn begin_empty(&mut self, why: &str) -> io::Result<()> {
        tracing::warn!("wiping this replica to rejoin from a snapshot: {why}");
        self.role = Role::Ended;
        self.copy.log().forget()
    }

    /// Persists and applies the pending Raft state until there is none left.
    async fn write(&mut self) -> io::Result<()> {
        if !self.copy.leads() {
            // This replica may be about to vote for another one.
            self.engine.lease.renew(None, None);
        }
        while self.role != Role::Ended
            && let Some((writing, messages)) = self.copy.begin_write()
        {
            if writing.write.tables.is_some() {
                tracing::info!("restarting to install the leader's snapshot");
                self.role = Role::Ended;
                return writing.write.store(self.copy.log());
            }
            self.send(messages);
            if !writing.write.entries.is_empty() {
                // The replica is catching up from the log, so it no longer needs a snapshot.
                *self.links.no_room.lock() = None;
                if self.copy.leads() {
                    // Send the entries now, so that the followers write them in parallel.
                    let_links_send().await;
                }
            }
            let (messages, committed) = self.copy.end_write(writing, since_boot())?;
            self.send(messages);
            if !committed.is_empty() && !self.copy.leads() {
                // Acknowledge first: the leader need not wait for the memtable update.
                let_links_send().await;
            }
            self.apply(&committed)?;
        }
        self.copy.log().staged = None;
        Ok(())
    }

    fn apply(&mut self, committed: &[Entry]) -> io::Result<()> {
        let members = self.copy.members_after(committed);
        self.copy.log().apply(committed, members).map_err(io::Error::other)?;
        self.api.metrics.entries.inc_by(committed.len() as u64);
        committed.iter().filter_map(|entry| self.waiting.release(entry)).for_each(|done| done());
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        let messages = self.copy.pace(messages, since_boot());
        for message in messages.into_iter().filter(|message| self.allows(message)) {
            match (self.peers.get(message.to), message.msg_type) {
                (Some(met), MessageType::MsgSnapshot) => {
                    let (links, engine, api) =
                        (Arc::clone(&self.links), self.engine(), self.api.clone());
                    let (host, address) = (met.host.clone(), met.address.clone());
                    tokio::spawn(Fill { links, engine, api, host, address, message }.run());
                }
                // raft-rs pauses replication to this peer until it gets the snapshot's result.
                (None, MessageType::MsgSnapshot) => {
                    self.links.tell(Event::Filled(message.to, false));
                }
                // A failed send is detected by the task that reads from the link.
                (Some(met), _) => drop(met.frames.send(Frame::Said(message).encode())),
                (None, _) => {}
            }
        }
    }

    fn publish(&mut self) {
        let acts = matches!(self.role, Role::Acting { .. } | Role::Draining { .. });
        let trouble = self.trouble().map(|trouble| trouble.to_string());
        let trouble = trouble.or_else(|| self.links.no_room.lock().clone());
        let waits = self.may_have_forgotten.then(|| AFTER_POWER_CUT.to_owned());
        let (trouble, now) = (trouble.or(waits), since_boot());
        self.status.publish(&self.api, &mut self.copy, &self.peers, acts, trouble, now);
    }
}

/// Yields to the tasks that are ready. Unlike tokio's `yield_now`, this causes no system call.
async fn let_links_send() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
