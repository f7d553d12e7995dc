//! Shell. The replica's Raft loop: it receives messages, ticks the clock, appends to the log and
//! applies committed entries.
//!
//! The loop does its own disk writes. If the disk hangs, the loop hangs too, and the other replicas
//! continue as if the whole host had failed.

mod failover;
mod role;
mod storage;

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use consensus::{
    Entry, HealthIssue, Message, MessageType, Proposals, Replica, StartError, TICK, TransferPolicy,
    TransferReason,
};
use engine::OnCommit;
use shard_api::LeaderChangeCause;
use shell::clock::since_boot;
use shell::memory::Reservation;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::keepalive::KeepaliveSender;
use super::links::{Event, Links};
use super::peers::Peers;
use super::snapshot::SnapshotSender;
use super::status::Status;
use super::storage::{Proposal, ReplicaStorage, ReplicatedEngine};
use super::wire::Report;
use crate::admin::ReplicaApi;
use crate::config::ReplicaConfig;
use failover::Failover;
use role::Role;

/// Time between rounds of disk maintenance, each of which also sends a report to the peers.
const REPORT_INTERVAL: Duration = Duration::from_millis(240);
/// Ticks between audits, in which all replicas checksum the same range to detect divergence.
const AUDIT_TICKS: u64 = 100;
/// A read that lasts this many ticks counts as hung. No ticks pass while the process is paused.
const MAX_READ_TICKS: u32 = 20;
const POWER_LOSS_MESSAGE: &str = "its machine has lost power; waiting for a leader, or for all \
                                  other replicas to report their logs";

/// Shutdown signals shared by the threads of the process.
#[derive(Clone, Default)]
pub(super) struct ShutdownTokens {
    /// Cancelled when the process should exit rather than re-execute itself.
    pub(super) stop: CancellationToken,
    /// Cancelled when the shard should drain its connections.
    pub(super) drain: CancellationToken,
}

/// Drives the Raft state machine with the replica's storage, connections and timers.
pub(super) struct RaftLoop {
    replica: Replica<ReplicaStorage>,
    role: Role,
    transfers: TransferPolicy,
    uses_leases: bool,
    engine: Arc<ReplicatedEngine>,
    proposals: UnboundedReceiver<Proposal>,
    pending: Proposals<OnCommit>,
    links: Arc<Links>,
    events: UnboundedReceiver<Event>,
    peers: Peers,
    keepalives: KeepaliveSender,
    failover: Failover,
    /// The memory of the entries that have been received but not yet stored.
    received: Reservation,
    /// The memory of the log's cache, which includes the entry that is being committed.
    cached: Reservation,
    /// Whether raft-rs holds entries from the log that no send queue has counted yet.
    has_unsent_entries: bool,
    api: ReplicaApi,
    status: Status,
    shutdown: ShutdownTokens,
    n_ticks: u64,
    reported_at: Duration,
    reads_hang: bool,
    is_format_raised: bool,
    /// Set after a power loss, until the replica has caught up with a leader.
    may_have_lost_entries: bool,
    /// Set when a leader steps down because it is damaged, and two other voters are healthy.
    pub(super) should_be_rebuilt: bool,
    #[cfg(feature = "simulation")]
    pub(super) term_and_leadership: tokio::sync::watch::Sender<(u64, bool)>,
}

impl RaftLoop {
    pub(super) fn start(
        disk: ReplicaStorage,
        config: &ReplicaConfig,
        links: Arc<Links>,
        events: UnboundedReceiver<Event>,
        api: ReplicaApi,
        shutdown: ShutdownTokens,
    ) -> Result<Self, StartError> {
        let (proposer, proposals) = unbounded_channel();
        let engine = Arc::new(disk.engine(proposer));
        let may_have_lost_entries = disk.may_have_lost_entries()?;
        if may_have_lost_entries {
            tracing::warn!("{POWER_LOSS_MESSAGE}");
        } else {
            disk.mark_intact()?;
        }
        let (replica, committed) = Replica::start(disk.id(), disk, since_boot())?;
        let mut raft_loop = Self {
            replica: replica.with_fast_failover(links.lease),
            role: Role::Following,
            transfers: TransferPolicy::default(),
            uses_leases: config.uses_leases,
            engine,
            proposals,
            pending: Proposals::default(),
            peers: Peers::new(Arc::clone(&links)),
            keepalives: KeepaliveSender::start(links.dialer.clone())?,
            failover: Failover::default(),
            received: links.received.charge(0),
            cached: links.memory.charge(0),
            has_unsent_entries: false,
            links,
            events,
            api,
            status: Status::default(),
            shutdown,
            n_ticks: 0,
            reported_at: since_boot(),
            reads_hang: false,
            is_format_raised: false,
            may_have_lost_entries,
            should_be_rebuilt: false,
            #[cfg(feature = "simulation")]
            term_and_leadership: Default::default(),
        };
        raft_loop.replica.log().fsyncs.histogram = Some(raft_loop.api.metrics.fsyncs.0.clone());
        raft_loop.apply(&committed)?;
        // Publish the state before serving it, so the replica is never mistaken for an empty one.
        raft_loop.maintain_storage()?;
        raft_loop.publish();
        Ok(raft_loop)
    }

