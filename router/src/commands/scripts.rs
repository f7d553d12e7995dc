//! Shell. The script cache shared by all data threads. Scripts are also stored in the cluster, so
//! that a client can load one through one router and run it through another, or after a restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use resp::commands::{CommandSpec, Role, lookup};
use resp::redis::{
    CommandResult, Reply, ScriptCache, ScriptSource, Sha, is_function_call, script_digest,
    store_script_command,
};
use resp::{Command, Value};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, mpsc};
use tokio::time::timeout;

use crate::commands::catalog_cache::CatalogCache;
use crate::commands::queued_answers::MAX_ANSWERED_BYTES;
use crate::commands::request::ClientRequest;

/// Capacity of the queue of scripts waiting to be stored.
const MAX_PENDING_STORES: usize = 256;

const BUSY_COMPILING: &str = "TRYAGAIN the router is busy compiling other long scripts";

/// A script that is waiting to be stored in the cluster.
#[derive(Debug)]
pub(crate) struct QueuedScript {
    /// The text stays in the cache, so that the queue holds little memory.
    pub(crate) digest: Sha,
    /// The number of flushes before it was queued.
    n_flushes: u64,
}

/// A handle to the script cache. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SharedScripts {
    texts: Arc<Mutex<ScriptCache>>,
    to_store: mpsc::Sender<QueuedScript>,
    /// Held while a queued script is being stored.
    storing: Arc<AsyncMutex<()>>,
    /// Held while a long script is being checked, which takes memory outside the clients' budget.
    checking: Arc<AsyncMutex<()>>,
    n_flushes: Arc<AtomicU64>,
    pub(crate) functions: Arc<CatalogCache>,
}

impl SharedScripts {
    /// Creates a cache of `max_bytes`, and a receiver for the scripts to store in the cluster.
    pub(crate) fn new(max_bytes: usize) -> (Self, mpsc::Receiver<QueuedScript>) {
        let (to_store, receiver) = mpsc::channel(MAX_PENDING_STORES);
        let texts = Arc::new(Mutex::new(ScriptCache::with_limit(max_bytes)));
        let scripts = Self {
            texts,
            to_store,
            storing: Arc::default(),
            checking: Arc::default(),
            n_flushes: Arc::default(),
            functions: Arc::default(),
        };
        (scripts, receiver)
    }

    /// How many bytes [`Self::resolve_all`] would add to these commands.
    pub(crate) fn expansion_bytes(&self, commands: &[Command]) -> usize {
        self.texts.lock().expansion_bytes(commands)
    }

    /// Returns the commands that must run first, to fetch the scripts that are not cached and to
    /// store those given to SCRIPT LOAD, if `role` may write. A [long](long_script_to_load) one
    /// must have been checked.
    pub(crate) fn lookups(
        &self,
        request: &ClientRequest,
        role: Role,
    ) -> Vec<(&'static CommandSpec, Command)> {
        let mut requests: Vec<Command> = Vec::new();
        let is_single = matches!(request, ClientRequest::Command(_));
        let mut n_loaded_bytes = 0;
        for command in request.commands() {
            let Some(text) = script_to_load(command) else { continue };
            // Beyond this limit, the transaction is aborted.
            if role < Role::Write || n_loaded_bytes >= MAX_ANSWERED_BYTES {
                break;
            }
            n_loaded_bytes += command.raw().len();
            let is_valid =
                if scripting::is_long(text) { is_single } else { scripting::check(text).is_ok() };
            if is_valid {
                requests.push(store_script_command(text));
            }
        }
        let texts = self.texts.lock();
        let mut missing = BTreeSet::new();
        request.commands().iter().for_each(|it| missing.extend(texts.missing_digests(it)));
        requests.extend(missing.iter().map(|sha| Command::new(&["GET", sha.as_str()])));
        let spec = |command: Command| Some((lookup(command.name())?, command));
        requests.into_iter().filter_map(spec).collect()
    }

    /// Caches the scripts that a lookup returned. If the lookup failed, the scripts remain unknown.
    pub(crate) fn cache_fetched(&self, replies: Value) {
        let Value::Array(Some(replies)) = replies else { return };
        let mut texts = self.texts.lock();
        replies.iter().filter_map(Value::as_bytes).for_each(|text| texts.insert(text));
    }

    /// The text of a cached script.
    pub(crate) fn text_of(&self, digest: &Sha) -> Option<Bytes> {
        self.texts.lock().get(digest)
    }

    /// Rewrites EVALSHA as EVAL, so that the request no longer depends on any cache. A reader's
    /// script becomes read-only.
    pub(crate) fn resolve(&self, command: Command, role: Role) -> Command {
        let (command, new) = self.texts.lock().resolve(command, role);
        self.queue_for_storing(new);
        command
    }

    /// Like [`Self::resolve`], but returns the script of an EVALSHA beside the command.
    pub(crate) fn pin(&self, command: Command, role: Role) -> (Command, Option<Arc<ScriptSource>>) {
        let (command, source, new) = self.texts.lock().pin(command, role);
        self.queue_for_storing(new);
        (command, source)
    }

