//! Pure. Passes published messages to the feeds of the routers that have subscribers for them.
//!
//! A process can publish before a router has connected to it, for example just after an election.
//! It therefore keeps its first messages in a backlog, and replays them to routers that are late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use commands::CommandError;
use resp::Command;
use resp::commands::{Id, arity_error, is_channel_visible, unknown_subcommand_error};
use resp::redis::{
    Audience, DATABASES, EventClasses, Glob, KeyEvent, MatchBudget, Message, Namespace,
    OwnDatabases, Reply, SubscriberIndex, Subscribers, Topic, TopicKind, check_not_sentinel_event,
};
use router_protocol::feed::{Event, Predecessor};
use store::BatchNo;
use tokio::sync::mpsc;

use super::deliveries::Deliveries;
use super::relay::Relay;

/// The backlog is dropped once it is larger than this.
const MAX_BACKLOG_BYTES: usize = 32 << 20;
/// The backlog is dropped this long after its first message.
const MAX_BACKLOG_AGE: Duration = Duration::from_secs(30);

const PUBSUB_HELP: [&str; 7] = [
    "PUBSUB <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CHANNELS [<pattern>]: List the channels that have subscribers.",
    "NUMSUB [<channel> ...]: Count the subscribers of each channel.",
    "NUMPAT: Count the patterns that have subscribers.",
    "SHARDCHANNELS [<pattern>]: List the shard channels that have subscribers.",
    "SHARDNUMSUB [<channel> ...]: Count the subscribers of each shard channel.",
    "HELP: Print this help.",
];

/// Encoded events, each with the batch that must be released before it is sent. The connection
/// empties the channel whenever it runs, and limits its own buffer.
pub(crate) type FeedEvents = mpsc::UnboundedReceiver<(BatchNo, Bytes)>;

/// The place of a process in the sequence of those that have run its shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Succession {
    /// The Raft term in which the process leads. `None` if the shard is unreplicated.
    pub(crate) term: Option<u64>,
    /// Whether the shard owned no range when the process started.
    pub(crate) started_empty: bool,
}

impl Succession {
    fn follows(self, predecessor: Predecessor) -> bool {
        match predecessor {
            Predecessor::Empty => self.started_empty,
            Predecessor::Leader(term) => self.term.is_some() && self.term == term.checked_add(1),
        }
    }
}

struct Feed {
    events: mpsc::UnboundedSender<(BatchNo, Bytes)>,
    is_started: bool,
    has_subscribed: bool,
    acknowledges: bool,
    /// The number in its latest sync.
    last_sync: u64,
}

/// Every message that the process has published.
#[derive(Default)]
struct Backlog {
    messages: Vec<(BatchNo, Message)>,
    n_bytes: usize,
    first_at: Option<Duration>,
    /// The closed feeds that may have received some of the messages. A replay would repeat those.
    former_feeds: BTreeSet<u64>,
}

/// The feeds of one shard, and their subscriptions.
pub(crate) struct Broker {
    pub(crate) succession: Succession,
    pub(super) relay: Relay,
    pub(crate) deliveries: Deliveries,
    /// The keyspace events that commands emit, which are those that any database publishes.
    pub(crate) notified_classes: EventClasses,
    /// The keyspace events that each database publishes.
    classes_by_database: [EventClasses; DATABASES as usize],
    feeds: BTreeMap<u64, Feed>,
    /// For each topic, the number of subscribers behind each feed.
    index: SubscriberIndex<u64>,
    backlog: Option<Backlog>,
    max_backlog_bytes: usize,
    /// The messages of the running script or transaction, and their size.
    staged: (Vec<Message>, usize),
    /// Whether the routers have been promised that no message follows.
    has_ended: bool,
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            succession: Succession::default(),
            relay: Relay::default(),
            deliveries: Deliveries::default(),
            notified_classes: EventClasses::default(),
            classes_by_database: Default::default(),
            feeds: BTreeMap::new(),
            index: SubscriberIndex::default(),
            backlog: Some(Backlog::default()),
            max_backlog_bytes: MAX_BACKLOG_BYTES,
            staged: Default::default(),
            has_ended: false,
        }
    }
}

impl Broker {
    pub(crate) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Opens a feed. Returns `None` while an earlier connection still has the ID.
    pub(crate) fn open(&mut self, id: u64) -> Option<FeedEvents> {
        if self.feeds.contains_key(&id) {
            return None;
        }
        let (events, receiver) = mpsc::unbounded_channel();
        self.feeds.insert(
            id,
            Feed {
                events,
                is_started: false,
                has_subscribed: false,
                acknowledges: false,
                last_sync: 0,
            },
        );
        Some(receiver)
    }

