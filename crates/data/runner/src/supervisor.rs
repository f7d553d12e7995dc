//! Shell. Watches the long requests of a shard or a router, so that other threads can name and stop
//! them, and keeps a script that never ends from taking all the time (ADR 64).

mod aborts;
mod blockage;
mod paths;
mod penalties;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use commands::CommandError;
use parking_lot::Mutex;
use resp::Command;
use resp::commands::{Id, lookup};
use resp::redis::{FunctionReference, script_sha};
use router_protocol::RequestContext;
use router_protocol::workload::{Cancellation, Culprit, Workload};
use scripting::Progress;
use shell::clock::since_boot;

use aborts::Aborts;
use blockage::Blockage;
use penalties::{Penalties, SHORT_LIMIT, Verdict};

/// A request that takes this long delays others noticeably. A shorter script is killed only with
/// its client, since it would only have happened to be running.
const LONG_TIME: Duration = Duration::from_millis(100);
/// How long the requests of a cancelled client are refused. No router waits longer for a shard.
const CANCELLATION_TIME: Duration = Duration::from_mins(5);
/// The oldest cancelled clients are forgotten beyond this number.
const MAX_CANCELLED_CLIENTS: usize = 65_536;
/// How much of a function's name is reported.
const MAX_NAME_BYTES: usize = 128;

const CANCELLED: &str =
    "ERR the client was killed, or its user removed; the command was not applied";

/// What a script call runs. A JSON path that searches its document counts as a script.
#[derive(Debug)]
pub(crate) enum Source {
    /// The script with this text.
    Script(Bytes),
    /// The function with this name.
    Function(Bytes),
    /// The JSON path with this text, which may contain data and is therefore not reported.
    Path(Bytes),
}

impl Source {
    /// Returns `None` unless the command has the text of a script, or calls a function.
    fn of(command: &Command) -> Option<Self> {
        match lookup(command.name())?.id {
            Id::Eval | Id::EvalRo => command.arg_bytes(1).map(Self::Script),
            Id::FCall | Id::FCallRo => {
                let name = FunctionReference::of(command).map(|it| it.name).or(command.arg(1))?;
                Some(Self::Function(Bytes::copy_from_slice(name)))
            }
            _ => None,
        }
    }

    const fn noun(&self) -> &'static str {
        if matches!(self, Self::Path(_)) { "path" } else { "script" }
    }

    fn name(&self) -> String {
        match self {
            Self::Script(text) | Self::Path(text) => script_sha(text),
            Self::Function(name) => {
                name.get(..MAX_NAME_BYTES).unwrap_or(name).escape_ascii().to_string()
            }
        }
    }

    fn describe(&self) -> String {
        let kind = match self {
            Self::Script(_) => "script",
            Self::Path(_) => "JSON path",
            Self::Function(_) => "function",
        };
        format!("the {kind} {}", self.name())
    }
}

/// The long requests of one shard or one router, which all its threads share.
#[derive(Debug, Default)]
pub struct Supervisor {
    has_cancelled_clients: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    scripts: Vec<(RequestContext, Source, Arc<Progress>)>,
    /// The user and the name of the running command, and when it started.
    command: Option<(u32, &'static str, Duration)>,
    /// The last long script of that command.
    long_script: Option<String>,
    blockage: Blockage,
    penalties: Penalties,
    aborts: Aborts,
    /// When each client was cancelled.
    cancelled: BTreeMap<u64, Duration>,
}

impl State {
    fn culprit(&self, user: u32, command: &str) -> Culprit {
        let running = self.scripts.first().map(|(_, source, _)| source.describe());
        let request = running.or_else(|| self.long_script.clone()).unwrap_or_else(|| {
            format!("the command {}", command.trim_start_matches("ringkv.").to_ascii_uppercase())
        });
        Culprit { user, request }
    }
}

impl Supervisor {
    /// Fails if the requests of this client must not start or go on.
    #[inline]
    pub fn check_client(&self, client: u64) -> Result<(), CommandError> {
        let is_cancelled = self.has_cancelled_clients.load(Relaxed)
            && self.state.lock().cancelled.contains_key(&client);
        if is_cancelled { Err(CommandError::limit(CANCELLED)) } else { Ok(()) }
    }

    /// Records that a shard's data thread starts a command, and returns the time since boot.
    pub fn start_command(&self, user: u32, name: &'static str) -> Duration {
        let now = since_boot();
        self.state.lock().command = Some((user, name, now));
        shell::busy::set_in_shard_command(true);
        now
    }

    /// Records the end of the command that has `started`, and returns its duration.
    pub fn finish_command(&self, started: Duration) -> Duration {
        shell::busy::set_in_shard_command(false);
        let now = since_boot();
        let duration = now.saturating_sub(started);
        let mut state = self.state.lock();
        if let Some((user, name, _)) = state.command.take()
            && duration >= LONG_TIME
        {
            let culprit = state.culprit(user, name);
            state.blockage.record(culprit, duration, now);
        }
        state.long_script = None;
        duration
    }

    /// Registers a script until the result is dropped. Fails if it must not start.
    pub(crate) fn start_script(
        &self,
        context: RequestContext,
        source: Source,
        progress: &Arc<Progress>,
    ) -> Result<RunningScript<'_>, CommandError> {
        self.check_client(context.client)?;
        progress.reset();
        let noun = source.noun();
        let mut state = self.state.lock();
        let short_limit = match state.penalties.judge(context, || source.describe(), since_boot) {
            Verdict::Usual => None,
            Verdict::ShortLimit => Some(SHORT_LIMIT),
            Verdict::Refused => return Err(penalty_error(noun, "was not started")),
        };
        state.scripts.push((context, source, Arc::clone(progress)));
        Ok(RunningScript { supervisor: self, progress: Arc::clone(progress), noun, short_limit })
    }

