//! Pure. The script cache, which rewrites EVALSHA as EVAL and implements the SCRIPT command.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use sha1::{Digest as _, Sha1};
use xxhash_rust::xxh3::xxh3_64;

use super::publishing::mentions_publish;
use super::{CommandResult, MAX_LIBRARY_BYTES, Reply, is_function_call};
use crate::commands::{CommandSpec, Role, arity_error, lookup, unknown_subcommand_error};
use crate::refusal::Refusal;
use crate::{Command, CommandBuilder, is_keyword};

/// The reserved database in which a cluster stores scripts. Redis clients cannot select it.
pub const SCRIPT_DATABASE: u8 = 16;
/// TTL of a stored script (30 days). After that, a client must resend the script to any router that
/// has not cached it.
const STORED_TTL_SECONDS: &str = "2592000";
/// Maximum total size of the cached scripts. The oldest are evicted first.
const MAX_CACHED_BYTES: usize = 16 << 20;
/// The memory that a cached script takes besides its text.
const ENTRY_BYTES: usize = 192;
/// Maximum size of a script.
pub const MAX_SCRIPT_BYTES: usize = MAX_LIBRARY_BYTES;
/// Maximum size of a buffer that is kept for the next request.
const MAX_REUSED_BYTES: usize = 128 << 10;
/// The length of a digest in a command. A script up to this size is not worth referring to.
const DIGEST_BYTES: usize = 2 * size_of::<Sha>();

const HELP: &str = "\
SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
EXISTS <sha1> [<sha1> ...]
    Return information about the existence of the scripts in the script cache.
FLUSH [ASYNC|SYNC]
    Flush the Lua scripts cache.
LOAD <script>
    Load a script into the scripts cache without executing it.
SHOW <sha1>
    Return the text of a script in the script cache.
HELP
    Print this help.";

/// The SHA-1 of a script.
pub type Sha = [u8; 20];

/// A script's text, and what would otherwise be computed from it for every call.
#[derive(Debug)]
pub struct ScriptSource {
    /// The Lua source.
    pub text: Bytes,
    /// The digest of the text.
    pub sha: Sha,
    /// The XXH3 of the text.
    pub fast_hash: u64,
    /// Whether the text [mentions PUBLISH](mentions_publish).
    pub may_publish: bool,
}

impl ScriptSource {
    /// Rewrites an EVALSHA or `EVALSHA_RO` of this script with its text.
    pub fn expand(&self, call: &Command) -> Command {
        let name = if call.name_is("EVALSHA") { "EVAL" } else { "EVAL_RO" };
        let words = [name.as_bytes(), &self.text[..]].into_iter().chain(call.args().skip(2));
        Command::new(&words.collect::<Vec<_>>())
    }
}

#[derive(Clone, Debug)]
struct CachedScript {
    source: Arc<ScriptSource>,
    /// Whether the script has already been returned for sharing with other processes.
    is_shared: bool,
}

/// A bounded cache of script sources, keyed by their SHA-1.
#[derive(Clone, Debug)]
pub struct ScriptCache {
    texts: HashMap<Sha, CachedScript>,
    /// Insertion order, oldest first.
    order: VecDeque<Sha>,
    n_bytes: usize,
    max_bytes: usize,
    /// The last frame of [`Self::encode`].
    last_frame: Bytes,
}

impl Default for ScriptCache {
    fn default() -> Self {
        Self::with_limit(MAX_CACHED_BYTES)
    }
}

impl ScriptCache {
    /// Creates a cache of at most `max_bytes`, and never of more than the default 16 MiB.
    pub fn with_limit(max_bytes: usize) -> Self {
        let max_bytes = max_bytes.min(MAX_CACHED_BYTES);
        Self {
            texts: HashMap::new(),
            order: VecDeque::new(),
            n_bytes: 0,
            max_bytes,
            last_frame: Bytes::new(),
        }
    }

    /// The size of the cached scripts that [`Self::resolve_all`] would put into these commands.
    pub fn expansion_bytes(&self, commands: &[Command]) -> usize {
        let mut included = BTreeSet::new();
        let sources = commands.iter().filter_map(|command| self.source_of(command));
        let copied = sources.filter(|source| needs_text(source, &mut included));
        copied.map(|source| source.text.len()).sum()
    }