    pub(crate) fn close(&mut self, id: u64) {
        if self.feeds.remove(&id).is_some_and(|feed| feed.is_started)
            && let Some(backlog) = self.backlog.as_mut().filter(|it| !it.messages.is_empty())
        {
            backlog.former_feeds.insert(id);
        }
        self.index.remove_all(id);
        let events = self.relay.leave(id);
        self.send_all(events);
    }

    pub(crate) fn set_count(&mut self, id: u64, topic: &Topic, count: u64) {
        self.feeds.entry(id).and_modify(|feed| feed.has_subscribed = true);
        self.index.set(topic, id, (count > 0).then_some(count));
    }

    /// Handles an acknowledgement. The first one shows that the router sends them.
    pub(super) fn acknowledge(&mut self, id: u64, number: u64) {
        self.feeds.entry(id).and_modify(|feed| feed.acknowledges = true);
        self.deliveries.acknowledge(id, number);
    }

    /// Returns whether the feed acknowledges its deliveries.
    fn mark_started(&mut self, id: u64) -> bool {
        let Some(feed) = self.feeds.get_mut(&id) else { return false };
        feed.is_started = true;
        if feed.acknowledges {
            self.deliveries.join(id);
        }
        feed.acknowledges
    }

    /// Starts a feed's messages, and replays the backlog if that leaves no gap after `predecessor`.
    pub(crate) fn start(&mut self, id: u64, predecessor: Option<Predecessor>) {
        // A new shard knows no feeds to wait for, so its messages may have been overtaken by now.
        let is_late = self.mark_started(id) && predecessor == Some(Predecessor::Empty);
        let follows = predecessor.is_some_and(|it| self.succession.follows(it));
        let backlog = self.backlog.as_ref().filter(|it| follows && !it.former_feeds.contains(&id));
        let missed = backlog.and_then(|backlog| self.wanted_by(id, &backlog.messages));
        let missed = missed.filter(|missed| missed.is_empty() || !is_late);
        self.send(id, 0, &Event::Started { is_continuous: missed.is_some() });
        for (batch, message) in missed.into_iter().flatten() {
            self.send(id, *batch, &Event::Message(message.clone(), None));
        }
    }

    /// Starts a feed's messages with these from the journal, once `batch` is released. Returns
    /// false, and does nothing, if matching them takes too long.
    pub(crate) fn resume(&mut self, id: u64, batch: BatchNo, messages: &[(u64, Message)]) -> bool {
        let Some(missed) = self.wanted_by(id, messages) else { return false };
        self.mark_started(id);
        self.send(id, 0, &Event::Started { is_continuous: true });
        for (number, message) in missed {
            self.send(id, batch, &Event::Message(message.clone(), Some(*number)));
        }
        true
    }

