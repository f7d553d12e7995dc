//! Pure. A client's request that a router runs on copies of its keys.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use commands::{CommandError, Growth};
use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{
    Catalog, FunctionReference, Sha, Transaction, WatchedKey, is_function_call, may_be_queued,
    parse_database, parse_sha, script_digest,
};
use ring::KeyHash;
use router_protocol::attempt::Mode;
use router_protocol::{MARKER_DATABASE, RequestContext};
use store::RecordKey;

use crate::call::{Call, INVALID, collect_keys};
use crate::libraries::LibrarySource;
use crate::limits::Limits;

/// A hash tag of the first slot of the ring, whose owner executes every plain PUBLISH.
const FIRST_SLOT_TAG: &str = "{20412333}";

/// What a client has sent. Its role must have been checked, the first EVALSHA of each script
/// replaced with EVAL, and FCALL [bound](Catalog::bind).
#[derive(Clone, Debug)]
pub enum Body {
    /// A command or a script.
    Command(Command),
    /// Watched keys and queued commands.
    Exec(Transaction),
    /// One attempt at a blocking command. It registers no waiter.
    Attempt(Mode, Command),
}

impl Body {
    /// The command, or the queued ones.
    pub fn commands(&self) -> &[Command] {
        match self {
            Self::Command(command) | Self::Attempt(_, command) => std::slice::from_ref(command),
            Self::Exec(transaction) => &transaction.commands,
        }
    }

    fn watched(&self) -> &[WatchedKey] {
        if let Self::Exec(transaction) = self { &transaction.watched } else { &[] }
    }
}

/// A database that has reached its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullDatabase {
    /// Its number.
    pub database: u8,
    /// The most that a write may still add to it.
    pub max_growth: Growth,
    /// The error for any other write.
    pub error: String,
}

/// A time that the threads which share a request add to.
#[derive(Debug, Default)]
struct Nanos(AtomicU64);

impl Clone for Nanos {
    fn clone(&self) -> Self {
        Self(self.0.load(Relaxed).into())
    }
}

/// A request that has been parsed and hashed, once for all its attempts.
#[derive(Clone, Debug)]
pub struct Request {
    context: RequestContext,
    hash: KeyHash,
    body: Body,
    pub(crate) limits: Limits,
    /// The watched keys, followed by those of each command.
    keys: Vec<RecordKey>,
    /// For each command, where its keys are.
    specs: Vec<(&'static CommandSpec, Range<usize>)>,
    /// The sorted digests of the `no-writes` scripts to which an EVALSHA may refer.
    read_only_scripts: Vec<Sha>,
    /// The reply to an invalid request.
    pub(crate) error: Option<Cow<'static, str>>,
    catalog: Option<Arc<Catalog>>,
    /// The nanoseconds that its rehearsals have taken so far.
    execution_nanos: Nanos,
    /// The databases that the request may not grow.
    pub full_databases: Vec<FullDatabase>,
    /// The pattern of the keys whose writes its scripts report.
    pub audited_keys: Option<Bytes>,
}

impl Request {
    /// Parses a request for the database of `context`, whichever one `hash` has selected. An
    /// invalid request has no keys, and gets its error as its reply.
    pub fn new(context: RequestContext, hash: KeyHash, body: Body, limits: Limits) -> Self {
        let hash = KeyHash { database: context.database, ..hash };
        let watched_key = |WatchedKey { key, database, .. }: &WatchedKey| {
            RecordKey::of(KeyHash { database: database.unwrap_or(hash.database), ..hash }, key)
        };
        let mut request = Self {
            context,
            hash,
            limits,
            keys: body.watched().iter().map(watched_key).collect(),
            specs: Vec::with_capacity(body.commands().len()),
            body,
            read_only_scripts: Vec::new(),
            error: None,
            catalog: None,
            execution_nanos: Nanos::default(),
            full_databases: Vec::new(),
            audited_keys: None,
        };
        if let Err(error) = request.parse_commands() {
            request.keys.clear();
            request.specs.clear();
            request.error = Some(error.into_text());
        }
        request
    }