    /// Counts a request whose client gets `error` because it was aborted, if it has a script. A run
    /// that will be repeated must not be counted.
    #[cold]
    pub fn record_abort(&self, context: RequestContext, commands: &[Command], error: &str) {
        let Some(source) = commands.iter().find_map(Source::of) else { return };
        let culprit = Culprit { user: context.user, request: source.describe() };
        let mut state = self.state.lock();
        if !state.cancelled.contains_key(&context.client) {
            state.aborts.record(culprit, error, since_boot());
        }
    }

    /// Stops work, and returns the number of running scripts that it has aborted.
    pub fn cancel(&self, cancellation: &Cancellation) -> usize {
        let mut state = self.state.lock();
        if let Cancellation::Clients(clients) = cancellation {
            let now = since_boot();
            state.cancelled.extend(clients.iter().filter(|id| **id != 0).map(|id| (*id, now)));
            // A router issues its IDs in ascending order.
            while state.cancelled.len() > MAX_CANCELLED_CLIENTS {
                state.cancelled.pop_first();
            }
            self.has_cancelled_clients.store(true, Relaxed);
        }
        let is_meant = |context: &RequestContext, progress: &Progress| match cancellation {
            Cancellation::Scripts { user } => {
                user.is_none_or(|user| user == context.user) && progress.used() >= LONG_TIME
            }
            Cancellation::Clients(_) => state.cancelled.contains_key(&context.client),
        };
        let mut n_killed = 0;
        for (context, _, progress) in &state.scripts {
            if is_meant(context, progress) {
                progress.kill();
                n_killed += 1;
            }
        }
        n_killed
    }

    /// Describes what delays other requests, and forgets what has expired. Call it regularly.
    pub fn workload(&self) -> Workload {
        let now = since_boot();
        let mut state = self.state.lock();
        state.cancelled.retain(|_, since| now < *since + CANCELLATION_TIME);
        self.has_cancelled_clients.store(!state.cancelled.is_empty(), Relaxed);
        state.penalties.expire(now);
        let mut blockage = state.blockage.clone();
        if let Some((user, name, started)) = state.command
            && let duration = now.saturating_sub(started)
            && duration >= LONG_TIME
        {
            blockage.record(state.culprit(user, name), duration, now);
        }
        Workload {
            blocked_by: blockage.culprit(now),
            limited: state.penalties.culprits(),
            aborted: state.aborts.recent(now).cloned(),
        }
    }
}

/// A script that the supervisor knows to be running.
pub(crate) struct RunningScript<'a> {
    supervisor: &'a Supervisor,
    progress: Arc<Progress>,
    noun: &'static str,
    /// The CPU time to which it is limited, if it has a penalty.
    pub(crate) short_limit: Option<Duration>,
}

impl RunningScript<'_> {
    /// Records that the script has ended with `error`, after its request has `used` this much of
    /// the usual `max_time` in scripts. Returns the error for its client.
    #[cold]
    pub(crate) fn abort(
        self,
        error: CommandError,
        used: Duration,
        max_time: Duration,
    ) -> CommandError {
        let limit = self.short_limit.map_or(max_time, |limit| limit.min(max_time));
        let is_killed = self.progress.is_killed();
        let State { scripts, penalties, cancelled, .. } = &mut *self.supervisor.state.lock();
        // The other commands of a transaction may have used the rest of the time.
        if (used >= limit / 2 || is_killed)
            && let Some((context, source, _)) = scripts.iter().find(|it| self.is(&it.2))
            && !cancelled.contains_key(&context.client)
        {
            // A killed script may have been a rehearsal, whose real run is about to follow.
            let may_retry = !is_killed;
            penalties.record(*context, source.describe(), may_retry, since_boot());
        }
        let is_cut_short = limit < max_time && used >= limit && !is_killed;
        if is_cut_short { penalty_error(self.noun, "was aborted") } else { error }
    }

    /// The script's SHA-1 digest, or the function's name.
    pub(crate) fn name(&self) -> String {
        let scripts = &self.supervisor.state.lock().scripts;
        let own = scripts.iter().find(|it| self.is(&it.2));
        own.map(|(_, source, _)| source.name()).unwrap_or_default()
    }

    fn is(&self, progress: &Arc<Progress>) -> bool {
        Arc::ptr_eq(&self.progress, progress)
    }
}

impl Drop for RunningScript<'_> {
    fn drop(&mut self) {
        let mut state = self.supervisor.state.lock();
        let Some(index) = state.scripts.iter().position(|it| self.is(&it.2)) else { return };
        let (_, source, _) = state.scripts.swap_remove(index);
        if self.progress.used() >= LONG_TIME / 2 {
            state.long_script = Some(source.describe());
        }
    }
}

fn penalty_error(noun: &str, outcome: &str) -> CommandError {
    CommandError::limit(format!(
        "ERR the {noun} ran for too long, and {outcome}: this user's {noun}s keep reaching the \
         time limit, so they are limited to {} ms for now; nothing was applied; fix the {noun}, or \
         stop calling it for a minute",
        SHORT_LIMIT.as_millis()
    ))
}
