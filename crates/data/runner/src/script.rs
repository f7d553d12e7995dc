//! Shell. Runs scripts and functions in a transaction whose writes are staged.

mod audit;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::CommandError;
use resp::Command;
use resp::commands::{
    CommandSpec, Denial, Id, Kind, check_key_length, lookup, missing_feature, sorts_by_other_keys,
};
use resp::redis::{
    NO_SUCH_FUNCTION, NOT_AN_INTEGER, Reply, Subscriptions, parse_integer, time_reply,
};
use router_protocol::RangeRefusal;
use router_protocol::script_report::ScriptReport;
use scripting::{FunctionCall, Host, Interpreter, Script};
use store::RecordKey;

use self::audit::{Audit, Caller};
use crate::backend::Backend;
use crate::call::{Call, collect_keys};
use crate::keyless::{constant_info, select, wait};
use crate::libraries::LibraryCache;
use crate::limits::Limits;
use crate::local_interpreter::LocalInterpreter;
use crate::supervisor::{Source, Supervisor};
use crate::user_rules::RulesCache;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const UNKNOWN: &str = "ERR Unknown Redis command called from script";
const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
/// Searching more declared keys than this could take longer than hashing the key again.
const MAX_SEARCHED_KEYS: usize = 16;

/// Runs scripts and functions, creating the interpreter on first use.
#[derive(Debug, Default)]
pub struct Scripts {
    interpreter: LocalInterpreter,
    libraries: LibraryCache,
    rules: RulesCache,
    supervisor: Arc<Supervisor>,
    /// The time that the current request's earlier scripts have used.
    used: Duration,
    /// Set while the request is a [trial](Self::start_trial).
    trial_limit: Option<Duration>,
    has_undeclared_keys: bool,
    audit: Audit,
}

/// The keys that a script declares.
struct DeclaredKeys<'a> {
    keys: &'a [RecordKey],
    /// The same keys, once they have to be searched and are too many for a linear search.
    index: BTreeSet<&'a RecordKey>,
}

/// The state of one script invocation.
struct Run<'a, B> {
    backend: &'a mut B,
    declared: DeclaredKeys<'a>,
    /// The database in which the script has started, and to which its declared keys belong.
    database: u8,
    limits: Limits,
    read_only: bool,
    caller: Caller<'a>,
    /// The time that is left if the script has a penalty or is on trial.
    own_limit: Duration,
    /// Why the script was aborted, if the cause lies outside the interpreter.
    aborted: Option<CommandError>,
    /// The text of the latest [`CommandError::Refused`].
    refusal: Option<Cow<'static, str>>,
    has_undeclared_keys: bool,
}

impl Scripts {
    /// Creates a runner whose scripts are subject to `supervisor`.
    pub fn new(supervisor: Arc<Supervisor>) -> Self {
        Self {
            interpreter: LocalInterpreter::default(),
            libraries: LibraryCache::default(),
            rules: RulesCache::default(),
            supervisor,
            used: Duration::ZERO,
            trial_limit: None,
            has_undeclared_keys: false,
            audit: Audit::default(),
        }
    }

    /// Sets the pattern of the keys whose writes the next scripts report.
    #[inline]
    pub fn audit_keys(&mut self, pattern: Option<&Bytes>) {
        self.audit.keys = pattern.cloned();
    }

    /// Takes what the audit log needs to know about the scripts since the last call. A report may
    /// be empty, if a script has needed the user's role and its context has none.
    #[inline]
    pub const fn take_report(&mut self) -> Option<Box<ScriptReport>> {
        self.audit.report.take()
    }

    /// Removes the writes from that report, because the request has had no effect.
    pub fn roll_back_report(&mut self) {
        self.audit.report.iter_mut().for_each(|report| report.roll_back());
    }

    /// Starts a request, whose scripts share a time limit.
    pub const fn start_request(&mut self) {
        (self.used, self.trial_limit) = (Duration::ZERO, None);
        self.has_undeclared_keys = false;
    }

    /// Starts a request that can also run elsewhere. After `limit` of CPU time, its script ends
    /// with [`CommandError::Interrupted`], and without a penalty.
    pub const fn start_trial(&mut self, limit: Duration) {
        (self.used, self.trial_limit) = (Duration::ZERO, Some(limit));
    }

    /// Whether a read-only script of the current request has used a key that it does not declare.
    pub(crate) const fn has_undeclared_keys(&self) -> bool {
        self.has_undeclared_keys
    }

    pub(crate) const fn supervisor(&self) -> &Arc<Supervisor> {
        &self.supervisor
    }

