//! Pure. Remembers which scripts have needed more than their shard, to predict their next run. A
//! shard applies nothing of a script that it cannot finish, so a wrong prediction is safe.

use std::collections::BTreeMap;

use resp::Command;
use resp::redis::{ScriptSource, is_function_call};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Maximum number of scripts that a data thread remembers.
const MAX_SCRIPTS: usize = 4_096;
/// How often a script that has escaped runs as a transaction before a shard may try it again.
const SKIPPED_TRIES: u8 = 32;

/// Identifies the scripts of a request, and the way in which they are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint(u32);

impl Fingerprint {
    /// Returns `None` if no command has the text of a script or refers to a function. A script that
    /// derives names from its first key stays in its slot only if that key has a hash tag, so the
    /// two uses differ.
    pub(crate) fn of(commands: &[Command], spans_slots: bool) -> Option<Self> {
        let scripts = commands
            .iter()
            .filter(|it| it.name_is("EVAL") || it.name_is("EVAL_RO") || is_function_call(it));
        let hashes = scripts.map(|command| {
            hash_call(command, xxh3_64(command.arg(1).unwrap_or_default()), spans_slots)
        });
        // A transaction that repeats one script gets the fingerprint of that script.
        let hash =
            hashes.reduce(|all, next| if all == next { all } else { all.wrapping_add(next) });
        hash.map(|hash| Self(hash as u32))
    }

    /// The fingerprint that an EVALSHA in one slot would have as an EVAL.
    pub(crate) fn of_pinned(call: &Command, source: &ScriptSource) -> Self {
        Self(hash_call(call, source.fast_hash, false) as u32)
    }
}

fn hash_call(call: &Command, text_hash: u64, spans_slots: bool) -> u64 {
    let has_tag = call.arg(3).is_some_and(|key| key.contains(&b'{'));
    xxh3_64_with_seed(&text_hash.to_le_bytes(), u64::from(has_tag) + 2 * u64::from(spans_slots))
}

/// The scripts that have left their slot or their shard on a data thread, and how many more times
/// each skips its shard.
#[derive(Debug, Default)]
pub(crate) struct ScriptHistory(BTreeMap<Fingerprint, u8>);

impl ScriptHistory {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_escaped(&self, script: Fingerprint) -> bool {
        self.0.contains_key(&script)
    }

    pub(crate) fn record_escape(&mut self, script: Fingerprint) {
        if self.0.len() >= MAX_SCRIPTS {
            self.0.clear();
        }
        self.0.insert(script, SKIPPED_TRIES);
    }

    /// Decides whether to offer a script to the shard of its declared keys.
    pub(crate) fn tries_shard(&mut self, script: Fingerprint) -> bool {
        let Some(n_skips @ 1..) = self.0.get_mut(&script) else { return true };
        *n_skips -= 1;
        false
    }
}

#[cfg(test)]
mod tests {
    use resp::commands::Role;
    use resp::redis::{ScriptCache, script_sha};

    use super::*;

    #[test]
    fn a_pinned_call_has_the_fingerprint_of_its_eval() {
        let mut cache = ScriptCache::default();
        cache.insert(b"x");
        for key in ["a", "{a}"] {
            let call = Command::new(&["EVALSHA", &script_sha(b"x"), "1", key]);
            let (call, source, _) = cache.pin(call, Role::Write);
            let expected = Fingerprint::of(&[Command::new(&["EVAL", "x", "1", key])], false);
            assert_eq!(Some(Fingerprint::of_pinned(&call, &source.unwrap())), expected);
        }
    }

    #[test]
    fn a_fingerprint_depends_on_the_text_and_on_the_use_of_a_hash_tag() {
        let of = |text, key| Fingerprint::of(&[Command::new(&["EVAL", text, "1", key])], false);
        assert_eq!(of("x", "a"), of("x", "b"));
        assert_ne!(of("x", "a"), of("y", "a"));
        assert_ne!(of("x", "a"), of("x", "{a}"));
        assert_eq!(Fingerprint::of(&[Command::new(&["GET", "a"])], false), None);
    }

    #[test]
    fn a_script_that_has_escaped_returns_to_its_shard_but_is_not_pipelined_again() {
        let mut history = ScriptHistory::default();
        history.record_escape(Fingerprint(1));
        assert!((0..SKIPPED_TRIES).all(|_| !history.tries_shard(Fingerprint(1))));
        assert!(history.tries_shard(Fingerprint(1)));
        assert!(history.has_escaped(Fingerprint(1)));
    }

    #[test]
    fn the_history_is_bounded() {
        let mut history = ScriptHistory::default();
        (0..).map(Fingerprint).take(2 * MAX_SCRIPTS).for_each(|it| history.record_escape(it));
        assert!(history.0.len() <= MAX_SCRIPTS);
    }
}
