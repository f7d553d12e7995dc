//! Shell. One run of one request. It sees the copies, and on top of them the batch's writes.

mod keyspace;
mod listing;
mod waiting;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use commands::{Change, CommandError, Growth, Keyspace as _};
use planted::Bug;
use resp::Command;
use resp::commands::{Id, Kind};
use resp::redis::{Blocking, Refusal, Reply};
use ring::KeyHash;
use router_protocol::RequestContext;
use router_protocol::attempt::Mode;
use shell::rng::SplitMix64;
use store::{RecordHeader, RecordKey};
use tokio::time::Instant;
use transactions::{Extent, Precedence, PubSubCommand};

use super::Budget;
use super::clock::RunTime;
use super::copies::Copies;
use super::misses::{Misses, QueryId, query_of};
use super::staging::Staging;
use crate::attempt::{Found, attempt};
use crate::backend::Backend;
use crate::call::{Call, INVALID, may_be_rival, role_of};
use crate::exec::{run_one, run_queued};
use crate::libraries::LibrarySource;
use crate::limits::{Limits, too_many_writes};
use crate::request::{Body, Request};
use crate::script::Scripts;
use crate::supervisor::Supervisor;
use crate::time_limit::TimeLimit;
use waiting::Waiting;

/// A wrong guess can make a script loop. After its first miss, it may therefore only do this many
/// times the work that it did before. A long script then needs a logarithmic number of rounds.
const GUESS_FACTOR: u32 = 8;
/// The calls that a script may always make after its first miss.
pub(super) const MIN_GUESSED_CALLS: u32 = 1_024;
/// The CPU time that it may always use for them.
const MIN_GUESS_TIME: Duration = Duration::from_millis(100);

const NO_VERSION: &str = "ERR a write across shards gets its version only when it commits; give \
    the keys of a transaction that uses versions the same hash tag";

pub(super) struct RequestView<'a> {
    request: &'a Request,
    supervisor: &'a Supervisor,
    /// The hash function of the selected database.
    hash: KeyHash,
    copies: &'a mut Copies,
    staging: &'a mut Staging,
    budget: Budget,
    pub(super) misses: Misses,
    pub(super) time: RunTime,
    /// Whether it has stopped at a key on which blocked clients go first.
    pub(super) is_premature: bool,
    /// The time for the key in use, in Unix milliseconds: the run's, unless clocks are skewed.
    now_ms: u64,
    /// The keys that scripts have read, if the request is tracked.
    pub(super) tracked: BTreeSet<RecordKey>,
    /// The keys that count as accessed for eviction, if they are wanted.
    pub(super) touched: Option<BTreeSet<RecordKey>>,
    waiting: Option<Waiting<'a>>,
    random: SplitMix64,
    time_limit: TimeLimit,
    /// When the first script started.
    started: Option<Instant>,
    n_script_calls: u32,
    guess_limit: Option<GuessLimit>,
    /// Whether the next command comes from a script, and follows a write.
    script_has_written: bool,
    command: CommandState<'a>,
}

/// What is known of a key, whether or not it has expired.
enum Lookup {
    Missing,
    /// The header, and the value if it was asked for.
    Found(RecordHeader, Option<Bytes>),
    Damaged(Bytes),
    /// This much must be fetched. The size of the value is `None` if the key is not locked yet.
    Unknown(Extent, Option<usize>),
}

/// The totals at which a script that has guessed is stopped.
struct GuessLimit {
    n_calls: u32,
    time: Duration,
}

/// The state of the running command.
struct CommandState<'a> {
    sight: Sight,
    change: Change,
    growth: Growth,
    n_lookups: usize,
    /// The error for a write that the disk or its database has no room for.
    refusal: Option<&'a str>,
    /// The shard's error for the last damaged record that was read.
    damage: Option<Bytes>,
}

/// What a command sees. Its writes are dropped unless that is everything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sight {
    Everything,
    /// It has missed a page.
    Partial,
    /// All keys appear to be missing.
    Nothing,
}

impl CommandState<'_> {
    const fn new(change: Change, growth: Growth) -> Self {
        let sight = Sight::Everything;
        Self { sight, change, growth, n_lookups: 0, refusal: None, damage: None }
    }
}

impl<'a> RequestView<'a> {
    pub(super) fn new(
        (request, supervisor): (&'a Request, &'a Supervisor),
        time: RunTime,
        copies: &'a mut Copies,
        staging: &'a mut Staging,
        budget: Budget,
        random: SplitMix64,
        max_time: Duration,
    ) -> Self {
        let mut time_limit = TimeLimit::new(max_time);
        time_limit.start();
        Self {
            request,
            supervisor,
            hash: request.hash(),
            copies,
            staging,
            budget,
            misses: Misses::default(),
            time,
            is_premature: false,
            now_ms: time.micros / 1_000,
            tracked: BTreeSet::new(),
            touched: None,
            waiting: None,
            random,
            time_limit,
            started: None,
            n_script_calls: 0,
            guess_limit: None,
            script_has_written: false,
            command: CommandState::new(Change::Content, Growth::None),
        }
    }

