//! Pure. Pub/sub: messages, a client's subscriptions, and the index that finds a message's
//! subscribers.

use std::borrow::Borrow;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

use super::{Audience, Namespace, Reply};
use crate::commands::{CommandSpec, Id, Rules};
use crate::{Command, PIECE_BYTES, Protocol, Rope, Value, encode, glob};

/// Maximum length of a channel's name, in bytes.
pub(super) const MAX_CHANNEL_BYTES: usize = 4_096;
/// Maximum length of a pattern, in bytes. The two limits bound the cost of a match.
pub(super) const MAX_PATTERN_BYTES: usize = 1_024;
/// Maximum memory for the subscriptions of one client, in bytes.
pub(super) const MAX_SUBSCRIPTION_BYTES: usize = 32 << 20;
/// The memory that a subscription is charged in addition to its name.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 128;
const TOO_MANY_PATTERNS: &str = "ERR the subscribed patterns take too long to match this channel; \
    subscribe to fewer or simpler ones, or use SPUBLISH";

/// The remaining pattern-matching steps of one operation. The default budget takes a few tenths of
/// a second to use up.
#[derive(Debug)]
pub struct MatchBudget(Cell<usize>);

impl Default for MatchBudget {
    fn default() -> Self {
        Self(Cell::new(glob::MAX_STEPS))
    }
}

/// The three independent kinds of names that clients can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicKind {
    /// The channels of SUBSCRIBE and PUBLISH.
    Channel,
    /// The patterns of PSUBSCRIBE, which match the channels of PUBLISH.
    Pattern,
    /// The channels of SSUBSCRIBE and SPUBLISH.
    ShardChannel,
}

impl TopicKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];

    /// Checks a name against the length limit of this kind.
    ///
    /// # Errors
    /// Returns the text of the error reply if the name is too long.
    pub fn check_length(self, name: &[u8]) -> Result<(), String> {
        let (what, limit) = match self {
            Self::Pattern => ("pattern", MAX_PATTERN_BYTES),
            Self::Channel | Self::ShardChannel => ("channel", MAX_CHANNEL_BYTES),
        };
        if name.len() <= limit {
            return Ok(());
        }
        Err(format!("ERR {what} is over the limit of {limit} bytes; use a shorter one"))
    }
}

/// One value for each [`TopicKind`].
#[derive(Clone, Debug, Default)]
struct ByKind<T>([T; TopicKind::ALL.len()]);

#[expect(clippy::indexing_slicing, reason = "there is an element for every discriminant")]
impl<T> ByKind<T> {
    const fn get(&self, kind: TopicKind) -> &T {
        &self.0[kind as usize]
    }

    const fn get_mut(&mut self, kind: TopicKind) -> &mut T {
        &mut self.0[kind as usize]
    }
}

/// A channel or a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The namespace of its subscribers.
    pub namespace: Namespace,
    /// What the name stands for.
    pub kind: TopicKind,
    /// The channel's name, or the pattern.
    pub name: Bytes,
}

impl Topic {
    /// A topic in the shared namespace.
    pub const fn shared(kind: TopicKind, name: Bytes) -> Self {
        Self { namespace: Namespace::SHARED, kind, name }
    }
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Who may receive it.
    pub audience: Audience,
    /// Whether it was published with SPUBLISH.
    pub is_sharded: bool,
    /// The channel's name.
    pub channel: Bytes,
    /// The content.
    pub payload: Bytes,
}

impl Message {
    /// Encodes everything but the channel and the payload.
    pub fn tag(&self) -> u32 {
        (self.audience.number() << 1) | u32::from(self.is_sharded)
    }

    /// The message with this [tag](Self::tag). Returns `None` if the tag is invalid.
    pub fn from_parts(tag: u32, channel: Bytes, payload: Bytes) -> Option<Self> {
        let audience = Audience::from_number(tag >> 1)?;
        Some(Self { audience, is_sharded: tag & 1 == 1, channel, payload })
    }

