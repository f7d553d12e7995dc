//! Shell. A worker's subscribers, waiters and tracking clients, and the feeds on which shards reach
//! them.
//!
//! A worker opens a feed to every shard when a client first needs one, or once a cluster setting
//! has been changed. It tells each shard its topics. Whenever it may have missed
//! an event, it disconnects its subscribers, and tells its tracking clients to drop their caches.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use planted::Bug;
use resp::Protocol;
use resp::redis::{Message, SubscriberIndex, SubscriptionChange, Topic, TopicKind};
use router_protocol::attempt::WaiterId;
use router_protocol::feed::{Event, Request};
use router_protocol::settings::legacy::Envelope;
use shell::rng::{OsRng, Rng as _};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::commands::blocking::Hint;
use crate::commands::tracking::Mode;
use crate::data::client::{Client, RequestOutcome};
use crate::data::thread::Thread;
use crate::data::upstream::Destination;
use crate::routing::table::Table;

mod caches;
mod coverage;
mod feed;
mod interests;

use caches::Caches;
use coverage::{Coverage, Delivery};
use feed::Feed;

/// During a handoff, a range is briefly claimed by no shard. After this long, its owner may be a
/// shard that the router does not know.
const MAX_HANDOFF_GAP: Duration = Duration::from_secs(1);

/// A feed and its task.
type RunningFeed = (Rc<Feed>, AbortOnDropHandle<()>);

/// Something that waits until the shards have answered `sync`.
struct Confirmation {
    sync: u64,
    then: Continuation,
}

enum Continuation {
    /// The reply to a change of subscriptions.
    Reply(Destination, Bytes),
    /// Learns whether every shard has answered.
    Task(oneshot::Sender<bool>),
}

/// The pub/sub and blocking state of one worker. The methods that take a client's ID or a
/// [`Destination`] are called while that client is borrowed, and touch no client.
pub(crate) struct Messaging {
    thread: Rc<Thread>,
    table: RefCell<Arc<Table>>,
    /// Identifies this worker's feeds. `None` until they are needed.
    feed_id: Cell<Option<u64>>,
    /// By the name of the shard.
    feeds: RefCell<BTreeMap<Arc<str>, RunningFeed>>,
    subscribers: RefCell<SubscriberIndex<Rc<Client>>>,
    /// Those that unsubscribe and those that subscribe, each in the order of their syncs.
    confirmations: RefCell<[VecDeque<Confirmation>; 2]>,
    last_sync: Cell<u64>,
    waiters: RefCell<BTreeMap<u64, Rc<Client>>>,
    last_waiter: Cell<u64>,
    /// The size of the messages that a feed has queued for subscribers since it last yielded.
    delivered_bytes: Cell<usize>,
    /// When to give up on the owner of a range that no known shard claims.
    unclaimed_until: Cell<Option<Instant>>,
    /// Since when there has been such a range.
    unclaimed_since: Cell<Option<Instant>>,
    pub(crate) caches: Caches,
    /// The prefixes for which the shards report writes.
    tracked: RefCell<Vec<Bytes>>,
    /// The settings that the shards have been sent.
    settings: RefCell<Envelope>,
}

impl Messaging {
    pub(crate) fn new(thread: Rc<Thread>) -> Rc<Self> {
        Rc::new(Self {
            caches: Caches::new(Rc::clone(&thread)),
            thread,
            table: RefCell::default(),
            feed_id: Cell::default(),
            feeds: RefCell::default(),
            subscribers: RefCell::default(),
            confirmations: RefCell::default(),
            last_sync: Cell::default(),
            waiters: RefCell::default(),
            delivered_bytes: Cell::default(),
            last_waiter: Cell::default(),
            unclaimed_until: Cell::default(),
            unclaimed_since: Cell::default(),
            tracked: RefCell::default(),
            settings: RefCell::default(),
        })
    }

