//! Pure. The shard's side of the protocol: the unfinished renames of one key, and how each step
//! changes them.

use bytes::Bytes;
use planted::Bug;
use resp::Command;

use crate::request::number;
use crate::{Part, Rename, Request, Step, StepReply};

/// Once a key name has this many intents, further renames to it wait. Locks are exempt, and there
/// is at most one per database.
pub const MAX_INTENTS: usize = 32;
/// The age at which a rename is reported to routers for recovery, since its own router may have
/// died. This affects only availability: recovery is safe at any time.
pub const ABANDONED_AFTER_MS: u64 = 3_000;

/// The fields per stored intent: state, id, database, time, version, source and target.
const FIELDS_PER_INTENT: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    /// The key is the source, and no other command may use it.
    Locked,
    /// The key is the target, and the attempt may still commit.
    Open,
    /// The key is the target and has received the value; the source may still be locked.
    Committed,
}

impl State {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::Locked => b"locked",
            Self::Open => b"open",
            Self::Committed => b"committed",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Intent {
    rename: Rename,
    state: State,
    /// When the intent was recorded or last renewed, in Unix milliseconds.
    since_ms: u64,
    /// For a lock, the [`CurrentRecord::version`] of the key when it was locked.
    version: u64,
}

/// What a key holds.
#[derive(Clone, Debug)]
pub enum Content {
    /// A record that fits into one request.
    Whole(Bytes),
    /// A collection that must be read in parts.
    Large,
}

/// The current state of the key. Only the steps at the source use it.
#[derive(Clone, Debug, Default)]
pub struct CurrentRecord {
    /// The record; `None` if the key is missing.
    pub record: Option<Content>,
    /// The record's version. [`Step::Delete`] keeps a key whose version has changed since it was
    /// locked, because release 0.1.0 ignored the lock and may have stored a later write.
    pub version: u64,
}

/// The unfinished renames from or to one key name, in all databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Intents(Vec<Intent>);

/// The action that a shard must take for a step, in the same commit as the updated [`Intents`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Refuse the step until another rename has finished.
    Wait,
    /// Leave the key unchanged and send this reply.
    Reply(StepReply),
    /// Write this record under the key, and reply [`StepReply::Yes`].
    Write(Bytes),
    /// Reply with the part of the key that starts at this offset.
    Read(u64),
    /// Add this part to the hidden copy, and reply [`StepReply::Yes`].
    Stage(Part),
    /// Like `Stage`, but also move the hidden copy to the key.
    Install(Part),
    /// Delete the key, and reply [`StepReply::Yes`].
    Delete,
}

impl Intents {
    /// Applies a step. [`Step::Try`] needs no intent, and always gets [`StepReply::No`].
    pub fn apply(&mut self, request: &Request, current: CurrentRecord, now_ms: u64) -> Effect {
        let Request { rename, step } = request;
        let CurrentRecord { record, version } = current;
        let is_locked = self.locked_databases().any(|database| database == rename.database);
        let is_full = self.0.len() >= MAX_INTENTS;
        let intent = |state| Intent { rename: rename.clone(), state, since_ms: now_ms, version };
        let reply = |is_done| Effect::Reply(if is_done { StepReply::Yes } else { StepReply::No });
        match step {
            Step::Try => reply(false),
            // The limit does not apply to locks, or renames in opposite directions could deadlock.
            Step::Open if is_full => Effect::Wait,
            Step::Lock if is_locked => Effect::Wait,
            Step::Open => {
                self.0.push(intent(State::Open));
                reply(true)
            }
            Step::Lock => Effect::Reply(record.map_or(StepReply::Missing, |record| {
                self.0.push(intent(State::Locked));
                match record {
                    Content::Whole(record) => StepReply::Locked(record),
                    Content::Large => StepReply::LockedLarge,
                }
            })),
            Step::Read(offset) => match self.renew(rename, State::Locked, now_ms) {
                // A lock does not keep a key from expiring or being flushed.
                Some(lock) if lock.version == version => Effect::Read(*offset),
                _ => reply(false),
            },
            Step::Stage(part) => match self.renew(rename, State::Open, now_ms) {
                Some(_) => Effect::Stage(part.clone()),
                None => reply(false),
            },
            Step::Commit(record) => {
                let commits = self.commit(intent(State::Committed), is_locked);
                if commits { Effect::Write(record.clone()) } else { reply(false) }
            }
            Step::Install(part) => {
                let commits = self.commit(intent(State::Committed), is_locked);
                if commits { Effect::Install(part.clone()) } else { reply(false) }
            }
            Step::Resolve => {
                self.take(rename, State::Open);
                reply(self.position(rename, State::Committed).is_some())
            }
            Step::Delete => match self.take(rename, State::Locked) {
                // Keep a key that was written despite the lock; see `CurrentRecord::version`.
                Some(lock) if lock.version == 0 || lock.version == version => Effect::Delete,
                lock => reply(lock.is_some()),
            },
            Step::Unlock => reply(self.take(rename, State::Locked).is_some()),
            Step::Forget => reply(self.take(rename, State::Committed).is_some()),
        }
    }

