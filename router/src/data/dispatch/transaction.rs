//! Pure. Decides whether a MULTI stays in one slot, and how a request runs if it cannot be a
//! transaction across shards.

use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::Transaction;
use ring::{KeyHash, Point};

use crate::commands::merge::Gather;
use crate::commands::request::{ClientRequest, uses_other_slots};
use crate::commands::route::{Route, keyed};
use crate::data::client::{Action, Work};

/// Where the declared keys of a transaction are.
pub(super) enum Placement {
    InSlot { point: Point, writes: bool },
    Spanning,
}

/// Finds the slot of an EXEC.
pub(super) fn place(transaction: &Transaction, hash: KeyHash) -> Placement {
    let mut first = None;
    let mut is_elsewhere = |key: &[u8]| {
        let point = hash.point(key);
        !hash.are_colocated(*first.get_or_insert(point), point)
    };
    let mut is_spanning = transaction.watched.iter().any(|watched| is_elsewhere(&watched.key));
    is_spanning |= transaction.spans_databases();
    let mut writes = false;
    for (spec, command) in with_specs(transaction) {
        is_spanning |= spec.lists_keys() && !hash.is_colocated();
        let mut keys = spec.key_positions(command).filter_map(|position| command.arg(position));
        is_spanning =
            is_spanning || keys.any(&mut is_elsewhere) || uses_other_slots(spec.id, command, hash);
        writes |= spec.has_effects();
    }
    let point = first.unwrap_or_else(|| hash.confine(Point::MIN));
    if is_spanning { Placement::Spanning } else { Placement::InSlot { point, writes } }
}

/// Plans a request on several slots without a transaction. Returns `None` if it must be atomic.
pub(super) fn split(request: &ClientRequest, hash: KeyHash) -> Option<Work> {
    match request {
        ClientRequest::Transaction(transaction) => split_transaction(transaction, hash),
        ClientRequest::Command(command) => match keyed(command, lookup(command.name())?, hash) {
            Route::Gather(spec) => {
                Some(Work::Gather(Box::new(Gather::new(spec, command.clone(), hash))))
            }
            Route::Spanning(spec) if spec.id == Id::Rename => {
                Some(Work::task(Action::Rename(command.clone())))
            }
            _ => None,
        },
    }
}

/// Gives each shard its own part, so no command's effect may depend on another command.
fn split_transaction(transaction: &Transaction, hash: KeyHash) -> Option<Work> {
    let is_independent = |(spec, command): (&CommandSpec, &Command)| {
        !spec.lists_keys()
            && spec.is_independent(command)
            && !uses_other_slots(spec.id, command, hash)
    };
    let can_be_split = matches!(place(transaction, hash), Placement::Spanning)
        && !transaction.spans_databases()
        && transaction.watched.is_empty()
        && with_specs(transaction).all(is_independent);
    can_be_split.then(|| {
        let commands = with_specs(transaction).map(|(spec, command)| (spec, command.clone()));
        Work::Gather(Box::new(Gather::of_transaction(&Vec::from_iter(commands), hash)))
    })
}

fn with_specs(transaction: &Transaction) -> impl Iterator<Item = (&'static CommandSpec, &Command)> {
    transaction.commands.iter().filter_map(|command| Some((lookup(command.name())?, command)))
}

#[cfg(test)]
mod tests {
    use ring::HashTags;

    use super::*;

    fn transaction(lines: &[&str]) -> Transaction {
        let commands = lines.iter().map(|line| Command::new(&Vec::from_iter(line.split(' '))));
        Transaction::new(Vec::new(), commands.collect())
    }

    #[test]
    fn every_transaction_in_a_colocated_database_runs_at_its_slot() {
        let hash =
            KeyHash { hash_tags: HashTags::On, colocated: [2].into_iter().collect(), database: 2 };
        for lines in [&["INCR a", "SET {b}c 1 NX"][..], &["EVAL script 0"], &["KEYS *"]] {
            let Placement::InSlot { point, .. } = place(&transaction(lines), hash) else {
                panic!("{lines:?} spans slots")
            };
            assert_eq!(Some(point.slot()), hash.database_slot());
        }
    }

    #[test]
    fn transactions_are_split_only_if_their_commands_are_independent() {
        let parts =
            |lines: &[&str]| match split_transaction(&transaction(lines), KeyHash::default()) {
                Some(Work::Gather(gather)) => gather.unsent().len(),
                _ => 0,
            };
        assert_eq!(parts(&["SET a 1 EX 5", "PING", "DEL a b c", "MSET d 1 e 2"]), 7);
        assert_eq!(parts(&["SET a 1", "SET b 1", "DBSIZE"]), 0);
        for dependent in ["SET a 1 nx", "SET a 1 EX 5 GET", "INCR a", "GETDEL a", "LCS a {a}b"] {
            assert_eq!(parts(&["GET b", dependent]), 0, "{dependent}");
        }
    }
}