    /// Runs the request. After an error, the caller must roll it back.
    pub(super) fn execute(&mut self, scripts: &mut Scripts) -> Result<Reply, CommandError> {
        let request = self.request;
        if let Some(error) = &request.error {
            return Ok(Reply::Error(error.clone()));
        }
        let only_call = || request.calls().next().ok_or(INVALID);
        let result = match request.body() {
            Body::Command(_) => run_one(only_call()?, self, scripts, request.limits),
            Body::Exec(_) if self.has_watched_key_changed() => Ok(Reply::NullArray),
            Body::Exec(_) => run_queued(request.calls(), self, scripts, request.limits),
            Body::Attempt(mode, _) => self.attempt(*mode, only_call()?),
        };
        if self.is_premature {
            return Err(CommandError::Interrupted);
        }
        if let Some(refusal) = self.command.refusal
            && !request.has_script()
        {
            // A shard refuses such a request before it starts, and so without EXECABORT.
            return Err(CommandError::Redis(Refusal(refusal).into()));
        }
        result.and_then(|reply| self.check_writes().map(|()| reply))
    }

    /// If the clocks are skewed, switches to that of the key's shard, as a plain command would.
    fn use_clock_of(&mut self, key: &RecordKey) {
        if (self.copies.clock.is_skewed() || planted::is(Bug::ExpiryAtLockTime))
            && let Some(copied) = self.copies.records.get(key)
        {
            self.now_ms = copied.locked_at_ms;
        }
    }

    /// Passes on the result of a call, from which a waiting run learns what to fetch ahead.
    fn observe(&mut self, result: Result<Reply, CommandError>) -> Result<Reply, CommandError> {
        if let (Some(waiting), Ok(reply)) = (&mut self.waiting, &result) {
            waiting.lookahead.observe(reply);
        }
        result
    }

    fn has_watched_key_changed(&mut self) -> bool {
        let request = self.request;
        request.watched().any(|(key, version)| {
            // This removes the key if it has expired. A damaged key has no valid version.
            let _ = self.header(key);
            self.copies.versions.get(key) != Some(&version) && !planted::is(Bug::ExecIgnoresWatch)
                || self.staging.has_changed(key) && !planted::is(Bug::BatchIgnoresWatch)
        })
    }

    fn attempt(&mut self, mode: Mode, call: Call<'_>) -> Result<Reply, CommandError> {
        let Blocking { awaited, .. } = Blocking::of(call.spec.id, call.command).ok_or(INVALID)?;
        let limits = self.request.limits;
        match attempt(mode, &awaited, call, self, limits)? {
            Found::Result(Err(error)) if error.aborts() => Err(error),
            found => Ok(found.into_reply(mode)),
        }
    }

    fn max_written_bytes(&self) -> usize {
        self.request.limits.max_atomic_bytes.min(self.budget.max_written_bytes)
    }

    fn check_writes(&self) -> Result<(), CommandError> {
        let fits = self.staging.request_bytes() <= self.request.limits.max_atomic_bytes
            && self.staging.n_bytes() <= self.budget.max_written_bytes;
        if fits { Ok(()) } else { Err(too_many_writes(self.max_written_bytes())) }
    }

    /// Stops a run that has guessed enough for one round.
    fn check_guesses(&mut self) -> Result<(), CommandError> {
        let room = self.budget.max_fetched_bytes.saturating_sub(self.copies.n_bytes());
        if self.misses.n_bytes > room {
            return Err(CommandError::Interrupted);
        }
        // A waiting run misses the keys that it only writes, which cannot mislead it.
        if self.misses.is_empty() || self.waiting.is_some() {
            return Ok(());
        }
        let limit = self.guess_limit.get_or_insert_with(|| {
            let elapsed = self.started.map(|started| started.elapsed()).unwrap_or_default();
            let n_calls = self.n_script_calls.saturating_mul(GUESS_FACTOR);
            GuessLimit {
                n_calls: n_calls.saturating_add(MIN_GUESSED_CALLS),
                time: elapsed * GUESS_FACTOR + MIN_GUESS_TIME,
            }
        });
        if self.n_script_calls <= limit.n_calls { Ok(()) } else { Err(CommandError::Interrupted) }
    }

    /// Whether a command must wait for the blocked clients that one of its keys has woken, or will
    /// wake once this batch has committed.
    fn passes_waiters(&self, Call { spec, keys, .. }: Call<'_>) -> bool {
        let precedence = |key: &RecordKey| match *self.copies.awaited.get(&key.point())? {
            Precedence::Waiting | Precedence::Yielding if self.staging.is_written_earlier(key) => {
                Some(Precedence::Woken)
            }
            precedence => Some(precedence),
        };
        let is_awaited = |key: &RecordKey| self.copies.awaited.contains_key(&key.point());
        let has_rival = || {
            let mut rivals = self.request.calls().filter(|call| may_be_rival(call.spec));
            rivals.any(|call| call.spec.is_script() || call.keys.iter().any(is_awaited))
        };
        let role = role_of(spec);
        let must_wait = |it: Precedence| !it.admits(role) && !it.admits(role.within(has_rival));
        !self.copies.awaited.is_empty()
            && !self.request.is_woken()
            && keys.iter().filter_map(precedence).any(must_wait)
    }