    /// Follows a new table.
    pub(crate) fn install(self: &Rc<Self>, table: &Arc<Table>) {
        let previous = self.table.replace(Arc::clone(table));
        self.spread_settings();
        if previous.has_same_routes(table) {
            return;
        }
        let was_complete = previous.is_complete();
        if was_complete != table.is_complete() {
            self.unclaimed_until.set(was_complete.then(|| self.deadline()));
            self.unclaimed_since.set(was_complete.then(|| self.thread.now()));
        }
        let Some(id) = self.feed_id.get() else { return };
        self.open_feeds(id);
        for feed in self.feeds() {
            let is_listed = table.shards.iter().any(|shard| shard.name == feed.name());
            // A shard that has left may still have messages on their way.
            let last_sync = feed.last_sync.get().unwrap_or_else(|| self.last_sync.get() + 1);
            feed.last_sync.set((!is_listed).then_some(last_sync));
        }
        self.sync();
        self.hint_waiters();
        self.settle();
    }

    /// Closes the feeds, because the router is stopping.
    pub(crate) fn stop(&self) {
        self.feeds.take();
    }

    /// Enforces the deadlines for unreachable shards.
    pub(crate) fn tick(&self, now: Instant) {
        for feed in self.feeds() {
            let delivery = feed.coverage.borrow_mut().on_tick(now);
            self.enforce(delivery, &feed.name());
        }
        if self.unclaimed_until.get().is_some_and(|until| until <= now) {
            self.unclaimed_until.set(None);
            self.enforce(Delivery::InDoubt, "unknown");
        }
        self.settle();
        if !self.caches.is_empty() {
            let is_unclaimed =
                self.unclaimed_since.get().is_some_and(|it| it + MAX_HANDOFF_GAP <= now);
            if is_unclaimed || !self.hears_all_shards() {
                self.flush_caches();
            }
            self.caches.tick();
        }
    }

    /// Waits until all earlier requests are in effect. Yields false if some shard is out of reach.
    pub(crate) fn synced(self: &Rc<Self>) -> impl Future<Output = bool> + use<> {
        self.start();
        let (sender, is_complete) = oneshot::channel();
        let confirmation = Confirmation { sync: self.sync(), then: Continuation::Task(sender) };
        let [_, subscribing] = &mut *self.confirmations.borrow_mut();
        subscribing.push_back(confirmation);
        async { is_complete.await.unwrap_or(false) }
    }

    /// Sends the router's settings to all present and future shards, unless it has done so already.
    pub(crate) fn spread_settings(self: &Rc<Self>) {
        let Some(version) = self.table.borrow().document.as_ref().map(|it| it.version()) else {
            return;
        };
        let settings = Envelope::of(&self.thread.router.settings.record(), version);
        if self.settings.replace(settings.clone()) != settings {
            self.start();
            self.broadcast(&Request::Settings(settings));
        }
    }

    /// Sets the tracking mode of the client with this ID, and asks the shards for what it needs.
    pub(crate) fn set_tracking(&self, id: u64, client: &Rc<Client>, mode: Option<&Mode>) {
        self.caches.set(id, client, mode);
        let wanted = self.caches.wanted_prefixes();
        if self.tracked.replace(wanted.clone()) != wanted {
            self.broadcast(&Request::Track(wanted));
        }
    }

    /// Whether every shard of the table has a running feed from its current address.
    fn hears_all_shards(&self) -> bool {
        self.feeds
            .borrow()
            .values()
            .all(|(feed, _)| feed.last_sync.get().is_some() || feed.is_current())
    }

    fn flush_caches(&self) {
        if !planted::is(Bug::GapKeepsCaches) {
            self.caches.flush_all();
        }
    }

    /// Applies a change of a client's subscriptions, and replies once the shards know of it.
    pub(crate) fn change(self: &Rc<Self>, id: u64, change: SubscriptionChange, to: Destination) {
        let SubscriptionChange { subscribes, topics, reply } = change;
        self.start();
        self.update(id, topics, subscribes.then_some(&to.client));
        let sync = self.sync();
        let [unsubscribing, subscribing] = &mut *self.confirmations.borrow_mut();
        let queue = if subscribes { subscribing } else { unsubscribing };
        queue.push_back(Confirmation { sync, then: Continuation::Reply(to, reply) });
    }