    /// Runs an EVAL or an FCALL. If an error [aborts](CommandError::aborts), staged writes must be
    /// dropped.
    pub fn run(
        &mut self,
        call: Call<'_>,
        backend: &mut impl Backend,
        limits: Limits,
    ) -> Result<Reply, CommandError> {
        let Call { command, spec, .. } = call;
        match spec.id {
            Id::EvalSha | Id::EvalShaRo => Err(NO_SCRIPT.into()),
            Id::FCall | Id::FCallRo => {
                let (library, name) = self.libraries.find(command, backend.library_source())?;
                let function = library.function(name).ok_or(NO_SUCH_FUNCTION)?;
                let [keys, arguments] =
                    split_words(command, backend, "ERR Bad number of keys provided")?;
                let read_only = is_read_only(spec, Some(function.is_read_only()))?;
                let function = FunctionCall { library: &library, function, keys, arguments };
                let source = Source::Function(Bytes::copy_from_slice(name));
                self.interpret(call, source, read_only, backend, limits, |lua, max_bytes, host| {
                    lua.call_function(&function, max_bytes, host)
                })
            }
            _ => self.run_text(call, &command.arg_bytes(1).unwrap_or_default(), backend, limits),
        }
    }

    /// Like [`Self::run`], for an EVAL or EVALSHA of the script `text`.
    #[inline]
    pub(crate) fn run_text(
        &mut self,
        call: Call<'_>,
        text: &Bytes,
        backend: &mut impl Backend,
        limits: Limits,
    ) -> Result<Reply, CommandError> {
        let [keys, arguments] = split_words(call.command, backend, NOT_AN_INTEGER)?;
        let no_writes = text.starts_with(b"#!").then(|| scripting::is_read_only(text));
        let read_only = is_read_only(call.spec, no_writes)?;
        let script = Script { text, keys, arguments };
        let source = Source::Script(text.clone());
        self.interpret(call, source, read_only, backend, limits, |lua, max_bytes, host| {
            lua.run(&script, max_bytes, host)
        })
    }

    /// Sets up the interpreter and its host for `body`, which also gets the reply's maximum size.
    fn interpret(
        &mut self,
        Call { command, keys, .. }: Call<'_>,
        source: Source,
        read_only: bool,
        backend: &mut impl Backend,
        limits: Limits,
        body: impl FnOnce(&mut Interpreter, usize, &mut dyn Host) -> Result<Reply, String>,
    ) -> Result<Reply, CommandError> {
        let rules =
            backend.context().has_script_rules.then(|| self.rules.of(command)).transpose()?;
        let max_time = limits.max_transaction_time;
        let script =
            self.supervisor.start_script(*backend.context(), source, &self.interpreter.progress)?;
        let short_limit = script.short_limit.filter(|limit| *limit < max_time);
        let short_limit = short_limit.map(|limit| limit.saturating_sub(self.used));
        let trial_limit = self.trial_limit.unwrap_or(Duration::MAX);
        let own_limit = short_limit.unwrap_or(Duration::MAX).min(trial_limit);
        let heap_bytes = limits.max_script_bytes();
        // A reply exists beside the heap, whether it is converted to Lua values or from them.
        let max_working_bytes = limits.max_working_bytes - heap_bytes;
        let max_reply_bytes = heap_bytes.min(max_working_bytes);
        let mut run = Run {
            database: backend.hash().database,
            backend,
            declared: DeclaredKeys { keys, index: BTreeSet::new() },
            limits: Limits { max_reply_bytes, max_working_bytes, allows_prefix: false, ..limits },
            read_only,
            caller: Caller::new(&mut self.audit, &script, rules),
            own_limit,
            aborted: None,
            refusal: None,
            has_undeclared_keys: false,
        };
        let outcome = self.interpreter.with(|interpreter| {
            interpreter.set_time_limit(own_limit.min(max_time));
            interpreter.set_memory_limit(heap_bytes);
            if let Some(seed) = run.backend.script_seed() {
                interpreter.seed(seed);
            }
            body(interpreter, limits.max_reply_bytes.min(max_reply_bytes), &mut run)
        });
        self.used += self.interpreter.progress.used();
        if outcome.is_ok() && run.backend.hash().database != run.database {
            run.backend.select(run.database)?;
        }
        let Run { aborted, refusal, has_undeclared_keys, .. } = run;
        self.has_undeclared_keys |= has_undeclared_keys;
        let result = match outcome {
            // The script has not handled the refusal, and must not be applied in part.
            Ok(Reply::Error(text)) if refusal.is_some_and(|it| text.starts_with(&*it)) => {
                Err(CommandError::Refused(text))
            }
            // Without the prefix, a router would take this for a refusal and resend the script.
            Ok(Reply::Error(text)) if RangeRefusal::matches_text(&text) => {
                Ok(Reply::Error(format!("ERR {text}").into()))
            }
            Ok(reply) => Ok(reply),
            Err(text) => match aborted.unwrap_or_else(|| CommandError::limit(text)) {
                CommandError::Limit(_) if self.used >= trial_limit => {
                    Err(CommandError::Interrupted)
                }
                error @ CommandError::Limit(_) => Err(script.abort(error, self.used, max_time)),
                error => Err(error),
            },
        };
        result.map_err(|it| if has_undeclared_keys { it.with_undeclared_keys() } else { it })
    }
}

