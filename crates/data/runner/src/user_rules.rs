//! Pure. The ACL rules that accompany a call of a script, so that they hold wherever it runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use commands::CommandError;
use resp::Command;
use resp::commands::{Rights, Rules};

/// The maximum total size of the texts whose rules are kept, in bytes.
const MAX_CACHED_BYTES: usize = 256 << 10;
/// What parsed rules take in addition to their text, in bytes.
const ENTRY_BYTES: usize = 512;

/// Appends a user's rules to a call of a script or function. The request's context must say so.
pub fn attach_rules(call: &Command, rules: &[u8]) -> Command {
    Command::new(&Vec::from_iter(call.args().chain([rules])))
}

/// Rules that have been parsed, by their text.
#[derive(Debug, Default)]
pub(crate) struct RulesCache {
    rules: BTreeMap<Vec<u8>, Arc<Rights>>,
    n_bytes: usize,
}

impl RulesCache {
    /// Returns the rights for the rules that are attached to `call`.
    pub(crate) fn of(&mut self, call: &Command) -> Result<Arc<Rights>, CommandError> {
        let text = call.arg(call.len().saturating_sub(1)).unwrap_or_default();
        if let Some(rules) = self.rules.get(text) {
            return Ok(Arc::clone(rules));
        }
        let rules = str::from_utf8(text).ok().and_then(|text| Rules::parse(text).ok());
        let rules = Arc::new(rules.map(Rights::with_rules).ok_or(
            "NOPERM this shard cannot read the user's rules; try again once it has been upgraded",
        )?);
        if self.n_bytes > MAX_CACHED_BYTES {
            *self = Self::default();
        }
        self.n_bytes += ENTRY_BYTES + text.len();
        self.rules.insert(text.to_vec(), Arc::clone(&rules));
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_cached_up_to_a_limit_and_invalid_ones_allow_nothing() {
        let call = |rules: &str| attach_rules(&Command::new(&["EVAL", "", "0"]), rules.as_bytes());
        let mut cache = RulesCache::default();
        for number in 0..2 * MAX_CACHED_BYTES / ENTRY_BYTES {
            let rules = cache.of(&call(&format!("~{number}"))).expect("rules");
            assert_eq!(rules.rules().root().describe_keys(), format!("~{number}"));
            assert!(cache.rules.len() <= 1 + MAX_CACHED_BYTES / ENTRY_BYTES);
        }
        assert!(cache.of(&call("+@all -future")).is_err());
    }
}