    /// Adds `client` to the topics, or removes the client with this ID if it is `None`.
    pub(crate) fn update(&self, id: u64, topics: Vec<Topic>, client: Option<&Rc<Client>>) {
        let mut subscribers = self.subscribers.borrow_mut();
        for topic in topics {
            let count = subscribers.set(&topic, id, client.cloned());
            self.broadcast(&Request::Count(topic, count as u64));
        }
        for (kind, gauge) in TopicKind::ALL.into_iter().zip(&self.thread.counters.topics) {
            gauge.set(subscribers.count(kind));
        }
    }

    /// Registers a client that is about to send its first attempt.
    pub(crate) fn add_waiter(self: &Rc<Self>, client: &Rc<Client>) -> WaiterId {
        let number = self.last_waiter.get() + 1;
        self.last_waiter.set(number);
        self.waiters.borrow_mut().insert(number, Rc::clone(client));
        WaiterId { feed: self.start(), number }
    }

    pub(crate) fn remove_waiter(&self, waiter: WaiterId) {
        self.waiters.borrow_mut().remove(&waiter.number);
    }

    /// Removes a waiter from a shard, so that the next wake-up there is not spent on it.
    pub(crate) fn cancel(&self, waiter: WaiterId, shard: &str) {
        if let Some((feed, _)) = self.feeds.borrow().get(shard) {
            feed.send(&Request::Cancel(waiter.number).encode());
        }
    }

    /// Opens the feeds unless they are open, and returns their ID.
    fn start(self: &Rc<Self>) -> u64 {
        self.feed_id.get().unwrap_or_else(|| {
            let id = OsRng.next_u64();
            self.feed_id.set(Some(id));
            self.open_feeds(id);
            id
        })
    }

    /// Gives every shard of the table a feed with its current address.
    fn open_feeds(self: &Rc<Self>, id: u64) {
        let (table, mut feeds) = (self.table.borrow(), self.feeds.borrow_mut());
        for shard in &table.shards {
            let (feed, _) = feeds.entry(Arc::clone(&shard.name)).or_insert_with(|| {
                let has_subscribers = !self.subscribers.borrow().is_empty();
                let coverage = Coverage::new(has_subscribers, self.deadline());
                let feed = Rc::new(Feed::new(id, shard.clone(), coverage));
                let task = tokio::task::spawn_local(Rc::clone(&feed).run(Rc::clone(self)));
                (feed, AbortOnDropHandle::new(task))
            });
            feed.set_shard(shard);
        }
    }

    fn feeds(&self) -> Vec<Rc<Feed>> {
        self.feeds.borrow().values().map(|(feed, _)| Rc::clone(feed)).collect()
    }

    /// Until when to wait for a shard that is not reachable now.
    fn deadline(&self) -> Instant {
        self.thread.now() + self.thread.config.retry_timeout
    }

    fn broadcast(&self, request: &Request) {
        let frame = request.encode();
        self.feeds.borrow().values().for_each(|(feed, _)| feed.send(&frame));
    }

    /// Asks every shard to confirm all requests so far, and returns the number of that sync.
    fn sync(&self) -> u64 {
        let number = self.last_sync.get() + 1;
        self.last_sync.set(number);
        self.broadcast(&Request::Sync(number));
        number
    }

    /// Sends the first requests on a new connection.
    fn on_connected(&self, feed: &Feed) {
        let settings = self.settings.borrow().clone();
        if settings != Envelope::default() {
            feed.send(&Request::Settings(settings).encode());
        }
        if !self.caches.is_empty() {
            feed.send(&Request::Track(self.tracked.borrow().clone()).encode());
        }
        for (topic, clients) in self.subscribers.borrow().all() {
            feed.send(&Request::Count(topic, clients.len() as u64).encode());
        }
        feed.send(&feed.coverage.borrow().start_request().encode());
        feed.send(&Request::Sync(self.last_sync.get()).encode());
    }