    /// The engine that the shard uses once this replica is the leader.
    pub(super) fn engine(&self) -> Arc<ReplicatedEngine> {
        Arc::clone(&self.engine)
    }

    /// Runs until the process must exit or re-execute itself.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        let (mut ticks, mut membership) = (interval(TICK), self.api.membership.subscribe());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        membership.mark_changed();
        while self.role != Role::Stopped {
            let send_at = self.replica.next_send_time();
            let send_timer =
                async { sleep(send_at.unwrap_or_default().saturating_sub(since_boot())).await };
            tokio::select! {
                () = send_timer, if send_at.is_some() => self.send(Vec::new()),
                Some(event) = self.events.recv() => self.handle_event(event)?,
                Some(Proposal { entry, done }) = self.proposals.recv() => {
                    self.pending.push(self.replica.propose(entry), done);
                }
                () = self.engine.lease.confirmation_requested() => {
                    self.replica.confirm_leadership(since_boot());
                }
                Ok(()) = membership.changed() => {
                    self.peers.set_membership(membership.borrow_and_update().clone());
                    self.apply_exit_notices();
                }
                _ = ticks.tick() => self.tick()?,
            }
            while self.role != Role::Stopped
                && !self.has_unsent_entries
                && let Ok(event) = self.events.try_recv()
            {
                self.handle_event(event)?;
            }
            self.replica.tick(since_boot());
            #[cfg(feature = "simulation")]
            self.term_and_leadership.send_replace((self.replica.term(), self.replica.is_leader()));
            self.write().await?;
            self.start_log_read();
            self.advance_role();
            self.share_timing();
        }
        let is_clean_shutdown = self.shutdown.stop.is_cancelled() && !self.may_have_lost_entries;
        if is_clean_shutdown { self.replica.log().close() } else { Ok(()) }
    }

    fn handle_event(&mut self, event: Event) -> io::Result<()> {
        match event {
            Event::Raft(message, memory) => {
                self.received.merge(memory);
                self.receive(message)?;
            }
            Event::Keepalive(term) => self.replica.on_keepalive(term, since_boot()),
            Event::SnapshotReceived(message, files) => {
                // raft-rs handles one snapshot at a time. The sender of any other will retry.
                if self.replica.log().staged.is_none() {
                    self.replica.log().staged = Some(files);
                    self.receive(message)?;
                }
            }
            Event::Connected(host, replica, frames) => {
                self.peers.on_connected(host, replica, frames);
                self.replica.on_peer_connected();
                self.resend_vote();
            }
            Event::Reported(host, report) => self.on_report(&host, report),
            Event::Disconnected(host) => self.peers.on_disconnected(&host),
            Event::SnapshotProgress(replica, percent) => {
                self.status.snapshots.insert(replica, percent);
            }
            Event::SnapshotFinished(replica, succeeded) => {
                self.status.snapshots.remove(&replica);
                self.replica.report_snapshot(replica, succeeded);
                // Forget the last audit. The snapshot may hold later writes, so the receiver's
                // checksum for that audit could differ although it has not diverged.
                self.replica.log().digest = None;
            }
            Event::LogRead(read) => self.finish_log_read(read),
            Event::Stop => {
                // Report the shutdown, or the next leader might transfer leadership right back.
                self.links.report.send_modify(|it| it.health_issue = Some(HealthIssue::Stopping));
                match self.role {
                    Role::Following => {
                        self.transfer_leadership(TransferReason::Unhealthy(HealthIssue::Stopping));
                    }
                    _ => self.run_leader_duties(),
                }
            }
            Event::Drained => {
                if let Role::Draining { reason, .. } = self.role {
                    self.transfer_leadership(reason);
                }
            }
        }
        Ok(())
    }

    fn vote_guard_allows(&self, message: &Message) -> bool {
        !self.may_have_lost_entries
            || self.peers.vote_guard(self.replica.id(), self.replica.members()).allows(message)
    }

    fn receive(&mut self, message: Message) -> io::Result<()> {
        if !self.vote_guard_allows(&message) {
            return Ok(());
        }
        if message.msg_type == MessageType::MsgTimeoutNow {
            self.status.succession.record_end(message.term, LeaderChangeCause::Transferred);
        }
        // A follower catches up only in reply to its own messages, as far as its queue has room.
        let room = self.peers.get(message.from).map_or(0, |it| it.queue.room() as u64);
        self.replica.log().sendable_bytes.set(room);
        let received = self.replica.receive(message, since_boot());
        self.has_unsent_entries |= self.replica.log().sendable_bytes.take() < room;
        received.or_else(|fault| self.wipe(&fault.to_string()))
    }

    fn on_report(&mut self, host: &str, report: Report) {
        self.on_leadership_report(report.leadership);
        if let Some(replica) = self.peers.on_report(host, report)
            && let Some((own, other)) = self.replica.log().digest.zip(report.digest)
            && self.replica.is_leader()
            && own.index == other.index
            && own != other
            && self.status.diverged.insert(replica)
        {
            self.api.metrics.divergences.inc();
            tracing::error!(host, index = own.index, "audit found that a replica has diverged");
        }
    }

    fn tick(&mut self) -> io::Result<()> {
        self.n_ticks += 1;
        self.reads_hang = self.engine.reads.poll() >= MAX_READ_TICKS;
        if self.may_have_lost_entries && self.replica.has_caught_up() {
            self.replica.log().mark_intact()?;
            self.may_have_lost_entries = false;
        }
        if since_boot() >= self.reported_at + REPORT_INTERVAL {
            self.reported_at = since_boot();
            self.maintain_storage()?;
        }
        if self.n_ticks.is_multiple_of(AUDIT_TICKS) {
            self.probe_preferred_disk()?;
            if self.replica.is_leader()
                && let Some(audit) = self.replica.log().next_audit_entry()
            {
                self.replica.propose(audit);
            }
        }
        self.run_leader_duties();
        self.publish();
        Ok(())
    }

    fn health_issue(&self) -> Option<HealthIssue> {
        let stopping = self.shutdown.stop.is_cancelled().then_some(HealthIssue::Stopping);
        let reported = self.links.report.borrow().health_issue;
        stopping.or(self.reads_hang.then_some(HealthIssue::DiskHangs)).or(reported)
    }

    fn wipe(&mut self, reason: &str) -> io::Result<()> {
        tracing::warn!("wiping this replica to rejoin from a snapshot: {reason}");
        self.role = Role::Stopped;
        self.replica.log().mark_empty()
    }

    /// Persists and applies the pending Raft state until there is none left.
    async fn write(&mut self) -> io::Result<()> {
        if !self.replica.is_leader() {
            // Revoke the lease, because this replica may be about to vote for another one.
            self.engine.lease.renew(None, None);
        }
        while self.role != Role::Stopped
            && let Some((pending, messages)) = self.replica.begin_write()
        {
            if pending.write.snapshot.is_some() {
                tracing::info!("restarting to install the leader's snapshot");
                self.role = Role::Stopped;
                return pending.write.store(self.replica.log());
            }
            self.keep_alive(&pending.write.entries);
            self.send(messages);
            if !pending.write.entries.is_empty() {
                // The replica is catching up from the log, so it no longer needs a snapshot.
                *self.links.snapshot_error.lock() = None;
                if self.replica.is_leader() {
                    // Send the entries now, so that the followers write them in parallel.
                    yield_to_links().await;
                }
            }
            let (messages, committed) = self.replica.end_write(pending, since_boot())?;
            self.send(messages);
            if !committed.is_empty() && !self.replica.is_leader() {
                // Acknowledge first: the leader need not wait for the memtable update.
                yield_to_links().await;
            }
            self.apply(&committed)?;
        }
        self.replica.log().staged = None;
        self.received.resize(0);
        self.has_unsent_entries = false;
        Ok(())
    }

    fn apply(&mut self, committed: &[Entry]) -> io::Result<()> {
        self.keep_alive(committed);
        let members = self.replica.members_after(committed);
        self.replica.log().apply(committed, members).map_err(io::Error::other)?;
        self.cached.resize(self.replica.log().cached_bytes());
        self.api.metrics.entries.inc_by(committed.len() as u64);
        committed.iter().filter_map(|entry| self.pending.release(entry)).for_each(|done| done());
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        let messages = self.replica.pace(messages, since_boot());
        for message in messages {
            if !self.vote_guard_allows(&message) {
                continue;
            }
            match (self.peers.get(message.to), message.msg_type) {
                (Some(connected), MessageType::MsgSnapshot) => {
                    let (links, engine, api) =
                        (Arc::clone(&self.links), self.engine(), self.api.clone());
                    let (host, address) = (connected.host.clone(), connected.address.clone());
                    shell::task::spawn(
                        SnapshotSender { links, engine, api, host, address, message }.run(),
                    );
                }
                // raft-rs pauses replication to this peer until it gets the snapshot's result.
                (None, MessageType::MsgSnapshot) => {
                    self.links.notify(Event::SnapshotFinished(message.to, false));
                }
                (Some(connected), _) => {
                    self.keep_alive(&message.entries);
                    connected.queue.send(message);
                }
                (None, MessageType::MsgRequestVoteResponse) if !message.reject => {
                    self.failover.unsent_vote = Some(message);
                }
                (None, _) => {}
            }
        }
    }

    fn publish(&mut self) {
        let is_serving = matches!(self.role, Role::Leading { .. } | Role::Draining { .. });
        let error = self.health_issue().map(|issue| issue.to_string());
        let error =
            error.or_else(|| self.links.snapshot_error.lock().as_ref().map(ToString::to_string));
        let power_loss = self.may_have_lost_entries.then(|| POWER_LOSS_MESSAGE.to_owned());
        let (error, now) = (error.or(power_loss), since_boot());
        self.status.publish(&self.api, &mut self.replica, &self.peers, is_serving, error, now);
    }
}

/// Yields to the tasks that are ready. Unlike tokio's `yield_now`, this causes no system call.
async fn yield_to_links() {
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
