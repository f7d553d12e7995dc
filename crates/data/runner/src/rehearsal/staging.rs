//! Pure. The merged writes and the messages of a batch, which can be undone request by request.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use commands::{Change, Growth};
use ring::{PageRange, Point};
use router_protocol::script_report::ScriptReport;
use shell::rng::SplitMix64;
use store::RecordKey;
use transactions::{Origins, PubSubCommand, Write};

use super::misses::{BOOKKEEPING_BYTES, RECORD_BYTES, key_bytes};
use super::{Finished, Verdict};

/// Set in the generations that routers draw. Shards use versions, which never reach this bit.
const ROUTER_GENERATION: u64 = 1 << 63;

/// The state at the start of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Savepoint {
    n_undos: usize,
    n_messages: usize,
    n_bytes: usize,
}

#[derive(Debug)]
struct Staged {
    write: Write,
    growth: Growth,
    /// The origin that all writes to the key have in common, or 0.
    origin: u64,
    /// The position in the undo log of what the writing request has replaced.
    undo: usize,
}

#[derive(Debug)]
pub(super) struct Staging {
    writes: BTreeMap<RecordKey, Staged>,
    /// What each request's first write to a key has replaced.
    undo_log: Vec<(RecordKey, Option<Staged>)>,
    messages: Vec<PubSubCommand>,
    /// Includes the undo log.
    n_bytes: usize,
    request_start: Savepoint,
    random: SplitMix64,
}

impl Staging {
    pub(super) fn new(random: SplitMix64) -> Self {
        Self {
            writes: BTreeMap::new(),
            undo_log: Vec::new(),
            messages: Vec::new(),
            n_bytes: 0,
            request_start: Savepoint::default(),
            random,
        }
    }

    /// Starts the next request.
    pub(super) const fn begin(&mut self) -> Savepoint {
        self.request_start = self.savepoint();
        self.request_start
    }

    const fn savepoint(&self) -> Savepoint {
        Savepoint {
            n_undos: self.undo_log.len(),
            n_messages: self.messages.len(),
            n_bytes: self.n_bytes,
        }
    }

    /// The current state, unless the request has written. The log cannot undo only some of a
    /// request's writes.
    pub(super) fn savepoint_before_writes(&self) -> Option<Savepoint> {
        (!self.request_has_written()).then(|| self.savepoint())
    }

    /// Undoes a request, and all later ones.
    pub(super) fn roll_back(&mut self, start: Savepoint) {
        self.undo_to(start);
        self.request_start = start;
    }

    /// Undoes all writes and messages since `start`, and stays in the current request.
    pub(super) fn undo_to(&mut self, start: Savepoint) {
        for (key, replaced) in self.undo_log.drain(start.n_undos..).rev() {
            match replaced {
                Some(staged) => self.writes.insert(key, staged),
                None => self.writes.remove(&key),
            };
        }
        self.messages.truncate(start.n_messages);
        self.n_bytes = start.n_bytes;
    }