    /// The cached script of an EVALSHA or `EVALSHA_RO`.
    fn source_of(&self, command: &Command) -> Option<&Arc<ScriptSource>> {
        let sha = command.arg(1).filter(|_| is_call_by_digest(command)).and_then(parse_sha);
        self.texts.get(&sha?).map(|known| &known.source)
    }

    /// Caches the script of an EVAL, or rewrites an EVALSHA as EVAL if its script is cached.
    ///
    /// Also returns the script if it should now be shared with other processes. That happens on its
    /// second use, because many scripts are only ever sent once.
    ///
    /// A reader's command becomes its `_RO` variant, which shards do not allow to write. A reader's
    /// script is never shared, because sharing writes it to disk.
    pub fn resolve(&mut self, command: Command, role: Role) -> (Command, Option<Bytes>) {
        let (command, source, to_share) = self.pin(command, role);
        let expanded = source.map(|source| source.expand(&command));
        (expanded.unwrap_or(command), to_share)
    }

    /// Like [`Self::resolve`], but returns the script of an EVALSHA beside the command instead of
    /// copying it in. The script outlives a flush or an eviction.
    pub fn pin(
        &mut self,
        command: Command,
        role: Role,
    ) -> (Command, Option<Arc<ScriptSource>>, Option<Bytes>) {
        let command = if role < Role::Write { read_only(command) } else { command };
        let word = command.arg(1).filter(|_| !is_function_call(&command));
        let Some(word) = word else { return (command, None, None) };
        if is_call_by_digest(&command) {
            let source = self.source_of(&command).cloned();
            let to_share = source.as_ref().and_then(|it| self.take_for_sharing(it.sha, role));
            return (command, source, to_share);
        }
        let sha = script_digest(word);
        let to_share = self.take_for_sharing(sha, role);
        self.insert_with_sha(sha, word);
        (command, None, to_share)
    }

    /// Rewrites the first EVALSHA or `EVALSHA_RO` of each script in a request with its text, as for
    /// [`Self::resolve_all`]. Returns `None` if a script is neither cached nor included.
    pub fn include_scripts(&self, commands: &mut [Command]) -> Option<()> {
        let mut included = BTreeSet::new();
        let Some(last) = commands.iter().rposition(is_call_by_digest) else { return Some(()) };
        for command in commands.iter_mut().take(last + 1) {
            if is_call_with_text(command) {
                included.extend(command.arg(1).map(script_digest));
            } else if is_call_by_digest(command) && included.insert(parse_sha(command.arg(1)?)?) {
                *command = self.source_of(command)?.expand(command);
            }
        }
        Some(())
    }

    /// Encodes a request of about `n_bytes` that contains scripts. It reuses the buffer of the last
    /// one if that has been dropped, which saves a large allocation.
    pub fn encode(&mut self, args: &[&[u8]], n_bytes: usize) -> Command {
        if n_bytes > MAX_REUSED_BYTES {
            return Command::new(args);
        }
        let buffer = match std::mem::take(&mut self.last_frame).try_into_mut() {
            Ok(buffer) if buffer.capacity() >= n_bytes => buffer,
            _ => BytesMut::with_capacity(n_bytes),
        };
        let mut builder = CommandBuilder::new(buffer, args.len());
        args.iter().for_each(|arg| builder.push(arg));
        let request = builder.finish();
        self.last_frame = request.raw().clone();
        request
    }

    /// Marks a cached script as shared, and returns it if it had not been shared before.
    fn take_for_sharing(&mut self, sha: Sha, role: Role) -> Option<Bytes> {
        let known = self.texts.get_mut(&sha).filter(|_| role >= Role::Write)?;
        let was_shared = std::mem::replace(&mut known.is_shared, true);
        (!was_shared).then(|| known.source.text.clone())
    }

    /// Marks all scripts as not shared, because the recipients may have lost them.
    pub fn reset_shared(&mut self) {
        self.texts.values_mut().for_each(|known| known.is_shared = false);
    }