    fn parse_commands(&mut self) -> Result<(), CommandError> {
        let mut hash = self.hash;
        for command in self.body.commands() {
            let spec = lookup(command.name()).filter(|spec| may_be_queued(spec)).ok_or(INVALID)?;
            if !spec.accepts_arg_count(command.len()) {
                return Err(spec.arity_error().into());
            }
            if spec.id == Id::Select {
                let database = parse_database(command.arg(1).unwrap_or_default());
                hash.database = database.unwrap_or(hash.database);
            }
            let start = self.keys.len();
            collect_keys(command, spec, hash, &mut self.keys)?;
            if spec.id == Id::Publish && matches!(self.body, Body::Command(_)) {
                let name = format!("{FIRST_SLOT_TAG}{}", self.context.client);
                let hash = KeyHash { database: MARKER_DATABASE, ..hash };
                self.keys.push(RecordKey::of(hash, name.as_bytes()));
            }
            self.specs.push((spec, start..self.keys.len()));
        }
        if self.specs.iter().any(|(spec, _)| spec.id == Id::EvalSha) {
            self.read_only_scripts = self.find_read_only_scripts();
        }
        Ok(())
    }

    #[cold]
    fn find_read_only_scripts(&self) -> Vec<Sha> {
        let evals = self.calls().filter(|call| matches!(call.spec.id, Id::Eval | Id::EvalRo));
        let texts = evals.filter_map(|call| call.command.arg(1));
        let read_only = texts.filter(|text| scripting::is_read_only(text));
        let mut digests = Vec::from_iter(read_only.map(script_digest));
        digests.sort_unstable();
        digests
    }

    /// Takes the request's functions from a catalog, which is asked for only if it calls any.
    #[must_use]
    pub fn with_catalog(self, catalog: impl FnOnce() -> Arc<Catalog>) -> Self {
        let catalog = self.body.commands().iter().any(is_function_call).then(catalog);
        Self { catalog, ..self }
    }

    /// The error for a write to `key` that would grow a full database.
    #[inline]
    pub(crate) fn refusal(&self, key: &RecordKey, growth: Growth) -> Option<&str> {
        let full = self.full_databases.iter().find(|it| key.database() == Some(it.database))?;
        (growth > full.max_growth).then_some(full.error.as_str())
    }

    pub(crate) fn library_source(&self) -> LibrarySource<'_> {
        self.catalog.as_deref().map_or(LibrarySource::Unavailable, LibrarySource::Catalog)
    }

    /// The time that all its rehearsals have taken so far, on any worker.
    pub fn execution_time(&self) -> Duration {
        Duration::from_nanos(self.execution_nanos.0.load(Relaxed))
    }