    /// Whether a command would reveal or compare a version that no shard has assigned yet.
    fn needs_new_version(&self, Call { spec, keys, .. }: Call<'_>) -> bool {
        let is_written = || keys.iter().any(|key| self.staging.get(key).is_some());
        spec.id == Id::RingkvPut
            || matches!(spec.id, Id::RingkvGet | Id::RingkvRemove) && is_written()
    }
}

impl Backend for RequestView<'_> {
    fn context(&self) -> &RequestContext {
        self.request.context()
    }

    fn hash(&self) -> KeyHash {
        self.hash
    }

    fn select(&mut self, database: u8) -> Result<(), CommandError> {
        self.hash.database = database;
        Ok(())
    }

    fn time(&mut self) -> Duration {
        self.time.depend_on(self.time.micros);
        self.copies.clock.reveal(self.time.micros);
        Duration::from_micros(self.time.micros)
    }

    fn max_time(&self) -> Duration {
        let max_time = self.time_limit.max_time();
        self.guess_limit.as_ref().map_or(max_time, |limit| limit.time.min(max_time))
    }

    fn script_seed(&mut self) -> Option<u64> {
        self.started.get_or_insert_with(Instant::now);
        Some(self.random.next_u64())
    }

    fn library_source(&self) -> LibrarySource<'_> {
        self.request.library_source()
    }

    fn check_limits(&mut self) -> Result<(), CommandError> {
        self.check_writes()?;
        self.check_guesses()?;
        self.check_time()
    }

    fn admit(&mut self, call: Call<'_>, _: Option<&RecordKey>) -> Result<(), CommandError> {
        if self.context().is_tracked && call.spec.kind == Kind::Read {
            self.tracked.extend(call.keys.iter().cloned());
        }
        self.n_script_calls = self.n_script_calls.saturating_add(1);
        self.script_has_written = self.staging.request_has_written();
        Ok(())
    }

    fn run(&mut self, call: Call<'_>, limits: Limits) -> Result<Reply, CommandError> {
        let Self { request, supervisor, hash, .. } = *self;
        if self.needs_new_version(call) {
            return Err(CommandError::too_large(NO_VERSION));
        }
        if self.waiting.is_some() {
            self.prefetch(call)?;
        }
        if self.passes_waiters(call) {
            self.is_premature = true;
            return Err(CommandError::Interrupted);
        }
        if let Some(key) = call.keys.first() {
            self.use_clock_of(key);
        }
        if let Some(touched) = &mut self.touched
            && request.context().touches_keys(call.spec)
        {
            touched.extend(call.keys.iter().cloned());
        }
        let growth = call.growth(std::mem::take(&mut self.script_has_written));
        self.command = CommandState::new(call.spec.change(call.command), growth);
        let resolve_key = |name: &[u8]| Ok(RecordKey::of(hash, name));
        let before_writes = self.staging.savepoint_before_writes();
        let run = |view: &mut Self| call.run(view, Some(&resolve_key), limits);
        let result = match call.searching_path() {
            Some(path) => {
                let (context, max_time) = (*request.context(), limits.max_transaction_time);
                supervisor.run_path(context, path, max_time, self, |it| &mut it.time_limit, run)
            }
            None => run(self),
        };
        match (result, self.command.damage.take()) {
            (Err(_), _) if self.command.sight == Sight::Partial => {
                // The reply for a missing key has the right type, so a script can go on with it.
                self.command.sight = Sight::Nothing;
                run(self)
            }
            _ if let Some(refusal) = self.command.refusal => Err(match before_writes {
                // Like Redis' OOM error, a script can catch this only before its first write.
                Some(savepoint) => {
                    self.staging.undo_to(savepoint);
                    CommandError::refused(refusal.to_owned())
                }
                None => CommandError::limit(refusal.to_owned()),
            }),
            (Err(CommandError::Store(_)), Some(text)) => {
                Err(CommandError::limit(String::from_utf8_lossy(&text).into_owned()))
            }
            (result, _) => self.observe(result),
        }
    }

    fn publish(&mut self, id: Id, command: &Command, _: Limits) -> Result<Reply, CommandError> {
        let context = *self.context();
        let query = query_of(id, command, context);
        let query_id = QueryId::of(&query);
        if !self.copies.answers.contains_key(&query_id) {
            self.miss(|misses| misses.add_query(query.clone()))?;
        }
        let reply = self.copies.answers.get(&query_id).cloned().unwrap_or(Reply::Integer(0));
        match reply {
            _ if id == Id::PubSub => {}
            Reply::Error(text) => return Err(CommandError::Limit(text)),
            _ => self.staging.publish(PubSubCommand { context, command: command.clone() }),
        }
        Ok(reply)
    }

    fn list(&mut self, id: Id, command: &Command, _: Limits) -> Result<Reply, CommandError> {
        self.n_script_calls = self.n_script_calls.saturating_add(1);
        let result = self.run_listing(id, command);
        self.observe(result)
    }

    fn roll_back(&mut self) {
        self.staging.roll_back_request();
    }
}