    /// Encodes the message for a subscriber of its channel, or of `pattern`.
    pub fn encode(&self, pattern: Option<&Bytes>, protocol: Protocol) -> Bytes {
        let mut out = BytesMut::with_capacity(self.channel.len() + self.payload.len() + 64);
        encode::aggregate_header(&mut out, protocol, b'>', 3 + usize::from(pattern.is_some()));
        encode::bulk(&mut out, self.name(pattern));
        for part in pattern.into_iter().chain([&self.channel, &self.payload]) {
            encode::bulk(&mut out, part);
        }
        out.freeze()
    }

    /// Like [`Self::encode`], but shares a long payload instead of copying it.
    pub fn to_rope(&self, pattern: Option<&Bytes>, protocol: Protocol) -> Rope {
        if self.payload.len() <= PIECE_BYTES {
            return self.encode(pattern, protocol).into();
        }
        let name = Bytes::from_static(self.name(pattern));
        let parts = [&name].into_iter().chain(pattern).chain([&self.channel, &self.payload]);
        let parts = parts.map(|part| Value::Bulk(Some(part.clone())));
        Rope::encode(Value::Push(parts.collect()), protocol)
    }

    const fn name(&self, pattern: Option<&Bytes>) -> &'static [u8] {
        match pattern {
            Some(_) => b"pmessage",
            None if self.is_sharded => b"smessage",
            None => b"message",
        }
    }
}

/// The topics that one client has subscribed to.
#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    namespace: Namespace,
    names: ByKind<BTreeSet<Bytes>>,
    n_bytes: usize,
}

/// The effect of a command that subscribes or unsubscribes.
#[derive(Debug)]
pub struct SubscriptionChange {
    /// Whether the topics were added, as opposed to removed.
    pub subscribes: bool,
    /// The topics whose state has changed.
    pub topics: Vec<Topic>,
    /// The encoded confirmations, one for each name in the command.
    pub reply: Bytes,
}

impl Subscriptions {
    /// Whether the command subscribes or unsubscribes.
    pub const fn are_changed_by(id: Id) -> bool {
        action(id).is_some()
    }

    /// The memory that the subscriptions use, in bytes. It is 0 only if there are none.
    #[inline]
    pub const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// The number of subscriptions of this kind.
    pub fn count(&self, kind: TopicKind) -> usize {
        self.names.get(kind).len()
    }

    /// Whether there are subscriptions, and they are in another namespace than this one.
    pub fn are_outside(&self, namespace: Namespace) -> bool {
        self.n_bytes > 0 && self.namespace != namespace
    }

    /// Whether `rules` forbid any of the subscriptions.
    pub fn are_forbidden_by(&self, rules: &Rules) -> bool {
        rules.has_patterns()
            && TopicKind::ALL.into_iter().any(|kind| {
                let mut names = self.names.get(kind).iter();
                names.any(|name| !rules.allows_channel(name, kind == TopicKind::Pattern))
            })
    }

    /// Executes a command that subscribes or unsubscribes. The `namespace` of the first
    /// subscription applies until the last one has ended.
    ///
    /// # Errors
    /// Returns the text of the error reply if a limit is exceeded. Nothing has changed then.
    pub fn execute(
        &mut self,
        id: Id,
        command: &Command,
        protocol: Protocol,
        namespace: Namespace,
    ) -> Result<SubscriptionChange, String> {
        if self.n_bytes == 0 {
            self.namespace = namespace;
        }
        let (kind, subscribes) = action(id).ok_or("ERR not a subscription command")?;
        let mut names: Vec<Bytes> = command.args().skip(1).map(Bytes::copy_from_slice).collect();
        if subscribes {
            self.check_limits(kind, &names)?;
        } else if names.is_empty() {
            names.extend(self.names.get(kind).iter().cloned());
        }
        let (mut reply, mut topics) = (BytesMut::new(), Vec::new());
        let verb = command.name().to_ascii_lowercase();
        let mut confirm = |name: Option<&Bytes>, count: usize| {
            encode::aggregate_header(&mut reply, protocol, b'>', 3);
            encode::bulk(&mut reply, &verb);
            Reply::value(name.cloned()).encode(&mut reply, protocol);
            Reply::count(count).encode(&mut reply, protocol);
        };
        if names.is_empty() {
            confirm(None, self.reported_count(kind));
        }
        for name in names {
            let has_changed = self.set(kind, &name, subscribes);
            confirm(Some(&name), self.reported_count(kind));
            topics.extend(has_changed.then_some(Topic { namespace: self.namespace, kind, name }));
        }
        Ok(SubscriptionChange { subscribes, topics, reply: reply.freeze() })
    }