    /// Like [`Self::resolve`], for all commands of a transaction.
    pub(crate) fn resolve_all(&self, commands: &mut [Command], role: Role) {
        let to_store = self.texts.lock().resolve_all(commands, role);
        self.queue_for_storing(to_store);
    }

    /// Caches the scripts that another worker has sent.
    pub(crate) fn insert_all(&self, scripts: &[Bytes]) {
        scripts.iter().for_each(|text| self.texts.lock().insert(text));
    }

    /// Puts the texts of its scripts into another worker's request. Returns `None` if one is not
    /// cached.
    pub(crate) fn include_scripts(&self, commands: &mut [Command]) -> Option<()> {
        self.texts.lock().include_scripts(commands)
    }

    /// Makes each FCALL refer to the current version of its library.
    pub(crate) fn bind_functions(&self, request: &mut ClientRequest) {
        let catalog = self.functions.catalog();
        for call in request.commands_mut().iter_mut().filter(|it| is_function_call(it)) {
            *call = catalog.bind(call);
        }
    }

    /// Encodes a bound request for a shard that lacks one of its libraries.
    #[cold]
    pub(crate) fn frame_with_libraries(&self, mut request: ClientRequest) -> Bytes {
        let catalog = self.functions.catalog();
        let mut attached = BTreeSet::new();
        for call in request.commands_mut().iter_mut().filter(|it| is_function_call(it)) {
            *call = catalog.attach(call, &mut attached);
        }
        request.frame()
    }

    /// Compiles a long script on another thread, after waiting up to `max_wait` for earlier ones.
    pub(crate) async fn check_long(self, text: Bytes, max_wait: Duration) -> CommandResult {
        let turn = timeout(max_wait, self.checking.lock()).await;
        let _turn = turn.map_err(|_| BUSY_COMPILING)?;
        let outcome = shell::blocking::run(move || scripting::check(&text)).await;
        outcome.map_err(|error| format!("ERR {error}"))??;
        Ok(Reply::Ok)
    }

    /// Executes a SCRIPT command. A [long script](long_script_to_load) must have been checked.
    pub(crate) fn execute(&self, command: &Command) -> CommandResult {
        // Other threads must not wait for the compiler.
        let unchecked = script_to_load(command).filter(|text| !scripting::is_long(text));
        let outcome = unchecked.map_or(Ok(()), scripting::check);
        self.texts.lock().execute(command, |_| outcome)
    }

    /// Causes each script to be stored again the next time it is used.
    pub(crate) fn refresh(&self) {
        self.texts.lock().reset_shared();
    }

    /// Returns a guard to hold while `script` is being stored, or `None` if it has been flushed.
    pub(crate) async fn start_storing(&self, script: &QueuedScript) -> Option<MutexGuard<'_, ()>> {
        let guard = self.storing.lock().await;
        (script.n_flushes == self.n_flushes.load(Relaxed)).then_some(guard)
    }

    /// Discards the cached scripts, and those that are queued to be stored.
    pub(crate) fn flush(&self) {
        self.n_flushes.fetch_add(1, Relaxed);
        self.texts.lock().clear();
    }

    /// Waits for the script that is being stored.
    pub(crate) async fn await_storing(&self) {
        drop(self.storing.lock().await);
    }

    fn queue_for_storing(&self, to_store: impl IntoIterator<Item = Bytes>) {
        for text in to_store {
            let n_flushes = self.n_flushes.load(Relaxed);
            // If the queue is full, the script is stored after the next periodic refresh.
            drop(self.to_store.try_send(QueuedScript { digest: script_digest(&text), n_flushes }));
        }
    }
}

/// The script of a SCRIPT LOAD.
fn script_to_load(command: &Command) -> Option<&[u8]> {
    let is_load = command.len() == 3 && command.name_is("SCRIPT") && command.arg_is(1, "LOAD");
    command.arg(2).filter(|_| is_load)
}

/// The script of a SCRIPT LOAD, if a data thread must not compile it, which can take seconds.
pub(crate) fn long_script_to_load(command: &Command) -> Option<Bytes> {
    script_to_load(command).filter(|text| scripting::is_long(text))?;
    command.arg_bytes(2)
}

#[cfg(test)]
mod tests {
    use resp::redis::Transaction;

    use super::*;

    #[test]
    fn a_transaction_stores_no_scripts_beyond_the_limit_of_its_answers() {
        let (scripts, _) = SharedScripts::new(usize::MAX);
        let load = Command::new(&["SCRIPT", "LOAD", &" ".repeat(MAX_ANSWERED_BYTES / 32)]);
        let request = ClientRequest::Transaction(Transaction::new(Vec::new(), vec![load; 40]));
        assert_eq!(scripts.lookups(&request, Role::Write).len(), 32);
    }

    #[tokio::test]
    async fn long_scripts_are_compiled_one_at_a_time() {
        let (scripts, _) = SharedScripts::new(usize::MAX);
        let check = || scripts.clone().check_long(" ".repeat(100_000).into(), Duration::ZERO);
        let earlier = scripts.checking.lock().await;
        assert_eq!(check().await, Err(BUSY_COMPILING.into()));
        drop(earlier);
        assert_eq!(check().await, Ok(Reply::Ok));
    }
}