    fn on_event(&self, feed: &Rc<Feed>, event: Event) {
        match event {
            Event::Message(message, number) => {
                feed.coverage.borrow_mut().on_message(number);
                self.deliver(&message);
            }
            Event::Wake(number) => match self.waiters.borrow().get(&number) {
                Some(client) => client.hint(Hint::Woken),
                None => feed.send(&Request::Cancel(number).encode()),
            },
            Event::Started { is_continuous } => {
                let delivery = feed.coverage.borrow_mut().on_started(is_continuous);
                self.enforce(delivery, &feed.name());
                self.hint_waiters();
                // A shard replays messages, but not invalidations.
                self.flush_caches();
            }
            Event::Invalidated { origin, database, keys } => {
                self.caches.invalidate(origin, database, &keys);
            }
            Event::Flushed => self.caches.flush_all(),
            Event::Checkpoint(number) => feed.acknowledge(number, self.caches.redirections()),
            Event::Synced { number, owns_ranges, position } => {
                feed.coverage.borrow_mut().on_synced(number, owns_ranges, position);
                self.settle();
            }
            Event::Ended(predecessor) => {
                feed.coverage.borrow_mut().on_ended(predecessor, self.deadline());
            }
            // Only the feed of `peers::link` joins the relay.
            Event::Routers(_) | Event::Relayed { .. } => {}
        }
    }

    fn on_closed(&self, feed: &Feed) {
        let delivery = feed.coverage.borrow_mut().on_closed(self.deadline());
        self.enforce(delivery, &feed.name());
        self.settle();
    }

    fn deliver(&self, message: &Message) {
        let receives = |client: &&Rc<Client>| {
            let state = client.state.borrow();
            // A closed client is still listed, and would cost a copy for each of its patterns.
            state.connection.is_open()
                && state.session.rights().receives(&message.channel, &message.payload)
        };
        for (pattern, clients) in self.subscribers.borrow().matching(message) {
            let (mut resp2, mut resp3) = (None, None);
            for client in clients.values().filter(receives) {
                let protocol = client.state.borrow().session.protocol();
                let encoded = if protocol == Protocol::Resp3 { &mut resp3 } else { &mut resp2 };
                let encoded = encoded.get_or_insert_with(|| message.to_rope(pattern, protocol));
                client.deliver(encoded);
                self.delivered_bytes.update(|n_bytes| n_bytes + encoded.n_bytes());
                self.thread.counters.messages_delivered.add(1);
            }
        }
    }

    fn hint_waiters(&self) {
        self.waiters.borrow().values().for_each(|client| client.hint(Hint::Rerouted));
    }

    /// Drops the finished feeds of shards that have left, and sends the confirmations that are due.
    fn settle(&self) {
        for feed in self.feeds().iter().filter(|feed| feed.is_finished()) {
            self.feeds.borrow_mut().remove(&feed.name());
            if !feed.coverage.borrow().is_silent() {
                self.flush_caches();
            }
            self.enforce(feed.coverage.borrow().if_dropped(), &feed.name());
        }
        let (feeds, mut due) = (self.feeds(), Vec::new());
        for (queue, subscribes) in self.confirmations.borrow_mut().iter_mut().zip([false, true]) {
            let n_due = queue.partition_point(|it| {
                !feeds.iter().any(|feed| feed.coverage.borrow().delays(it.sync, subscribes))
            });
            due.extend(queue.drain(..n_due));
        }
        for Confirmation { then, .. } in due {
            match then {
                Continuation::Reply(to, reply) => {
                    if to.client.complete(to.sequence, to.part, RequestOutcome::Reply(reply.into()))
                    {
                        to.client.flush();
                    }
                }
                Continuation::Task(task) => drop(task.send(self.hears_all_shards())),
            }
        }
    }

    /// Disconnects all subscribers if they may have missed a message from `shard`.
    fn enforce(&self, delivery: Delivery, shard: &str) {
        if delivery == Delivery::Complete || planted::is(Bug::GapKeepsSubscribers) {
            return;
        }
        let subscribers = self.subscribers.borrow();
        let clients = subscribers.all().flat_map(|(_, clients)| clients.values());
        let clients = clients.filter(|client| client.disconnect()).count();
        if clients > 0 {
            tracing::warn!(
                shard,
                clients,
                "disconnected subscribers that may have missed messages"
            );
            self.thread.counters.subscribers_disconnected.add(clients);
        }
    }
}
