//! Shell. Executes pub/sub commands and the requests that arrive on feeds, and tells routers of the
//! written keys that their clients wait for or cache.

pub(super) mod broker;
pub(super) mod deliveries;
pub(super) mod journal;
mod relay;
pub(super) mod settings;
pub(super) mod trackers;
pub(super) mod waiters;
pub(super) mod woken;

use std::time::Duration;

use commands::{ShardSession, count_available};
use resp::Command;
use resp::commands::{CommandSpec, Id};
use resp::redis::{Awaited, Namespace, Reply, Subscriptions};
use ring::RingRange;
use router_protocol::attempt::WaiterId;
use router_protocol::feed::{Event, Request, point_of};
use router_protocol::{RangeRefusal, RequestContext};
use runner::Limits;
use shell::clock::since_boot;
use store::{BatchNo, ReadMode, RecordKey, Writer};

use super::check::check_unblocked;
use super::{Admission, CommandOutcome, NotRun, RangeTable, ShardState};
use broker::{Broker, FeedEvents};
use deliveries::Deliveries;

const SHUTTING_DOWN: &str = "the shard is shutting down";
const ONLY_ROUTERS: &str = "ERR a shard has no subscribers of its own; connect to the router";

impl ShardState {
    /// Whether the shard has replicas. Otherwise no leader follows that could use a journal.
    pub(super) const fn is_replicated(&self) -> bool {
        self.data.broker.succession.term.is_some()
    }

    /// Runs a pub/sub command outside a script or transaction.
    pub(super) fn run_pubsub(
        &mut self,
        session: &ShardSession,
        context: &RequestContext,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        if Subscriptions::are_changed_by(spec.id) {
            return Err(ONLY_ROUTERS.into());
        }
        self.check_admission(session)?;
        let point = point_of(spec.id, command);
        check_unblocked(&self.range_table, session.blocked_ranges(), point)
            .map_err(NotRun::Refused)?;
        self.check_memory()?;
        if spec.publishes() && self.data.journal.is_active() {
            self.check_backlog()?;
        }
        let limits = self.limits.per_request();
        let reply =
            stage(spec.id, command, context, &mut self.data.broker, &self.range_table, limits);
        let mut batch = 0;
        let has_receivers = matches!(reply, Ok(Reply::Integer(1..)));
        if self.data.broker.has_staged() && has_receivers && self.would_be_repeated(session) {
            self.data.writer.note_effect();
            batch = self.data.writer.last_batch();
        }
        batch = batch.max(self.send_messages(reply.is_ok().then_some(batch)));
        Ok(CommandOutcome::Reply(reply?, batch))
    }

    /// Whether a router would repeat a message that subscribers have received, unless it is
    /// committed first. That needs a check of its own while a full disk rules out a journal.
    fn would_be_repeated(&mut self, session: &ShardSession) -> bool {
        self.is_replicated()
            && session.receipts.is_some_and(|id| self.data.writer.receipts().is_recording(id))
    }

    /// Sends the messages of a script or transaction, or drops them if it was aborted. They wait
    /// for all writes so far, which may include earlier ones in the same client's pipeline.
    ///
    /// A request without a receipt is repeated, so its messages must also wait for its receipt.
    /// Returns the batch that has it, or 0 if there are no messages.
    pub(super) fn finish_publishing(&mut self, is_applied: bool) -> BatchNo {
        let needs_receipt = is_applied
            && self.data.broker.has_staged()
            && self.data.writer.receipts().has_sessions()
            && !self.store().is_disk_exhausted();
        if needs_receipt {
            self.data.writer.note_effect();
        }
        let batch = self.send_messages(is_applied.then(|| self.data.writer.last_batch()));
        if needs_receipt { self.data.writer.last_batch() } else { batch }
    }

    /// Sends the staged messages once `batch` is released, or drops them if it is `None`. Returns
    /// the batch that the journal makes them wait for, or 0.
    fn send_messages(&mut self, batch: Option<BatchNo>) -> BatchNo {
        let messages = self.data.broker.take_staged();
        let Some(batch) = batch.filter(|_| !messages.is_empty()) else { return 0 };
        messages.iter().for_each(|message| self.data.publish(batch, message));
        self.metrics.published.inc_by(messages.len() as u64);
        self.data.journal.batch()
    }

