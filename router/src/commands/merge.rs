//! Pure. Scatter-gather for multi-key commands and transactions: splits them into one part per
//! shard, and merges the replies in key order.

use bytes::{Bytes, BytesMut};
use resp::commands::{CommandSpec, Keys, Kind, Spread};
use resp::redis::{Reply, Session, Transaction, WatchedKey};
use resp::{Command, Protocol, Rope, Value};
use ring::{KeyHash, Point};
use router_protocol::feed::point_of;
use router_protocol::{exec, first_key};

use crate::error_replies::{UNEXPECTED_REPLY, error_with_note, merge_error};

pub(crate) const OK: Value = Value::Simple(Bytes::from_static(b"OK"));

/// The memory that a [`Gather`] takes for each key, besides the command.
pub(crate) const KEY_BYTES: usize = 128;

/// The index of a key within a [`Gather`].
pub(crate) type KeyIndex = u32;

#[derive(Debug)]
enum Original {
    /// A multi-key command.
    Command(&'static CommandSpec, Command),
    /// A transaction split into single-key commands. The second list has an entry for each original
    /// command: how to merge its replies, and how many commands it was split into.
    Transaction(Vec<Command>, Vec<(Spread, usize)>),
}

/// A multi-key command or transaction in progress.
#[derive(Debug)]
pub(crate) struct Gather {
    original: Original,
    writes: bool,
    /// Whether all keys must be sent as one part.
    is_atomic: bool,
    /// The point of each key.
    points: Vec<Point>,
    /// The keys that remain to be sent, in order.
    unsent: Vec<KeyIndex>,
    /// The commands of a transaction that publish. They are sent once all others have succeeded.
    deferred: Vec<KeyIndex>,
    publishes: bool,
    /// The keys of each part that was sent.
    parts: Vec<Vec<KeyIndex>>,
    in_flight: usize,
    n_applied_keys: usize,
    sum: i64,
    /// One element per key, if the reply is an array.
    elements: Vec<Value>,
    error: Option<Bytes>,
}

impl Gather {
    pub(crate) fn new(spec: &'static CommandSpec, command: Command, hash: KeyHash) -> Self {
        let point = |position| hash.point(command.arg(position).unwrap_or_default());
        let points = spec.key_positions(&command).map(point).collect();
        Self::of(Original::Command(spec, command), spec.kind == Kind::Write, points)
    }

    /// Prepares a command that must not be split. Its keys have these points, and one owner.
    pub(crate) fn atomic(spec: &'static CommandSpec, command: Command, points: Vec<Point>) -> Self {
        let gather = Self::of(Original::Command(spec, command), spec.kind == Kind::Write, points);
        Self { is_atomic: true, ..gather }
    }

    pub(crate) const fn is_atomic(&self) -> bool {
        self.is_atomic
    }

    pub(crate) fn points(&self) -> impl Iterator<Item = Point> {
        self.points.iter().copied()
    }

    /// Returns the client's command, or EXEC for a transaction.
    pub(crate) fn command(&self) -> Command {
        match &self.original {
            Original::Command(_, command) => command.clone(),
            Original::Transaction(..) => Command::new(&["EXEC"]),
        }
    }