    /// Removes all subscriptions, and returns their topics.
    pub fn take_all(&mut self) -> Vec<Topic> {
        let Self { namespace, names, .. } = std::mem::take(self);
        let kinds = TopicKind::ALL.into_iter().zip(names.0);
        kinds
            .flat_map(|(kind, of)| of.into_iter().map(move |name| Topic { namespace, kind, name }))
            .collect()
    }

    fn check_limits(&self, kind: TopicKind, names: &[Bytes]) -> Result<(), String> {
        names.iter().try_for_each(|name| kind.check_length(name))?;
        let new = names.iter().filter(|name| !self.names.get(kind).contains(*name));
        if self.n_bytes + new.map(charge).sum::<usize>() <= MAX_SUBSCRIPTION_BYTES {
            return Ok(());
        }
        Err(format!(
            "ERR a client's subscriptions are limited to {MAX_SUBSCRIPTION_BYTES} bytes; use \
             patterns or several connections"
        ))
    }

    /// Returns whether anything has changed.
    fn set(&mut self, kind: TopicKind, name: &Bytes, is_subscribed: bool) -> bool {
        let names = self.names.get_mut(kind);
        if is_subscribed && names.insert(name.clone()) {
            self.n_bytes += charge(name);
        } else if !is_subscribed && names.remove(name) {
            self.n_bytes -= charge(name);
        } else {
            return false;
        }
        true
    }

    /// The count in a confirmation. Redis counts shard channels separately.
    fn reported_count(&self, kind: TopicKind) -> usize {
        match kind {
            TopicKind::ShardChannel => self.count(kind),
            _ => self.count(TopicKind::Channel) + self.count(TopicKind::Pattern),
        }
    }
}

fn charge(name: &Bytes) -> usize {
    name.len() + SUBSCRIPTION_OVERHEAD_BYTES
}

/// The kind of topics that a command changes, and whether it subscribes.
const fn action(id: Id) -> Option<(TopicKind, bool)> {
    Some(match id {
        Id::Subscribe => (TopicKind::Channel, true),
        Id::Unsubscribe => (TopicKind::Channel, false),
        Id::PSubscribe => (TopicKind::Pattern, true),
        Id::PUnsubscribe => (TopicKind::Pattern, false),
        Id::SSubscribe => (TopicKind::ShardChannel, true),
        Id::SUnsubscribe => (TopicKind::ShardChannel, false),
        _ => return None,
    })
}

/// The reply to a RESP2 subscriber's command, or `None` if the command is handled as usual.
pub(super) fn reply_in_subscriber_mode(spec: &CommandSpec, command: &Command) -> Option<Reply> {
    match spec.id {
        Id::Ping if command.len() <= 2 => {
            let text = command.arg_bytes(1).unwrap_or_default();
            Some(Reply::Array(vec![Reply::text("pong"), Reply::Bulk(text)]))
        }
        Id::Ping | Id::Quit | Id::Reset => None,
        id if Subscriptions::are_changed_by(id) || !spec.accepts_arg_count(command.len()) => None,
        _ => {
            let allowed = "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET";
            let name = spec.name;
            let text =
                format!("ERR Can't execute '{name}': only {allowed} are allowed in this context");
            Some(Reply::Error(text.into()))
        }
    }
}

/// The subscribers of one topic, by ID.
pub type Subscribers<T> = BTreeMap<u64, T>;

/// The pattern that matches a message, or `None` for its channel, and that topic's subscribers.
type Match<'a, T> = (Option<&'a Bytes>, &'a Subscribers<T>);

/// The subscribers of the topics of one namespace and kind, by name.
type Topics<T> = BTreeMap<Bytes, Subscribers<T>>;

/// The subscribers of every topic. They are clients in a router, and routers in a shard.
#[derive(Debug)]
pub struct SubscriberIndex<T>(BTreeMap<Namespace, ByKind<Topics<T>>>);