    /// Those of the messages that a feed has subscribers for, or `None` if finding them takes too
    /// long. PUBLISH has not checked them against the patterns of a feed that came later.
    fn wanted_by<'a>(
        &self,
        id: u64,
        messages: &'a [(u64, Message)],
    ) -> Option<Vec<&'a (u64, Message)>> {
        // Restricting the index visits the subscriptions of all feeds.
        if messages.is_empty() {
            return Some(Vec::new());
        }
        let topics = self.index.restricted_to(id);
        let (budget, mut missed) = (MatchBudget::default(), Vec::new());
        for published @ (_, message) in messages {
            // Try every pattern even after a match, because the router will do so without a limit.
            let matches: Result<Vec<_>, _> = topics.matching_within(message, &budget).collect();
            if !matches.ok()?.is_empty() {
                missed.push(published);
            }
        }
        Some(missed)
    }

    /// Stops publishing, and tells the feed what the next process must follow. An unreplicated
    /// shard that owns ranges has nothing to say, because its restarts are not numbered.
    pub(crate) fn end(&mut self, id: u64, owns_ranges: bool) {
        self.has_ended = true;
        let leader = self.succession.term.map(Predecessor::Leader);
        if let Some(predecessor) = if owns_ranges { leader } else { Some(Predecessor::Empty) } {
            self.send(id, 0, &Event::Ended(predecessor));
        }
    }

    /// Sends an event once `batch` is released, unless the feed has not started.
    pub(crate) fn send(&self, id: u64, batch: BatchNo, event: &Event) {
        self.send_frame(id, batch, event.encode());
    }

    /// Sends events that depend on no write, each to the feed with its ID.
    pub(super) fn send_all(&self, events: impl IntoIterator<Item = (u64, Event)>) {
        events.into_iter().for_each(|(id, event)| self.send(id, 0, &event));
    }

    fn send_frame(&self, id: u64, batch: BatchNo, frame: Bytes) {
        if let Some(feed) = self.feeds.get(&id).filter(|feed| feed.is_started) {
            // The receiver is dropped only together with the feed.
            let _ = feed.events.send((batch, frame));
        }
    }

    /// Executes PUBLISH or SPUBLISH. Messages are staged, up to `max_bytes` in total, until
    /// [`Self::take_staged`].
    pub(crate) fn execute(
        &mut self,
        id: Id,
        command: &Command,
        namespace: Namespace,
        max_bytes: usize,
    ) -> Result<Reply, CommandError> {
        let [channel, payload] = [1, 2].map(|index| command.arg_bytes(index).unwrap_or_default());
        TopicKind::Channel.check_length(&channel).map_err(CommandError::limit)?;
        check_not_sentinel_event(&channel).map_err(CommandError::limit)?;
        let audience = Audience::Namespace(namespace);
        let message = Message { audience, is_sharded: id == Id::SPublish, channel, payload };
        self.staged.1 += size(&message);
        if self.staged.1 > max_bytes {
            let text = format!("ERR at most {max_bytes} bytes can be published at once; send less");
            return Err(CommandError::limit(text));
        }
        let mut receivers = 0_usize;
        for found in self.index.matching_within(&message, MatchBudget::default()) {
            let (_, feeds) = found.map_err(CommandError::limit)?;
            receivers = receivers.saturating_add(total(feeds));
        }
        self.staged.0.push(message);
        Ok(Reply::count(receivers))
    }

    pub(crate) const fn has_staged(&self) -> bool {
        !self.staged.0.is_empty()
    }

    /// Removes the staged messages, which the caller publishes or drops.
    pub(crate) fn take_staged(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.staged).0
    }

    /// Stages the messages of a keyspace event, like those of [`Self::execute`].
    pub(crate) fn stage_event(&mut self, event: &KeyEvent) {
        self.staged.0.extend(event.messages(self.classes_in(event.database)));
    }

    /// Sets the keyspace events of each database. Returns whether some database that publishes any
    /// has changed.
    pub(crate) fn set_notified_classes(&mut self, classes_in: impl Fn(u8) -> EventClasses) -> bool {
        let mut has_new_events = false;
        for (classes, database) in self.classes_by_database.iter_mut().zip(0..) {
            let new = classes_in(database);
            has_new_events |= std::mem::replace(classes, new) != new && new.is_active();
        }
        self.notified_classes = self.classes_of_any_database();
        has_new_events
    }

    pub(crate) fn classes_in(&self, database: u8) -> EventClasses {
        self.classes_by_database.get(usize::from(database)).copied().unwrap_or_default()
    }

    pub(crate) fn classes_of_any_database(&self) -> EventClasses {
        let active = self.classes_by_database.into_iter().filter(|classes| classes.is_active());
        active.fold(EventClasses::default(), |all, classes| all | classes)
    }

    /// Records that the backlog lacks messages, so that no late router can have a complete replay.
    pub(crate) fn drop_backlog(&mut self) {
        self.backlog = None;
    }

    pub(crate) fn is_started(&self, id: u64) -> bool {
        self.feeds.get(&id).is_some_and(|feed| feed.is_started)
    }

    /// Whether any feed has a subscriber.
    pub(crate) fn has_subscribers(&self) -> bool {
        !self.index.is_empty()
    }

    /// Also counts the feeds that may yet resume.
    pub(crate) fn may_have_subscribers(&self) -> bool {
        self.has_subscribers() || self.deliveries.absent().next().is_some()
    }

    /// Whether this feed has a subscriber.
    pub(super) fn has_subscribers_on(&self, id: u64) -> bool {
        self.index.all().any(|(_, feeds)| feeds.contains_key(&id))
    }

    /// Whether a message may have a subscriber.
    pub(crate) fn is_wanted(&self, message: &Message) -> bool {
        self.index.matching_within(message, MatchBudget::default()).next().is_some()
    }

    /// The feeds that a new leader would have to wait for, in ascending order.
    pub(super) fn awaited_feeds(&self) -> Vec<u64> {
        let open = self.feeds.iter().filter(|(_, feed)| feed.acknowledges && feed.has_subscribed);
        let all: BTreeSet<u64> = open.map(|(id, _)| *id).chain(self.deliveries.absent()).collect();
        all.into_iter().collect()
    }

    /// Answers a sync. `journal` is the position, and the batch from which on it is valid.
    pub(super) fn sync(
        &mut self,
        id: u64,
        number: u64,
        owns_ranges: bool,
        journal: Option<(u64, BatchNo)>,
    ) {
        let Some(feed) = self.feeds.get_mut(&id) else { return };
        feed.last_sync = number;
        // The feeds without subscribers need not wait for a commit.
        let (position, batch) = journal.filter(|_| feed.has_subscribed).unzip();
        self.send(id, batch.unwrap_or(0), &Event::Synced { number, owns_ranges, position });
    }

    /// The feeds that have had a subscriber, each with the number in its latest sync.
    pub(super) fn last_syncs(&self) -> Vec<(u64, u64)> {
        let subscribed = self.feeds.iter().filter(|(_, feed)| feed.has_subscribed);
        subscribed.map(|(id, feed)| (*id, feed.last_sync)).collect()
    }

    /// Sends a message once `batch` is released. `number` is its place in the journal.
    pub(crate) fn publish(
        &mut self,
        batch: BatchNo,
        message: &Message,
        number: Option<u64>,
        now: impl Fn() -> Duration,
    ) {
        let matches = self.index.matching_within(message, MatchBudget::default());
        let Ok(matches) = matches.collect::<Result<Vec<_>, _>>() else {
            // PUBLISH is refused in this case. An event cannot be, so the routers learn of a gap.
            self.drop_backlog();
            let gap = Event::Started { is_continuous: false };
            return self.feeds.keys().for_each(|id| self.send(*id, 0, &gap));
        };
        let feeds: BTreeSet<u64> = matches.iter().flat_map(|it| it.1.keys().copied()).collect();
        if !feeds.is_empty() {
            let frame = Event::Message(message.clone(), number).encode();
            for id in feeds {
                self.send_frame(id, batch, frame.clone());
                self.deliveries.add(id);
            }
        }
        self.deliveries.add_for_absent();
        if let Some(backlog) = &mut self.backlog {
            backlog.push(batch, message, now());
            self.expire_backlog(now());
        }
    }

    /// Lowers the size at which the backlog is dropped.
    pub(crate) fn limit_backlog(&mut self, n_bytes: usize) {
        self.max_backlog_bytes = n_bytes.min(MAX_BACKLOG_BYTES);
    }

    pub(crate) fn expire_backlog(&mut self, now: Duration) {
        self.backlog.take_if(|backlog| {
            backlog.n_bytes > self.max_backlog_bytes
                || backlog.first_at.is_some_and(|first_at| first_at + MAX_BACKLOG_AGE <= now)
        });
    }

    /// Executes PUBSUB for a user who is confined to `databases`.
    pub(crate) fn inspect(
        &self,
        command: &Command,
        databases: Option<OwnDatabases>,
    ) -> Result<Reply, CommandError> {
        let word = command.arg(1).unwrap_or_default();
        let subcommand = String::from_utf8_lossy(word).to_ascii_lowercase();
        let is_sharded = subcommand.starts_with("shard");
        let kind = if is_sharded { TopicKind::ShardChannel } else { TopicKind::Channel };
        let namespace = Namespace::of(databases);
        let channels = self.index.topics(namespace, kind);
        match (subcommand.as_str(), command.len()) {
            ("channels" | "shardchannels", 2 | 3) => {
                let (glob, mut found) = (Glob::new(command.arg(2).unwrap_or(b"*")), Vec::new());
                let is_visible =
                    |name: &&Bytes| databases.is_none_or(|own| is_channel_visible(name, own.set));
                for channel in channels.into_iter().flat_map(BTreeMap::keys).filter(is_visible) {
                    found.extend(glob.matches(channel)?.then(|| Reply::Bulk(channel.clone())));
                }
                Ok(Reply::Array(found))
            }
            ("numsub" | "shardnumsub", _) => {
                let names = (2..command.len()).filter_map(|index| command.arg_bytes(index));
                let counts = names.flat_map(|name| {
                    let count = channels.and_then(|it| it.get(&name)).map_or(0, total);
                    [Reply::Bulk(name), Reply::count(count)]
                });
                Ok(Reply::Array(counts.collect()))
            }
            ("numpat", 2) => {
                let patterns = self.index.topics(namespace, TopicKind::Pattern);
                Ok(Reply::count(patterns.map_or(0, BTreeMap::len)))
            }
            ("help", 2) => Ok(Reply::Array(PUBSUB_HELP.map(Reply::Simple).to_vec())),
            ("channels" | "shardchannels" | "numpat" | "help", _) => {
                Err(arity_error(&format!("pubsub|{subcommand}")).into())
            }
            _ => Err(unknown_subcommand_error("pubsub", word).into()),
        }
    }
}

impl Backlog {
    fn push(&mut self, batch: BatchNo, message: &Message, now: Duration) {
        self.first_at.get_or_insert(now);
        self.n_bytes += size(message);
        // Copy, because a slice would keep a whole read buffer alive.
        let [channel, payload] =
            [&message.channel, &message.payload].map(|part| Bytes::copy_from_slice(part));
        self.messages.push((batch, Message { channel, payload, ..*message }));
    }
}

fn size(message: &Message) -> usize {
    size_of::<Message>() + message.channel.len() + message.payload.len()
}

/// The number of clients behind all feeds.
fn total(feeds: &Subscribers<u64>) -> usize {
    let sum = feeds.values().fold(0_u64, |sum, count| sum.saturating_add(*count));
    usize::try_from(sum).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