/// Returns the keys and the other arguments of a script.
fn split_words<'a>(
    command: &'a Command,
    backend: &impl Backend,
    not_a_number: &'static str,
) -> Result<[Vec<&'a [u8]>; 2], &'static str> {
    let n_keys = command.arg(2).and_then(parse_integer).ok_or(not_a_number)?;
    let n_keys = usize::try_from(n_keys).map_err(|_| "ERR Number of keys can't be negative")?;
    let n_words = command.len() - usize::from(backend.context().has_script_rules);
    let mut args = command.args().take(n_words).skip(3);
    if n_keys > args.len() {
        return Err("ERR Number of keys can't be greater than number of args");
    }
    Ok([args.by_ref().take(n_keys).collect(), args.collect()])
}

/// Whether a script must not write. `no_writes` is `None` if the script declares no flags at all.
fn is_read_only(spec: &CommandSpec, no_writes: Option<bool>) -> Result<bool, &'static str> {
    match (spec.kind, no_writes) {
        (Kind::Read, Some(false)) => {
            Err("ERR Can not execute a script with write flag using *_ro command.")
        }
        (kind, _) => Ok(kind == Kind::Read || no_writes == Some(true)),
    }
}

impl<B: Backend> Host for Run<'_, B> {
    fn time_limit(&self) -> Option<Duration> {
        Some(self.own_limit.min(self.backend.max_time()))
    }

    fn allows(&mut self, command: &Command) -> Option<bool> {
        let spec = lookup(command.name()).filter(|spec| spec.kind != Kind::Internal)?;
        let database = self.backend.hash().database;
        Some(self.caller.check(self.backend.context(), (spec, command), database).is_ok())
    }

    fn call(&mut self, command: Command) -> Result<Reply, String> {
        match self.try_call(&command) {
            Ok(reply) => Ok(reply),
            Err(error) if !error.aborts() => Ok(error.into_reply()),
            Err(error @ CommandError::Refused(_)) => {
                Ok(Reply::Error(self.refusal.insert(error.into_text()).clone()))
            }
            Err(reason) => {
                // `Scripts::run` returns this reason instead of the empty error below.
                self.aborted = Some(reason);
                Err(String::new())
            }
        }
    }
}

