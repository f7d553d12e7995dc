//! Pure. Decides whether a transaction runs on one shard or is split across several.

use resp::commands::{CommandSpec, Id, Kind, Spread, lookup};
use resp::redis::{LISTING_NEEDS_COLOCATION, Transaction, colocation_advice};
use resp::{Command, is_keyword};
use ring::{HashTags, KeyHash, Point};
use shard_api::router_protocol::exec;

use crate::commands::merge::Gather;
use crate::data::client::Work;

/// Plans an EXEC. If the keys may live on different shards, each shard gets its own part, so no
/// command's effect may depend on another command.
///
/// # Errors
/// Returns the text of a CROSSSLOT error if the transaction must be atomic but cannot be.
pub(crate) fn plan(transaction: Transaction, hash: KeyHash) -> Result<Work, String> {
    let Transaction { watched, commands, .. } = &transaction;
    let specs = commands.iter().filter_map(|command| lookup(command.name()));
    let specs: Vec<&'static CommandSpec> = specs.collect();
    if !hash.is_colocated() && specs.iter().any(|spec| spec.lists_keys()) {
        return Err(LISTING_NEEDS_COLOCATION.to_owned());
    }
    let parts = || specs.iter().copied().zip(commands);
    let named = parts().flat_map(|(spec, command)| {
        spec.key_positions(command).filter_map(|position| command.arg(position))
    });
    let mut points = watched.iter().map(|key| &key.key[..]).chain(named).map(|key| hash.point(key));
    let point = points.next().unwrap_or_else(|| hash.confine(Point::MIN));
    if points.all(|other| hash.are_colocated(point, other)) {
        let writes = specs.iter().any(|spec| spec.has_effects());
        let frame = exec(&transaction).into_raw();
        return Ok(Work::One { frame, point, writes, multi_key: true, sent: false });
    }
    let dependent = parts().find(|(spec, command)| !is_independent(spec, command));
    let dependent = dependent.map(|(spec, _)| spec.name.to_ascii_uppercase());
    let dependent = dependent.or((!watched.is_empty()).then(|| "WATCH".to_owned()));
    if let Some(name) = dependent {
        let remedy = colocation_advice(hash.hash_tags == HashTags::On);
        return Err(format!(
            "CROSSSLOT {name} in a transaction over different keys, which may live on different \
             shards; nothing was applied; send the commands without MULTI, or {remedy}"
        ));
    }
    let commands: Vec<_> = specs.iter().copied().zip(transaction.commands).collect();
    Ok(Work::Gather(Box::new(Gather::of_transaction(&commands, hash))))
}

/// Whether a command may be part of a split transaction: its effect must not depend on prior
/// values.
fn is_independent(spec: &CommandSpec, command: &Command) -> bool {
    match spec.id {
        Id::Set => {
            let conditions = ["NX", "XX", "GET"];
            let mut options = command.args().skip(3);
            !options.any(|option| conditions.iter().any(|name| is_keyword(option, name)))
        }
        Id::SetEx | Id::PSetEx | Id::MSet | Id::Del | Id::Unlink | Id::Persist => true,
        Id::HSet | Id::HMSet | Id::HDel => true,
        Id::Expire | Id::PExpire | Id::ExpireAt | Id::PExpireAt => true,
        _ => spec.kind != Kind::Write && spec.spread != Spread::Together,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
