//! Pure. Decides whether a MULTI stays in one slot, and how a request runs if it cannot be a
//! transaction across shards.

use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{LISTING_NEEDS_COLOCATION, Transaction};
use ring::{KeyHash, Point};

use crate::commands::merge::Gather;
use crate::commands::request::{ClientRequest, uses_other_slots};
use crate::commands::route::{Route, keyed};
use crate::data::client::{Action, Scope, Work};
use crate::error_replies::{crossslot, crossslot_remedy};

const SEVERAL_DATABASES: &str = "CROSSSLOT a transaction can use several databases once the \
    cluster has transactions across shards; nothing was applied; finish the upgrade and turn on \
    hash tags, or send one transaction for each database";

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

/// Plans a request without a transaction across shards.
///
/// # Errors
/// Returns the text of a CROSSSLOT error if the request must be atomic but cannot be.
pub(super) fn split(request: &ClientRequest, hash: KeyHash) -> Result<Work, String> {
    let one = |point, writes| Ok(Work::one(request.frame(), point, writes, Scope::Slot));
    match request {
        ClientRequest::Transaction(transaction) => match place(transaction, hash) {
            Placement::InSlot { point, writes } => one(point, writes),
            Placement::Spanning => split_transaction(transaction, hash),
        },
        ClientRequest::Command(command) => {
            match lookup(command.name()).map(|spec| keyed(command, spec, hash)) {
                Some(Route::One { point, writes, .. }) => one(point, writes),
                Some(Route::Gather(spec)) => {
                    Ok(Work::Gather(Box::new(Gather::new(spec, command.clone(), hash))))
                }
                Some(Route::Spanning(spec)) if spec.id == Id::Rename => {
                    Ok(Work::task(Action::Rename(command.clone())))
                }
                _ => Err(crossslot(hash)),
            }
        }
    }
}

/// Gives each shard its own part, so no command's effect may depend on another command.
fn split_transaction(transaction: &Transaction, hash: KeyHash) -> Result<Work, String> {
    if transaction.spans_databases() {
        return Err(SEVERAL_DATABASES.to_owned());
    }
    if with_specs(transaction).any(|(spec, _)| spec.lists_keys()) {
        return Err(LISTING_NEEDS_COLOCATION.to_owned());
    }
    let dependent = with_specs(transaction).find(|(spec, command)| {
        !spec.is_independent(command) || uses_other_slots(spec.id, command, hash)
    });
    let dependent = dependent.map(|(spec, _)| spec.name.to_ascii_uppercase());
    let dependent = dependent.or((!transaction.watched.is_empty()).then(|| "WATCH".to_owned()));
    if let Some(name) = dependent {
        let remedy = crossslot_remedy(hash);
        return Err(format!(
            "CROSSSLOT {name} in a transaction over different keys, which may live on different \
             shards; nothing was applied; send the commands without MULTI, or {remedy}"
        ));
    }
    let commands: Vec<_> = with_specs(transaction).map(|(spec, it)| (spec, it.clone())).collect();
    Ok(Work::Gather(Box::new(Gather::of_transaction(&commands, hash))))
}

fn with_specs(transaction: &Transaction) -> impl Iterator<Item = (&'static CommandSpec, &Command)> {
    transaction.commands.iter().filter_map(|command| Some((lookup(command.name())?, command)))
}

#[cfg(test)]
mod tests {
    use ring::HashTags;

    use super::*;

    fn plan(transaction: Transaction, hash: KeyHash) -> Result<Work, String> {
        split(&ClientRequest::Transaction(transaction), hash)
    }

    fn check(lines: &[&str]) -> String {
        let commands = lines.iter().map(|line| Command::new(&line.split(' ').collect::<Vec<_>>()));
        match plan(Transaction::new(Vec::new(), commands.collect()), KeyHash::default()) {
            Ok(Work::One { writes, point, .. }) => {
                format!("one writes {writes} at a {}", point == Point::of(b"a"))
            }
            Ok(Work::Gather(gather)) => format!("{} parts", gather.unsent().len()),
            Ok(_) => "other work".to_owned(),
            Err(error) => error,
        }
    }

    #[test]
    fn every_transaction_in_a_colocated_database_runs_at_its_slot() {
        let hash =
            KeyHash { hash_tags: HashTags::On, colocated: [2].into_iter().collect(), database: 2 };
        for lines in [&["INCR a", "SET {b}c 1 NX"][..], &["EVAL script 0"], &["KEYS *"]] {
            let commands = lines.iter().map(|it| Command::new(&Vec::from_iter(it.split(' '))));
            let work = plan(Transaction::new(Vec::new(), commands.collect()), hash);
            let Ok(Work::One { point, .. }) = work else { panic!("{lines:?} was split") };
            assert_eq!(Some(point.slot()), hash.database_slot());
        }
    }

    #[test]
    fn transactions_are_split_only_if_their_commands_are_independent() {
        assert_eq!(check(&["PING"]), "one writes false at a false");
        assert_eq!(check(&["GET a", "PING", "MGET a a"]), "one writes false at a true");
        assert_eq!(check(&["INCR a", "EXPIRE a 5"]), "one writes true at a true");
        assert_eq!(check(&["SET a 1 EX 5", "PING", "DEL a b c", "MSET d 1 e 2"]), "7 parts");
        assert_eq!(check(&["SET a 1", "SET b 1", "DBSIZE"]), LISTING_NEEDS_COLOCATION);
        for dependent in ["SET a 1 nx", "SET a 1 EX 5 GET", "INCR a", "GETDEL a", "LCS a {a}b"] {
            let refused = check(&["GET b", dependent]);
            assert!(refused.starts_with("CROSSSLOT "), "{refused}");
            assert!(refused.contains("turn on hash tags"), "{refused}");
        }
    }
}