impl<'a, B: Backend> Run<'a, B> {
    fn try_call(&mut self, command: &Command) -> Result<Reply, CommandError> {
        let has_documents = || self.limits.documents.contains(self.backend.hash().database);
        let spec = lookup(command.name()).filter(|it| !it.is_json() || has_documents());
        let spec = spec.ok_or_else(|| unknown(command))?;
        if !spec.accepts_arg_count(command.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        if let Some(rights) = &self.caller.with_rules
            && let Err(denial) = rights.rules().check(spec, command, self.backend.hash().database)
        {
            return Err(self.reject(spec, command, denied(denial).into()));
        }
        match spec.id {
            Id::Time => return Ok(time_reply(self.backend.time())),
            Id::Ping if command.len() == 1 => return Ok(Reply::Simple("PONG")),
            Id::Ping | Id::Echo => return Ok(Reply::value(command.arg_bytes(1))),
            Id::Select => {
                let selected = select(spec, command, self.backend, self.limits);
                let is_confined = self.backend.context().databases.is_some();
                return match selected {
                    Err(error) if is_confined => Err(self.reject(spec, command, error)),
                    selected => selected,
                };
            }
            Id::Info => return Ok(constant_info(command)),
            Id::Wait | Id::WaitAof => return wait(spec.id, command),
            _ if spec.lists_keys() => {
                self.has_undeclared_keys = self.read_only;
                self.backend.check_limits()?;
                return self.backend.list(spec.id, command, self.limits);
            }
            _ => {}
        }
        self.check(spec, command).map_err(|error| self.reject(spec, command, error))?;
        let reply = if spec.kind == Kind::PubSub {
            self.backend.publish(spec.id, command, self.limits)
        } else {
            let keys = self.keys_of(command, spec)?;
            let call = Call { command, spec, keys: &keys };
            // Only a refused read needs this, because a refused write stops all later commands.
            if self.read_only && !self.has_undeclared_keys && matches!(keys, Cow::Owned(_)) {
                self.has_undeclared_keys = !self.declares(call);
            }
            self.backend.admit(call, self.declared.keys.first())?;
            let reply = self.backend.run(call, self.limits);
            if self.caller.audits_keys() && spec.kind == Kind::Write && reply.is_ok() {
                let is_declared = |key: &RecordKey| self.declared.contains(key);
                self.caller.record_write(self.backend.context(), call, is_declared);
            }
            reply
        };
        self.backend.check_limits()?;
        reply
    }

    /// Checks that this script may use keys or channels with such a call.
    #[inline]
    fn check(&self, spec: &CommandSpec, command: &Command) -> Result<(), CommandError> {
        check_allowed(spec)?;
        if self.read_only && spec.has_effects() {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if let Some(own) = self.backend.context().databases {
            spec.check_confinement(command, own.set, self.backend.hash().database)
                .map_err(Denial::into_error)?;
        }
        Ok(())
    }

    /// Returns the error for a call that may not run, and reports it if it is forbidden.
    #[cold]
    fn reject(
        &mut self,
        spec: &CommandSpec,
        command: &Command,
        error: CommandError,
    ) -> CommandError {
        if spec.kind != Kind::Internal {
            let database = self.backend.hash().database;
            self.caller.record_rejection(self.backend.context(), (spec, command), database);
        }
        error
    }

    /// Whether a call uses only declared keys.
    fn declares(&mut self, Call { command, spec, keys }: Call<'_>) -> bool {
        keys.iter().all(|key| self.declared.contains(key))
            && !(spec.id == Id::SortRo && sorts_by_other_keys(command))
    }

    fn keys_of(
        &self,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<Cow<'a, [RecordKey]>, CommandError> {
        let hash = self.backend.hash();
        // Most calls use a declared key, or at least its hash tag, which need not be hashed again.
        if spec.has_one_key()
            && hash.database == self.database
            && let Some(name) = command.arg(1)
            && let Some(first) = self.declared.keys.first()
        {
            check_key_length(name).map_err(CommandError::limit)?;
            let mut searched = self.declared.keys.iter().take(MAX_SEARCHED_KEYS);
            return Ok(match searched.find(|key| key.key() == name) {
                Some(key) => Cow::Borrowed(slice::from_ref(key)),
                None => Cow::Owned(vec![first.sibling(hash, name)]),
            });
        }
        let mut keys = Vec::new();
        collect_keys(command, spec, hash, &mut keys)?;
        Ok(Cow::Owned(keys))
    }
}

impl DeclaredKeys<'_> {
    fn contains(&mut self, key: &RecordKey) -> bool {
        if self.keys.len() <= MAX_SEARCHED_KEYS {
            return self.keys.contains(key);
        }
        if self.index.is_empty() {
            self.index.extend(self.keys);
        }
        self.index.contains(key)
    }
}

/// As in Redis, a script can catch the error, and keeps its earlier writes if it does not.
#[cold]
fn denied(denial: Denial) -> String {
    match denial {
        Denial::UnknownSubcommand(_) | Denial::Database(..) => denial.into_error(),
        denial => format!("ERR ACL failure in script: this user {}", denial.predicate()),
    }
}

/// The error for an unknown command. If the call might have succeeded in Redis, the script is
/// aborted unless it catches the error.
fn unknown(command: &Command) -> CommandError {
    match missing_feature(command.name()) {
        Some(feature) => {
            CommandError::refused(format!("{UNKNOWN}: ringkv does not support {feature}"))
        }
        None => UNKNOWN.into(),
    }
}

/// Other calls may only use keys and channels. Unless Redis rejects them too, the script is
/// aborted if it does not catch the error.
fn check_allowed(spec: &CommandSpec) -> Result<(), CommandError> {
    let is_refused_by_redis = spec.is_script()
        || Subscriptions::are_changed_by(spec.id)
        || spec.kind == Kind::Connection
        || matches!(
            spec.id,
            Id::Watch | Id::Script | Id::Function | Id::Config | Id::Acl | Id::Module
        )
        || matches!(spec.id, Id::Cluster | Id::Latency | Id::Monitor | Id::Role | Id::Sentinel);
    let is_versioned = matches!(spec.id, Id::RingkvGet | Id::RingkvPut | Id::RingkvRemove);
    match spec.kind {
        _ if is_refused_by_redis => Err(NOT_ALLOWED.into()),
        Kind::Read | Kind::Write | Kind::PubSub if !is_versioned => Ok(()),
        _ => Err(CommandError::refused(NOT_ALLOWED)),
    }
}