    /// Opens a feed. Returns `None` while an earlier connection still has the ID.
    pub(crate) fn open_feed(&mut self, id: u64) -> Option<FeedEvents> {
        self.data.broker.open(id)
    }

    pub(crate) fn close_feed(&mut self, id: u64) {
        let broker = &mut self.data.broker;
        // A feed that has ended resumes at the next leader.
        let may_resume = !broker.has_ended()
            && broker.has_subscribers_on(id)
            && self.data.journal.expect_resumption();
        broker.deliveries.leave(id, may_resume, since_boot());
        broker.close(id);
        self.locks.woken.remove_feed(id, since_boot());
        self.data.trackers.track(id, Vec::new());
    }

    #[inline]
    pub(crate) const fn deliveries(&mut self) -> &mut Deliveries {
        &mut self.data.broker.deliveries
    }

    /// Returns the number of a checkpoint, if one must follow the events that a feed has now.
    pub(crate) fn take_checkpoint(&mut self, feed: u64) -> Option<u64> {
        let number = self.deliveries().take_checkpoint(feed)?;
        self.send_invalidations();
        Some(number)
    }

    /// When [`Self::cut_off_absent_feeds`] is due, measured since system boot.
    pub(crate) fn absence_deadline(&self) -> Option<Duration> {
        self.data.broker.deliveries.deadline().into_iter().chain(self.data.journal.deadline()).min()
    }

    /// Has the feeds that are not connected report a gap when they return. That holds once the
    /// returned batch is released, and [`Deliveries::forget_cut_off`] is due then.
    pub(crate) fn cut_off_absent_feeds(&mut self) -> BatchNo {
        let owns_ranges = self.may_own_ranges();
        let (broker, journal) = (&mut self.data.broker, &mut self.data.journal);
        broker.deliveries.cut_off_absent();
        broker.drop_backlog();
        journal.cut(&mut self.data.writer);
        // The others need the new position before the next failover.
        let position = journal.position(&mut self.data.writer);
        for (feed, number) in broker.last_syncs() {
            broker.sync(feed, number, owns_ranges, position);
        }
        self.store_awaited_feeds();
        self.data.journal.batch()
    }

    fn store_awaited_feeds(&mut self) {
        // The feeds that have ended are missing here, but the next leader needs them.
        if self.data.journal.is_active() && !self.data.broker.has_ended() {
            self.data.journal.store_feeds(&mut self.data.writer, self.data.broker.awaited_feeds());
        }
    }

    fn sync_feed(&mut self, feed: u64, number: u64) {
        if self.is_replicated() && self.data.broker.has_subscribers() {
            self.data.journal.renew(&mut self.data.writer, !self.data.broker.has_ended());
        }
        self.store_awaited_feeds();
        let position = self.data.journal.position(&mut self.data.writer);
        let owns_ranges = self.may_own_ranges();
        self.data.broker.sync(feed, number, owns_ranges, position);
        // Routers sync every second, so this doubles as the timer.
        self.data.broker.expire_backlog(since_boot());
        self.data.waiters.expire(since_boot());
    }

    /// Sends a feed's last event, because the process is shutting down.
    pub(crate) fn end_feed(&mut self, id: u64) {
        let owns_ranges = self.may_own_ranges();
        self.data.broker.end(id, owns_ranges);
        self.stop_serving_if_unheard();
    }

    /// Once its feeds have ended, the process must cause no keyspace event, not even by a read that
    /// expires a key. Routers send their commands to its successor instead.
    pub(super) fn stop_serving_if_unheard(&mut self) {
        let broker = &self.data.broker;
        if broker.has_ended() && broker.notified_classes.is_active() && self.may_own_ranges() {
            self.range_table.admission = Admission::Waiting(SHUTTING_DOWN.to_owned());
        }
    }

    /// A shard that is starting may own ranges that its table does not show yet.
    fn may_own_ranges(&self) -> bool {
        !self.range_table.ranges.is_empty() || self.range_table.admission != Admission::Admitted
    }