    /// Prepares a transaction whose commands are independent of each other.
    pub(crate) fn of_transaction(
        commands: &[(&'static CommandSpec, Command)],
        hash: KeyHash,
    ) -> Self {
        let (mut parts, mut joins, mut points) = (Vec::new(), Vec::new(), Vec::new());
        let mut deferred = Vec::new();
        for (spec, command) in commands {
            let positions: Vec<usize> = spec.key_positions(command).collect();
            joins.push((spec.spread, positions.len().max(1)));
            let key = |position: &usize| command.arg(*position).unwrap_or_default();
            if spec.kind == Kind::PubSub {
                deferred.extend(KeyIndex::try_from(parts.len()).ok().filter(|_| spec.publishes()));
                points.push(point_of(spec.id, command));
                parts.push(command.clone());
                continue;
            }
            if positions.len() < 2 {
                // A command without a key goes to the same shard as the preceding key.
                let last = points.last().copied().unwrap_or(Point::MIN);
                points.push(positions.first().map_or(last, |position| hash.point(key(position))));
                parts.push(command.clone());
                continue;
            }
            for position in positions {
                let args = [0].into_iter().chain(position..position + spec.keys.step);
                let args: Vec<&[u8]> = args.filter_map(|position| command.arg(position)).collect();
                points.push(hash.point(key(&position)));
                parts.push(Command::new(&args));
            }
        }
        let writes = commands.iter().any(|(spec, _)| spec.has_effects());
        let mut gather = Self::of(Original::Transaction(parts, joins), writes, points);
        gather.unsent.retain(|key| deferred.binary_search(key).is_err());
        Self { publishes: !deferred.is_empty(), deferred, ..gather }
    }

    fn of(original: Original, writes: bool, points: Vec<Point>) -> Self {
        let has_elements = match &original {
            Original::Command(spec, _) => {
                matches!(spec.spread, Spread::Elements | Spread::Versions)
            }
            Original::Transaction(..) => true,
        };
        Self {
            original,
            writes,
            is_atomic: false,
            elements: vec![Value::Null; if has_elements { points.len() } else { 0 }],
            unsent: (0..).zip(&points).map(|(key, _)| key).collect(),
            points,
            deferred: Vec::new(),
            publishes: false,
            parts: Vec::new(),
            in_flight: 0,
            n_applied_keys: 0,
            sum: 0,
            error: None,
        }
    }

    /// Recomputes the points of the keys after the hash tag setting has changed.
    pub(crate) fn rehash(&mut self, hash: KeyHash) {
        let keys: Vec<_> = match &self.original {
            Original::Command(spec, command) => {
                spec.key_positions(command).map(|position| command.arg_bytes(position)).collect()
            }
            Original::Transaction(commands, _) => commands.iter().map(first_key).collect(),
        };
        for (point, key) in self.points.iter_mut().zip(keys) {
            *point = key.map_or(*point, |key| hash.point(&key));
        }
    }

    pub(crate) fn writes(&self) -> bool {
        self.writes
    }

    /// How many parts have been sent and have no reply.
    pub(crate) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(crate) const fn is_transaction(&self) -> bool {
        matches!(self.original, Original::Transaction(..))
    }

    /// Whether the command runs alone. Later commands depend on the reply to WATCH, and messages
    /// follow all earlier writes.
    pub(crate) fn is_exclusive(&self) -> bool {
        self.publishes || self.spread() == Spread::Versions
    }

    /// The keys that remain to be sent, in order.
    pub(crate) fn unsent(&self) -> &[KeyIndex] {
        &self.unsent
    }

    pub(crate) fn take_unsent(&mut self) -> Vec<KeyIndex> {
        std::mem::take(&mut self.unsent)
    }

    pub(crate) fn put_back(&mut self, keys: impl IntoIterator<Item = KeyIndex>) {
        self.unsent.extend(keys);
        self.unsent.sort_unstable();
    }

    pub(crate) fn point(&self, key: KeyIndex) -> Point {
        self.points.get(key as usize).copied().unwrap_or(Point::MIN)
    }

    /// Encodes the part for these keys. Reuses the client's command if they are all of its keys.
    pub(crate) fn frame(&self, keys: &[KeyIndex]) -> Bytes {
        let (spec, command) = match &self.original {
            Original::Command(_, command) if keys.len() == self.points.len() => {
                return command.raw().clone();
            }
            Original::Command(spec, command) => (spec, command),
            Original::Transaction(commands, _) => {
                let commands = keys.iter().filter_map(|key| commands.get(*key as usize).cloned());
                return exec(&Transaction::new(Vec::new(), commands.collect())).into_raw();
            }
        };
        let Keys { first, step, .. } = spec.keys;
        let positions = keys.iter().flat_map(|key| {
            let position = first + *key as usize * step;
            position..position + step
        });
        let args = [0].into_iter().chain(positions).filter_map(|position| command.arg(position));
        Command::new(&args.collect::<Vec<_>>()).into_raw()
    }

    /// Records that these keys were sent as one part, and returns the part's number.
    pub(crate) fn record_sent(&mut self, keys: Vec<KeyIndex>) -> u32 {
        self.in_flight += 1;
        self.parts.push(keys);
        u32::try_from(self.parts.len() - 1).unwrap_or(u32::MAX)
    }

    /// Requeues the keys of a part that was not executed.
    pub(crate) fn requeue(&mut self, part: u32) {
        let keys = self.take_part(part);
        self.put_back(keys);
    }

    pub(crate) fn fail_unsent(&mut self, error: Bytes) {
        self.unsent.clear();
        merge_error(&mut self.error, error);
    }

    /// Records the reply to a part, or an error that the router generated for it.
    pub(crate) fn on_reply(&mut self, part: u32, reply: &Rope) {
        self.on_value(part, reply.parse().ok());
    }

    /// Like [`Self::on_reply`], for a parsed reply. It is `None` if it was malformed.
    pub(crate) fn on_value(&mut self, part: u32, reply: Option<Value>) {
        let keys = self.take_part(part);
        match reply {
            Some(Value::Error(error)) => return merge_error(&mut self.error, error),
            Some(Value::Simple(_)) if self.spread() == Spread::Ok => {}
            Some(Value::Integer(n)) if self.spread() == Spread::Sum => self.sum += n,
            Some(Value::Array(Some(values)))
                if values.len() == keys.len() && !self.elements.is_empty() =>
            {
                for (key, value) in keys.iter().zip(values) {
                    if let Some(element) = self.elements.get_mut(*key as usize) {
                        *element = value;
                    }
                }
            }
            _ => return merge_error(&mut self.error, UNEXPECTED_REPLY),
        }
        self.n_applied_keys += keys.len();
        if self.is_done() && self.error.is_none() {
            self.unsent = std::mem::take(&mut self.deferred);
        }
    }

    /// Whether every key has a result.
    pub(crate) fn is_done(&self) -> bool {
        self.in_flight == 0 && self.unsent.is_empty()
    }

    /// Builds the client's reply. For WATCH, also stores the keys' versions in `session`.
    pub(crate) fn finish(self, session: &mut Session) -> Value {
        if let Some(error) = &self.error {
            let note = self.note();
            // EXECABORT promises that nothing was applied, so a partial failure must not use it.
            let partial = error.strip_prefix(b"EXECABORT Transaction").filter(|_| !note.is_empty());
            let partial = partial.map(|rest| [b"ERR one shard's part was", rest].concat().into());
            return error_with_note(partial.as_ref().unwrap_or(error), &note);
        }
        match self.original {
            Original::Transaction(_, joins) => {
                let mut elements = self.elements.into_iter();
                let replies = joins.into_iter().map(|(spread, n_parts)| {
                    join(spread, elements.by_ref().take(n_parts).collect())
                });
                Value::Array(Some(replies.collect()))
            }
            Original::Command(spec, command) => match spec.spread {
                Spread::Elements => Value::Array(Some(self.elements)),
                Spread::Sum => Value::Integer(self.sum),
                Spread::Ok | Spread::One | Spread::Together => OK,
                Spread::Versions => {
                    let versions = spec.key_positions(&command).zip(&self.elements);
                    match session.watch(versions.filter_map(|(position, version)| {
                        let key = command.arg_bytes(position)?;
                        Some(WatchedKey::new(key, version.as_integer()?))
                    })) {
                        Reply::Error(text) => Value::Error(text.into_owned().into()),
                        _ => OK,
                    }
                }
            },
        }
    }

    fn spread(&self) -> Spread {
        match &self.original {
            Original::Command(spec, _) => spec.spread,
            Original::Transaction(..) => Spread::Elements,
        }
    }

    /// Text to append to an error, telling the client how much of a write was applied.
    fn note(&self) -> String {
        if !self.writes() || self.n_applied_keys == 0 {
            return String::new();
        }
        let name = match &self.original {
            Original::Command(spec, _) => spec.name.to_ascii_uppercase(),
            Original::Transaction(..) => "EXEC".to_owned(),
        };
        let (applied, all) = (self.n_applied_keys, self.points.len());
        format!(" ({name} was applied to {applied} of its {all} keys; the error concerns the rest)")
    }

    fn take_part(&mut self, part: u32) -> Vec<KeyIndex> {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.parts.get_mut(part as usize).map(std::mem::take).unwrap_or_default()
    }
}

pub(crate) fn encoded(value: &Value, protocol: Protocol) -> Bytes {
    let mut out = BytesMut::new();
    value.encode(&mut out, protocol);
    out.freeze()
}

/// Merges the per-key replies of one command in a transaction.
fn join(spread: Spread, mut replies: Vec<Value>) -> Value {
    if replies.len() < 2 {
        return replies.pop().unwrap_or(Value::Null);
    }
    if let Some(error) = replies.iter().find(|reply| matches!(reply, Value::Error(_))) {
        return error.clone();
    }
    match spread {
        Spread::Sum => Value::Integer(replies.iter().filter_map(Value::as_integer).sum()),
        Spread::Elements => {
            let elements = replies.into_iter().filter_map(|reply| match reply {
                Value::Array(Some(elements)) => Some(elements),
                _ => None,
            });
            Value::Array(Some(elements.flatten().collect()))
        }
        _ => OK,
    }
}

#[cfg(test)]
mod tests;