    /// The lower-case digests in an EVALSHA, SCRIPT EXISTS or SCRIPT SHOW that are not cached.
    pub fn missing_digests(&self, command: &Command) -> impl Iterator<Item = String> {
        let names = match command.name() {
            name if is_keyword(name, "EVALSHA") || is_keyword(name, "EVALSHA_RO") => 1..2,
            name if is_keyword(name, "SCRIPT") && command.arg_is(1, "EXISTS") => 2..command.len(),
            name if is_keyword(name, "SCRIPT") && command.arg_is(1, "SHOW") => 2..3,
            _ => 0..0,
        };
        names.filter_map(|position| {
            let word = command.arg(position)?;
            parse_sha(word).filter(|sha| !self.texts.contains_key(sha))?;
            Some(String::from_utf8_lossy(word).to_ascii_lowercase())
        })
    }

    /// Applies [`Self::resolve`] to each script in a transaction, except to repeated calls that may
    /// refer to the first. Returns the scripts to share.
    pub fn resolve_all(&mut self, commands: &mut [Command], role: Role) -> Vec<Bytes> {
        let is_script =
            |command: &&mut Command| lookup(command.name()).is_some_and(CommandSpec::is_script);
        let mut to_share = Vec::new();
        let mut included = BTreeSet::new();
        let has_digests = commands.iter().any(is_call_by_digest);
        for command in commands.iter_mut().filter(is_script) {
            if has_digests && is_call_with_text(command) {
                included.extend(command.arg(1).map(script_digest));
            }
            let (call, source, new) = self.pin(command.clone(), role);
            *command = call;
            to_share.extend(new);
            if let Some(source) = source.filter(|it| needs_text(it, &mut included)) {
                *command = source.expand(command);
            }
        }
        to_share
    }

    /// The text of a cached script.
    pub fn get(&self, sha: &Sha) -> Option<Bytes> {
        self.texts.get(sha).map(|known| known.source.text.clone())
    }

    /// Removes all scripts.
    pub fn clear(&mut self) {
        *self = Self::with_limit(self.max_bytes);
    }

    /// Adds a script to the cache.
    pub fn insert(&mut self, text: &[u8]) {
        self.insert_with_sha(script_digest(text), text);
    }

    /// The size of the longest script that is cached.
    fn max_script_bytes(&self) -> usize {
        self.max_bytes.min(MAX_SCRIPT_BYTES)
    }

    fn insert_with_sha(&mut self, sha: Sha, text: &[u8]) {
        if self.texts.contains_key(&sha) || text.len() > self.max_script_bytes() {
            return;
        }
        self.n_bytes += text.len() + ENTRY_BYTES;
        while self.n_bytes > self.max_bytes
            && let Some(oldest) = self.order.pop_front()
        {
            self.n_bytes -=
                self.texts.remove(&oldest).map_or(0, |known| known.source.text.len() + ENTRY_BYTES);
        }
        self.order.push_back(sha);
        let source = Arc::new(ScriptSource {
            text: Bytes::copy_from_slice(text),
            sha,
            fast_hash: xxh3_64(text),
            may_publish: mentions_publish(text),
        });
        self.texts.insert(sha, CachedScript { source, is_shared: false });
    }

    /// Executes a SCRIPT command. `check` validates the source for SCRIPT LOAD.
    pub fn execute(
        &mut self,
        command: &Command,
        check: impl FnOnce(&[u8]) -> Result<(), String>,
    ) -> CommandResult {
        let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
        match (subcommand.as_slice(), command.len()) {
            (b"load", 3) => {
                let text = command.arg(2).unwrap_or_default();
                check(text)?;
                if text.len() > self.max_script_bytes() {
                    return Err(Refusal(format!(
                        "ERR the script cache is limited to {} bytes; raise --max-clients-bytes, \
                         or send the script with EVAL",
                        self.max_bytes
                    ))
                    .into());
                }
                self.insert(text);
                Ok(Reply::text(script_sha(text)))
            }
            (b"exists", 3..) => {
                let is_known =
                    |word| parse_sha(word).is_some_and(|sha| self.texts.contains_key(&sha));
                Ok(Reply::Array(
                    command.args().skip(2).map(|word| Reply::flag(is_known(word))).collect(),
                ))
            }
            (b"show", 3) => {
                let text = command.arg(2).and_then(parse_sha).and_then(|sha| self.get(&sha));
                text.map(Reply::Bulk).ok_or_else(|| "NOSCRIPT No matching script.".into())
            }
            (b"flush", 3) if !command.arg_is(2, "ASYNC") && !command.arg_is(2, "SYNC") => {
                Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into())
            }
            (b"flush", 2 | 3) => {
                self.clear();
                Ok(Reply::Ok)
            }
            (b"kill", 2) => Err("NOTBUSY No scripts in execution right now.".into()),
            (b"help", 2) => Ok(Reply::lines(HELP)),
            (b"load" | b"exists" | b"show" | b"flush" | b"kill" | b"help", _) => {
                let name = format!("script|{}", String::from_utf8_lossy(&subcommand));
                Err(arity_error(&name).into())
            }
            _ => Err(unknown_subcommand_error("script", command.arg(1).unwrap_or_default()).into()),
        }
    }
}