impl<T> Default for SubscriberIndex<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> SubscriberIndex<T> {
    /// Adds or replaces a subscriber, or removes it if `value` is `None`. Returns the number of the
    /// topic's subscribers.
    pub fn set(&mut self, topic: &Topic, id: u64, value: Option<T>) -> usize {
        let kinds = self.0.entry(topic.namespace).or_default();
        let topics = kinds.get_mut(topic.kind);
        let subscribers = topics.entry(topic.name.clone()).or_default();
        match value {
            Some(value) => subscribers.insert(id, value),
            None => subscribers.remove(&id),
        };
        let count = subscribers.len();
        if count == 0 {
            topics.remove(&topic.name);
        }
        if kinds.0.iter().all(BTreeMap::is_empty) {
            self.0.remove(&topic.namespace);
        }
        count
    }

    /// Removes a subscriber from all topics.
    pub fn remove_all(&mut self, id: u64) {
        for topics in self.0.values_mut().flat_map(|kinds| &mut kinds.0) {
            topics.retain(|_, subscribers| {
                subscribers.remove(&id);
                !subscribers.is_empty()
            });
        }
        self.0.retain(|_, kinds| !kinds.0.iter().all(BTreeMap::is_empty));
    }

    /// An index of the topics of one subscriber.
    pub fn restricted_to(&self, id: u64) -> SubscriberIndex<&T> {
        let mut index = SubscriberIndex::default();
        for (topic, subscribers) in self.all() {
            if let Some(value) = subscribers.get(&id) {
                index.set(&topic, id, Some(value));
            }
        }
        index
    }

    /// Whether there are no subscribers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The topics of all namespaces, with their subscribers.
    pub fn all(&self) -> impl Iterator<Item = (Topic, &Subscribers<T>)> {
        self.0.iter().flat_map(|(&namespace, kinds)| {
            TopicKind::ALL.into_iter().flat_map(move |kind| {
                kinds.get(kind).iter().map(move |(name, subscribers)| {
                    (Topic { namespace, kind, name: name.clone() }, subscribers)
                })
            })
        })
    }

    /// The number of topics of this kind in all namespaces.
    pub fn count(&self, kind: TopicKind) -> usize {
        self.0.values().map(|kinds| kinds.get(kind).len()).sum()
    }

    /// The topics of one namespace and kind, by name. `None` if the namespace has no subscribers.
    pub fn topics(&self, namespace: Namespace, kind: TopicKind) -> Option<&Topics<T>> {
        self.0.get(&namespace).map(|kinds| kinds.get(kind))
    }

    /// The subscribers of the message's channel, then those of each matching pattern, within its
    /// audience. The message must have been admitted by [`Self::matching_within`].
    pub fn matching<'a>(&'a self, message: &'a Message) -> impl Iterator<Item = Match<'a, T>> {
        self.matching_within(message, MatchBudget(Cell::new(usize::MAX))).flatten()
    }

    /// Like [`Self::matching`], but charges the steps of matching to `budget`. Once that is
    /// exhausted, the items are the text of an error reply.
    pub fn matching_within<'a>(
        &'a self,
        message: &'a Message,
        budget: impl Borrow<MatchBudget> + 'a,
    ) -> impl Iterator<Item = Result<Match<'a, T>, &'static str>> {
        let kind = if message.is_sharded { TopicKind::ShardChannel } else { TopicKind::Channel };
        let reached = self.0.iter().filter(move |(it, _)| message.audience.includes(**it));
        let channels = reached.clone().map(move |(_, kinds)| kinds.get(kind));
        let exact = channels.filter_map(move |topics| topics.get(&message.channel));
        let patterns = reached
            .filter(move |_| !message.is_sharded)
            .flat_map(|(_, kinds)| kinds.get(TopicKind::Pattern))
            .filter_map(move |(pattern, found)| {
                match glob::matches(pattern, &message.channel, &budget.borrow().0) {
                    Ok(matches) => matches.then_some(Ok((Some(pattern), found))),
                    Err(_) => Some(Err(TOO_MANY_PATTERNS)),
                }
            });
        exact.map(|found| Ok((None, found))).chain(patterns)
    }
}