    /// Adds the time of a rehearsal.
    pub fn add_execution_time(&self, time: Duration) {
        self.execution_nanos.0.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(0), Relaxed);
    }

    /// The hash function of the database in which the request starts.
    pub const fn hash(&self) -> KeyHash {
        self.hash
    }

    /// Who has sent the request, and with which settings.
    pub const fn context(&self) -> &RequestContext {
        &self.context
    }

    /// What the client has sent.
    pub const fn body(&self) -> &Body {
        &self.body
    }

    /// The watched and the declared keys. They may repeat.
    pub fn keys(&self) -> &[RecordKey] {
        &self.keys
    }

    /// Whether the request certainly neither writes nor publishes.
    pub fn is_read_only(&self) -> bool {
        !self.calls().any(|call| self.has_effects(call))
    }

    /// Like [`Self::keys`], each with whether its command may write.
    pub fn accesses(&self) -> impl Iterator<Item = (&RecordKey, bool)> {
        let declared = self.calls().flat_map(|call| {
            let may_write = self.has_effects(call);
            call.keys.iter().map(move |key| (key, may_write))
        });
        self.watched().map(|(key, _)| (key, false)).chain(declared)
    }

    /// Whether this is the first attempt at a blocking pop, which often finds nothing to write.
    pub fn is_tentative(&self) -> bool {
        let is_pop = |spec: &CommandSpec| spec.has_effects() && spec.id != Id::XReadGroup;
        matches!(self.body, Body::Attempt(Mode::First, _)) && self.calls().all(|it| is_pop(it.spec))
    }

    /// Whether this is the attempt of a blocked client that has been woken.
    pub const fn is_woken(&self) -> bool {
        matches!(self.body, Body::Attempt(Mode::Retry, _))
    }

    /// Whether its context and its body are all that another router needs in order to run it.
    pub fn is_self_contained(&self) -> bool {
        !(self.spans_databases() || self.context.is_tracked && self.has_script())
    }

    /// See [`Transaction::spans_databases`].
    pub fn spans_databases(&self) -> bool {
        matches!(&self.body, Body::Exec(transaction) if transaction.spans_databases())
    }

    /// Whether its catalog has the versions of the libraries to which its calls are bound.
    pub fn has_bound_libraries(&self) -> bool {
        let calls = self.body.commands().iter().filter(|command| is_function_call(command));
        calls.filter_map(FunctionReference::of).all(|reference| {
            let library = self.catalog.as_ref().and_then(|it| it.library_of(reference.name));
            library.is_some_and(|library| library.id == reference.library_id)
        })
    }

    fn has_effects(&self, Call { command, spec, .. }: Call<'_>) -> bool {
        spec.has_effects()
            && !matches!(self.body, Body::Attempt(Mode::Peek, _))
            && !(spec.is_script() && self.declares_no_writes(spec.id, command))
    }

    fn declares_no_writes(&self, id: Id, script: &Command) -> bool {
        if id == Id::EvalSha {
            let digest = script.arg(1).and_then(parse_sha);
            return digest.is_some_and(|it| self.read_only_scripts.binary_search(&it).is_ok());
        }
        if !is_function_call(script) {
            return script.arg(1).is_some_and(scripting::is_read_only);
        }
        let name = FunctionReference::of(script).map_or(&[][..], |reference| reference.name);
        let library = self.catalog.as_ref().and_then(|catalog| catalog.library_of(name));
        library.and_then(|library| library.function(name)).is_some_and(|it| it.is_read_only())
    }

    /// If the request is a plain PUBLISH, its only key, which is never written. The request must
    /// commit at the owner of that key, because that shard gives all such messages their order.
    pub fn message_key(&self) -> Option<&RecordKey> {
        let is_message = matches!(self.body, Body::Command(_))
            && self.specs.first().is_some_and(|(spec, _)| spec.id == Id::Publish);
        self.keys.first().filter(|_| is_message)
    }

    /// Whether the request is or contains a script.
    pub fn has_script(&self) -> bool {
        self.specs.iter().any(|(spec, _)| spec.is_script())
    }

    /// The size of the commands and the watched keys, in bytes.
    pub fn n_bytes(&self) -> usize {
        let watched = self.body.watched().iter().map(|watched| watched.key.len());
        self.body.commands().iter().map(|command| command.raw().len()).chain(watched).sum()
    }

    /// The part of [`Self::n_bytes`] that is the text of scripts.
    pub fn script_bytes(&self) -> usize {
        let scripts = self.calls().filter(|call| call.spec.is_script());
        scripts.filter_map(|call| call.command.arg(1)).map(<[u8]>::len).sum()
    }

    /// The commands, each with its keys. There are none if the request is invalid.
    pub fn calls(&self) -> impl ExactSizeIterator<Item = Call<'_>> {
        let commands = self.body.commands().iter().zip(&self.specs);
        commands.map(|(command, (spec, keys))| Call {
            command,
            spec,
            keys: &self.keys[keys.clone()],
        })
    }

    /// The watched keys, with the versions that WATCH has seen.
    pub(crate) fn watched(&self) -> impl Iterator<Item = (&RecordKey, i64)> {
        self.keys.iter().zip(self.body.watched().iter().map(|watched| watched.version))
    }
}