fn is_call_with_text(command: &Command) -> bool {
    command.name_is("EVAL") || command.name_is("EVAL_RO")
}

fn is_call_by_digest(command: &Command) -> bool {
    command.name_is("EVALSHA") || command.name_is("EVALSHA_RO")
}

/// Whether the next call of a script in a transaction must carry the text. Records that it does.
fn needs_text(source: &ScriptSource, included: &mut BTreeSet<Sha>) -> bool {
    source.text.len() <= DIGEST_BYTES || included.insert(source.sha)
}

/// Rewrites EVAL, EVALSHA and FCALL as their `_RO` variants.
fn read_only(command: Command) -> Command {
    let name: &[u8] = match command.name() {
        name if is_keyword(name, "EVAL") => b"EVAL_RO",
        name if is_keyword(name, "EVALSHA") => b"EVALSHA_RO",
        name if is_keyword(name, "FCALL") => b"FCALL_RO",
        _ => return command,
    };
    Command::new(&[name].into_iter().chain(command.args().skip(1)).collect::<Vec<_>>())
}

/// Parses 40 hexadecimal digits, ignoring case.
pub fn parse_sha(word: &[u8]) -> Option<Sha> {
    let mut sha = Sha::default();
    if word.len() != 2 * sha.len() {
        return None;
    }
    HEXLOWER_PERMISSIVE.decode_mut(word, &mut sha).ok()?;
    Some(sha)
}

/// Builds the command that stores a script in [`SCRIPT_DATABASE`].
pub fn store_script_command(text: &[u8]) -> Command {
    let name = script_sha(text);
    Command::new(&[b"SET", name.as_bytes(), text, b"EX", STORED_TTL_SECONDS.as_bytes()])
}

/// Returns the SHA-1 that identifies a script.
pub fn script_digest(text: &[u8]) -> Sha {
    Sha1::digest(text).into()
}

/// Returns [`script_digest`] as 40 hexadecimal digits.
pub fn script_sha(text: &[u8]) -> String {
    HEXLOWER.encode(&script_digest(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_carries_a_text_once() {
        let text = " ".repeat(MAX_SCRIPT_BYTES);
        let mut cache = ScriptCache::default();
        cache.insert(text.as_bytes());
        let calls = vec![Command::new(&["EVALSHA", &script_sha(text.as_bytes()), "0"]); 17];
        assert_eq!(cache.expansion_bytes(&calls), text.len());

        let mut resolved = calls.clone();
        cache.resolve_all(&mut resolved, Role::Write);
        assert!(resolved.first().is_some_and(|first| first.name_is("EVAL")));
        assert!(resolved.get(1..) == calls.get(1..));

        let mut forwarded = calls;
        assert_eq!(ScriptCache::default().include_scripts(&mut forwarded), None);
        assert_eq!(cache.include_scripts(&mut forwarded), Some(()));
        assert_eq!(ScriptCache::default().include_scripts(&mut forwarded), Some(()));
        assert!(forwarded == resolved);
    }

    #[test]
    fn a_script_that_does_not_fit_is_not_reported_as_loaded() {
        let load = Command::new(&["SCRIPT", "LOAD", &" ".repeat(1_001)]);
        let error = ScriptCache::with_limit(1_000).execute(&load, |_| Ok(())).unwrap_err();
        assert!(error.contains("--max-clients-bytes"), "{error}");
    }
}
