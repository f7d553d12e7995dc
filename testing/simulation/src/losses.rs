//! Pure. Checks what remains of the logs after acknowledged writes were lost.

use std::collections::{BTreeMap, BTreeSet};

use judge::serializable::{Access, Key, Outcome, Snapshot, Token, Transaction};

use crate::plan::Loss;
use crate::violation::require;

type Logs = BTreeMap<Key, Vec<Token>>;

/// For each append of a transaction, whether the logs have it.
fn appends_in(transaction: &Transaction, logs: &Logs) -> Vec<bool> {
    let accesses = transaction.action.accesses.iter();
    let is_present = accesses.filter_map(|(key, access)| match access {
        Access::Append(token) => Some(logs.get(key).is_some_and(|log| log.contains(token))),
        Access::Read(_) | Access::Time(_) => None,
    });
    is_present.collect()
}

/// Checks that no write is repeated, and no refused one applied. Unless a volume is lost, each
/// request is also whole or absent. The history must end with a read of every log.
pub(crate) fn check(
    history: &[Transaction],
    snapshots: &[Snapshot],
    loss: Loss,
) -> anyhow::Result<()> {
    let mut last_reads = Logs::new();
    for (key, access) in history.iter().flat_map(|it| &it.action.accesses) {
        if let Access::Read(tokens) = access {
            let is_distinct = BTreeSet::from_iter(tokens).len() == tokens.len();
            require!(is_distinct, AtMostOnce, "key {key} was read as {tokens:?}");
            last_reads.insert(*key, tokens.clone());
        }
    }
    for logs in snapshots.iter().map(|it| &it.action).chain([&last_reads]) {
        for transaction in history {
            let found = appends_in(transaction, logs);
            if found.contains(&true) {
                let may_apply =
                    matches!(transaction.action.outcome, Outcome::Committed | Outcome::Unknown);
                let is_whole = loss == Loss::Volume || !found.contains(&false);
                require!(may_apply && is_whole, OneOutcome, "{found:?} remain of {transaction:?}");
            }
        }
    }
    Ok(())
}