    /// Aborts the selected renames to this key, as [`Step::Resolve`] would, unless they have
    /// committed.
    pub fn abort(&mut self, is_selected: impl Fn(&Rename) -> bool) {
        self.0.retain(|intent| intent.state != State::Open || !is_selected(&intent.rename));
    }

    /// Records the commit of an open attempt, and returns whether it has committed.
    fn commit(&mut self, committed: Intent, is_locked: bool) -> bool {
        let is_open = self.take(&committed.rename, State::Open).is_some()
            || planted::is(Bug::CommitAfterAbort);
        // A locked target aborts the attempt. Waiting could deadlock, because the rename that holds
        // the lock may need this attempt's source.
        let commits = is_open && !is_locked;
        self.0.extend(commits.then_some(committed));
        commits
    }

    /// Keeps an attempt that is making progress from counting as abandoned.
    fn renew(&mut self, rename: &Rename, state: State, now_ms: u64) -> Option<&Intent> {
        let position = self.position(rename, state)?;
        let intent = self.0.get_mut(position)?;
        intent.since_ms = now_ms;
        Some(intent)
    }

    fn position(&self, rename: &Rename, state: State) -> Option<usize> {
        self.0.iter().position(|intent| intent.rename == *rename && intent.state == state)
    }

    fn take(&mut self, rename: &Rename, state: State) -> Option<Intent> {
        self.position(rename, state).map(|position| self.0.remove(position))
    }

    /// Whether the key has no unfinished renames.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a rename to this key has committed, and may have yet to delete its source.
    pub fn has_commit(&self) -> bool {
        self.0.iter().any(|intent| intent.state == State::Committed)
    }

    /// The databases in which the key is locked. All commands on it must wait, including reads.
    pub fn locked_databases(&self) -> impl Iterator<Item = u8> {
        let locks = self.0.iter().filter(|intent| intent.state == State::Locked);
        let locks = locks.filter(|_| !planted::is(Bug::RenameWithoutLock));
        locks.map(|intent| intent.rename.database)
    }

    /// The renames that have reached [`ABANDONED_AFTER_MS`], which routers should recover.
    pub fn abandoned(&self, now_ms: u64) -> impl Iterator<Item = &Rename> {
        // `abs_diff`, because the clock of a new leader or owner may be behind `since_ms`.
        let is_old = move |intent: &&Intent| intent.since_ms.abs_diff(now_ms) >= ABANDONED_AFTER_MS;
        self.0.iter().filter(is_old).map(|intent| &intent.rename)
    }

    /// Encodes the intents for storage, as a RESP array with seven strings per intent.
    pub fn encode(&self) -> Bytes {
        let words = self.0.iter().flat_map(|Intent { rename, state, since_ms, version }| {
            let [id, database, since_ms, version] =
                [rename.id, rename.database.into(), *since_ms, *version]
                    .map(|number| number.to_string().into_bytes());
            let (source, target) = (rename.source.clone(), rename.target.clone());
            [state.name().to_vec(), id, database, since_ms, version, source, target]
        });
        Command::new(&words.collect::<Vec<_>>()).into_raw()
    }

    /// Decodes a non-empty list of intents. Returns `None` if it is corrupt.
    pub fn decode(stored: &[u8]) -> Option<Self> {
        let command = Command::parse(stored)?;
        let words: Vec<&[u8]> = command.args().collect();
        let intents = words.chunks(FIELDS_PER_INTENT).map(|words| {
            let [state, id, database, since_ms, version, source, target] = *words else {
                return None;
            };
            let states = [State::Locked, State::Open, State::Committed];
            let state = states.into_iter().find(|known| known.name() == state)?;
            let (source, target) = (source.to_vec(), target.to_vec());
            let rename = Rename { id: number(id)?, database: number(database)?, source, target };
            Some(Intent { rename, state, since_ms: number(since_ms)?, version: number(version)? })
        });
        intents.collect::<Option<_>>().map(Self)
    }
}