    pub(super) fn roll_back_request(&mut self) {
        self.roll_back(self.request_start);
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    pub(super) const fn memory_bytes(&self) -> usize {
        self.n_bytes + (self.undo_log.len() + self.messages.len()) * BOOKKEEPING_BYTES
    }

    pub(super) const fn request_bytes(&self) -> usize {
        self.n_bytes - self.request_start.n_bytes
    }

    pub(super) const fn request_has_written(&self) -> bool {
        self.undo_log.len() > self.request_start.n_undos
    }

    pub(super) fn new_generation(&mut self) -> u64 {
        self.random.next_u64() | ROUTER_GENERATION
    }

    pub(super) fn get(&self, key: &RecordKey) -> Option<&Write> {
        self.writes.get(key).map(|staged| &staged.write)
    }

    /// Whether a request before the current one has written the key.
    pub(super) fn is_written_earlier(&self, key: &RecordKey) -> bool {
        self.writes.get(key).is_some_and(|staged| {
            staged.undo < self.request_start.n_undos
                || self.undo_log.get(staged.undo).is_some_and(|(_, replaced)| replaced.is_some())
        })
    }

    /// Whether WATCH sees a change to the key.
    pub(super) fn has_changed(&self, key: &RecordKey) -> bool {
        self.get(key).is_some_and(|write| change_of(write) == Change::Content)
    }

    /// The writes to the keys and pages from `start` on, in order.
    pub(super) fn writes_from(&self, start: Point) -> impl Iterator<Item = (&RecordKey, &Write)> {
        let writes = self.writes.range(RecordKey::with_point(start, &[])..);
        writes.map(|(key, staged)| (key, &staged.write))
    }

    /// The writes to the pages of a collection, with their numbers.
    pub(super) fn pages(&self, range: PageRange) -> impl Iterator<Item = (u64, &Write)> {
        self.writes_from(range.points().start()).map_while(move |(key, write)| {
            let (_, number) = key.as_page().filter(|(found, _)| *found == range)?;
            Some((number, write))
        })
    }

    pub(super) fn write(&mut self, key: &RecordKey, write: Write, growth: Growth, origin: u64) {
        let undo = self.undo_log.len();
        match self.writes.entry(key.clone()) {
            Entry::Vacant(entry) => {
                self.n_bytes += write_bytes(key, &write);
                entry.insert(Staged { write, growth, origin, undo });
                self.undo_log.push((key.clone(), None));
            }
            Entry::Occupied(entry) => {
                let staged = entry.into_mut();
                let write = followed_by(&staged.write, write);
                let growth =
                    if write == Write::Remove { growth } else { growth.max(staged.growth) };
                let origin = if origin == staged.origin { origin } else { 0 };
                self.n_bytes += write_bytes(key, &write);
                if staged.undo < self.request_start.n_undos {
                    let replaced =
                        std::mem::replace(staged, Staged { write, growth, origin, undo });
                    self.undo_log.push((key.clone(), Some(replaced)));
                } else {
                    self.n_bytes -= write_bytes(key, &staged.write);
                    *staged = Staged { write, growth, origin, undo: staged.undo };
                }
            }
        }
    }

    pub(super) fn publish(&mut self, message: PubSubCommand) {
        self.n_bytes += RECORD_BYTES + message.command.raw().len();
        self.messages.push(message);
    }

    pub(super) fn finish(
        self,
        verdicts: Vec<Verdict>,
        tracked: Vec<(usize, RecordKey)>,
        reports: Vec<(usize, Box<ScriptReport>)>,
    ) -> Finished {
        let attributed = self.writes.iter().filter(|(_, staged)| staged.origin != 0);
        let origins = Origins(attributed.map(|(key, it)| (key.point(), it.origin)).collect());
        let writes = self.writes.into_iter().map(|(key, it)| (key, it.write, it.growth));
        Finished {
            verdicts,
            writes: writes.collect(),
            origins,
            messages: self.messages,
            tracked,
            reports,
        }
    }
}

/// Returns one write with the effect of both.
fn followed_by(earlier: &Write, later: Write) -> Write {
    match (earlier, later) {
        (Write::Put { value, .. }, Write::SetExpiry(expiry_ms)) => {
            Write::Put { value: value.clone(), expiry_ms, change: Change::Content }
        }
        (_, Write::Put { value, expiry_ms, change }) => {
            Write::Put { value, expiry_ms, change: change.max(change_of(earlier)) }
        }
        (_, later) => later,
    }
}

const fn change_of(write: &Write) -> Change {
    if let Write::Put { change, .. } = write { *change } else { Change::Content }
}

fn write_bytes(key: &RecordKey, write: &Write) -> usize {
    key_bytes(key) + if let Write::Put { value, .. } = write { value.bytes.len() } else { 0 }
}