    pub(crate) fn handle_feed_request(&mut self, feed: u64, request: Request) {
        let broker = &mut self.data.broker;
        match request {
            Request::Count(topic, count) => broker.set_count(feed, &topic, count),
            Request::Start(predecessor) => broker.start(feed, predecessor),
            Request::Resume(position, predecessor) => {
                let messages = self.data.writer.receipts().messages_from(position);
                if !messages.is_some_and(|it| broker.resume(feed, self.data.journal.batch(), &it)) {
                    broker.start(feed, predecessor);
                }
            }
            Request::Sync(number) => self.sync_feed(feed, number),
            Request::Acknowledge(number) => broker.acknowledge(feed, number),
            Request::Cancel(number) => self.remove_waiter(WaiterId { feed, number }),
            Request::Join(router) => {
                let events = broker.relay.join(feed, router);
                broker.send_all(events);
            }
            Request::Listen(worker) => broker.relay.workers.insert(feed, worker),
            Request::Relay { to, payload } => {
                broker.send_all(broker.relay.forward(feed, to, payload, self.range_table.version));
            }
            Request::Track(prefixes) => self.data.trackers.track(feed, prefixes),
            Request::Settings(sent) => self.adopt_settings(feed, &sent),
        }
        self.wake_waiters();
    }

    /// Whether blocked or tracking clients wait for the open batch, whose commit then is urgent.
    pub(super) fn has_awaited_writes(&self) -> bool {
        self.data.waiters.has_writes() || self.data.trackers.has_writes()
    }

    /// Sends the invalidations for the writes so far. They leave once those writes are released.
    #[inline]
    pub(super) fn send_invalidations(&mut self) {
        if self.data.trackers.has_writes() {
            for (feed, event) in self.data.trackers.take_events() {
                self.data.broker.send(feed, self.data.writer.last_batch(), &event);
            }
        }
    }

    /// Sends the wake-ups for the writes so far. They leave once those writes are released.
    #[inline]
    pub(super) fn wake_waiters(&mut self) {
        let waiters = &mut self.data.waiters;
        if !waiters.has_writes() {
            return;
        }
        let writer = &mut self.data.writer;
        let wakeups = waiters.take_wakeups(|key, awaited| n_available(writer, key, awaited));
        let has_turns = self.range_table.version.allows(ring::Feature::WaitersFirst);
        for (waiter, point) in wakeups {
            self.data.broker.send(waiter.feed, writer.last_batch(), &Event::Wake(waiter.number));
            if has_turns && self.data.broker.is_started(waiter.feed) {
                self.locks.woken.add(waiter, point, since_boot());
            }
        }
    }

    /// Forgets a waiter that has its reply. If it has left its elements, the next one is woken.
    pub(super) fn remove_waiter(&mut self, waiter: WaiterId) {
        self.data.waiters.remove(waiter);
        self.wake_waiters();
        self.locks.woken.remove(waiter, since_boot());
    }
}

/// The number of elements that waiters can take from a key. If they cannot be counted, it is 1, so
/// that a waiter finds out whether its command fails.
fn n_available(writer: &mut Writer, key: &RecordKey, awaited: &Awaited) -> u64 {
    match writer.header(key, ReadMode::Blocking) {
        Ok((None, _)) => 0,
        Ok((Some(header), _)) => {
            let read = |key: &RecordKey| writer.get(key).ok()?.0?.value;
            count_available(key, header.kind, awaited, read).unwrap_or(1)
        }
        Err(_) => 1,
    }
}

/// Executes PUBLISH, SPUBLISH or PUBSUB, and stages its message.
pub(super) fn stage(
    id: Id,
    command: &Command,
    context: &RequestContext,
    broker: &mut Broker,
    range_table: &RangeTable,
    limits: Limits,
) -> Result<Reply, NotRun> {
    // In both cases, routers no longer expect messages from this process.
    if broker.has_ended() {
        return Err(NotRun::Refused(RangeRefusal::Loading(SHUTTING_DOWN.to_owned())));
    }
    if range_table.ranges.is_empty() {
        let moved = RangeRefusal::Moved { range: RingRange::FULL, epoch: 0, owner: None };
        return Err(NotRun::Refused(moved));
    }
    Ok(match id {
        Id::PubSub => broker.inspect(command, context.databases)?,
        _ => broker.execute(
            id,
            command,
            Namespace::of(context.databases),
            limits.max_atomic_bytes,
        )?,
    })
}
