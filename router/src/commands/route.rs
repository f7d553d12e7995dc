//! Pure. Decides how a client's command is routed.

use resp::Command;
use resp::commands::{self, CommandSpec, Id, Keys, Kind, Rights, Spread};
use ring::{KeyHash, Point};

use crate::commands::request::uses_other_slots;
use crate::commands::walk::Walk;

#[derive(Debug)]
pub(crate) enum Route {
    /// Execute the command in the router.
    Local(&'static CommandSpec),
    /// Forward the command unchanged to the shard that owns a point.
    One {
        point: Point,
        /// Whether the command may modify data.
        writes: bool,
        spec: &'static CommandSpec,
    },
    /// The command can be split by key across shards.
    Gather(&'static CommandSpec),
    /// The command uses several slots, and cannot be split.
    Spanning(&'static CommandSpec),
    /// Iterate over the whole ring.
    Walk(Id, Box<Walk>),
    /// Reply with this error.
    Refuse(String),
    /// The command is unknown or internal.
    Unlisted,
}

/// Routes the command of a user with `rights`. `random` picks the starting point for RANDOMKEY,
/// and `max_keys_bytes` limits the size of a KEYS reply.
pub(crate) fn route(
    command: &Command,
    rights: &Rights,
    hash: KeyHash,
    random: impl FnOnce() -> Point,
    max_keys_bytes: usize,
) -> Route {
    let Some(spec) = commands::lookup(command.name()).filter(|spec| spec.kind != Kind::Internal)
    else {
        return Route::Unlisted;
    };
    if !spec.accepts_arg_count(command.len()) {
        return Route::Refuse(spec.arity_error());
    }
    if let Err(denial) = rights.check(spec, command, hash.database) {
        return Route::Refuse(rights.error_for(spec, denial));
    }
    match spec.kind {
        Kind::Connection | Kind::Server | Kind::PubSub | Kind::Internal => Route::Local(spec),
        Kind::Read | Kind::Write => keyed(command, spec, hash),
        Kind::Range => match walk_of(command, spec.id, hash, random, max_keys_bytes) {
            Ok(walk) => Route::Walk(spec.id, Box::new(walk)),
            Err(error) => Route::Refuse(error),
        },
    }
}

/// Routes a valid command that reads or writes keys.
#[inline]
pub(crate) fn keyed(command: &Command, spec: &'static CommandSpec, hash: KeyHash) -> Route {
    // Most commands have one key, and need none of the checks for several.
    if let Keys { first: 1, last: 1, .. } = spec.keys
        && spec.spread == Spread::One
        && !uses_other_slots(spec.id, command, hash)
        && let Some(key) = command.arg(1)
    {
        return Route::One { point: hash.point(key), writes: spec.kind == Kind::Write, spec };
    }
    with_any_keys(command, spec, hash)
}

fn with_any_keys(command: &Command, spec: &'static CommandSpec, hash: KeyHash) -> Route {
    let mut keys = spec.key_positions(command).filter_map(|position| command.arg(position));
    let one = |point| Route::One { point, writes: spec.kind == Kind::Write, spec };
    let Some(first) = keys.next() else {
        // A script without keys can run on any shard unless its database is colocated; hashing the
        // script always picks the same shard.
        return match command.arg(1) {
            Some(text) if spec.is_script() => one(hash.confine(Point::of(text))),
            _ if resp::redis::subcommand_help(spec.id, command).is_some() => Route::Local(spec),
            _ => Route::Refuse(spec.arity_error()),
        };
    };
    let point = hash.point(first);
    let one = || one(point);
    let checked = |route| spec.check_keys(command).map_or_else(Route::Refuse, |()| route);
    let is_colocated =
        |key: &[u8]| hash.shares_tag(key, first) || hash.are_colocated(point, hash.point(key));
    match spec.spread {
        _ if uses_other_slots(spec.id, command, hash) => checked(Route::Spanning(spec)),
        Spread::Together if !keys.all(is_colocated) => checked(Route::Spanning(spec)),
        Spread::One | Spread::Together => one(),
        Spread::Elements | Spread::Ok | Spread::Sum if keys.next().is_none() => one(),
        Spread::Elements | Spread::Ok | Spread::Sum | Spread::Versions => {
            checked(Route::Gather(spec))
        }
    }
}

fn walk_of(
    command: &Command,
    id: Id,
    hash: KeyHash,
    random: impl FnOnce() -> Point,
    max_keys_bytes: usize,
) -> Result<Walk, String> {
    match id {
        Id::Scan => Ok(Walk::scan(command)?),
        Id::Keys => Ok(Walk::keys(command.arg_bytes(1).unwrap_or_default(), max_keys_bytes)),
        Id::DbSize => Ok(Walk::count()),
        Id::FlushAll | Id::FlushDb => match command.len() {
            1 => Ok(Walk::flush(id == Id::FlushAll)),
            2 if command.arg_is(1, "ASYNC") || command.arg_is(1, "SYNC") => {
                Ok(Walk::flush(id == Id::FlushAll))
            }
            _ => Err("ERR syntax error".to_owned()),
        },
        Id::RandomKey => Ok(Walk::random_key(hash.confine(random()), hash)),
        _ => Err(format!("ERR '{}' is not served by a router", command.name().escape_ascii())),
    }
}

#[cfg(test)]
mod tests {
    use resp::commands::Role;
    use ring::HashTags;

    use super::*;

    const HASH: KeyHash =
        KeyHash { hash_tags: HashTags::On, colocated: ring::DatabaseSet::EMPTY, database: 0 };

    fn check(command: &str) -> String {
        let args: Vec<&str> = command.split(' ').collect();
        match route(&Command::new(&args), &Rights::of(Role::Admin), HASH, || Point(5), 1_000) {
            Route::Local(spec) => format!("local {}", spec.name),
            Route::One { point, writes, .. } => {
                let position = args.iter().position(|word| Point::of(word.as_bytes()) == point);
                format!("one key {position:?} writes {writes}")
            }
            Route::Gather(spec) => format!("gather {}", spec.name),
            Route::Spanning(spec) => format!("spanning {}", spec.name),
            Route::Walk(..) => "walk".to_owned(),
            Route::Refuse(error) => error,
            Route::Unlisted => "unlisted".to_owned(),
        }
    }

    #[test]
    fn commands_in_a_colocated_database_go_to_its_slot() {
        let hash = KeyHash { colocated: [2].into_iter().collect(), database: 2, ..HASH };
        for line in ["RENAME a b", "MSETNX {a}1 1 {b}1 2", "EVAL script 2 a b", "EVAL script 0"] {
            let command = Command::new(&Vec::from_iter(line.split(' ')));
            let route = route(&command, &Rights::of(Role::Admin), hash, || Point(5), 1_000);
            let Route::One { point, .. } = route else { panic!("{line}: {route:?}") };
            assert_eq!(Some(point.slot()), hash.database_slot(), "{line}");
        }
    }

    #[test]
    fn commands_are_routed() {
        for (command, expected) in [
            ("PING", "local ping"),
            ("client id", "local client"),
            ("GET a", "one key Some(1) writes false"),
            ("set a b", "one key Some(1) writes true"),
            ("getex a", "one key Some(1) writes true"),
            ("MGET a", "one key Some(1) writes false"),
            ("MGET a b", "gather mget"),
            ("MSET a 1 b 2", "gather mset"),
            ("DEL a a", "gather del"),
            ("RENAME a a", "one key Some(1) writes true"),
            ("RENAME a b", "spanning rename"),
            ("MSETNX a 1 b 2", "spanning msetnx"),
            ("SORT_RO a BY w*", "spanning sort_ro"),
            ("MSETNX a 1 a 2", "one key Some(1) writes true"),
            ("RENAME a {a}b", "one key Some(1) writes true"),
            ("RINGKV.PUT a b", "one key Some(1) writes true"),
            ("DBSIZE", "walk"),
            ("KEYS *", "walk"),
            ("SCAN 0 COUNT 10 MATCH x* TYPE string", "walk"),
            ("FLUSHALL", "walk"),
            ("FLUSHDB async", "walk"),
            ("RANDOMKEY", "walk"),
            ("FLUSHALL now", "ERR syntax error"),
            ("SCAN x", "ERR invalid cursor"),
            ("SCAN 0 COUNT 0", "ERR syntax error"),
            ("SCAN 0 COUNT x", "ERR value is not an integer or out of range"),
            ("SCAN 0 COUNT 01", "ERR value is not an integer or out of range"),
            ("SCAN 0 COUNT", "ERR syntax error"),
            ("GET", "ERR wrong number of arguments for 'get' command"),
            ("GET a b", "ERR wrong number of arguments for 'get' command"),
            ("MSET a", "ERR wrong number of arguments for 'mset' command"),
            ("MSET a 1 b", "ERR wrong number of arguments for 'mset' command"),
        ] {
            assert_eq!(check(command), expected, "{command}");
        }
        for command in ["FOO a", "RINGKV.WATCH 0", "RINGKV.HELLO 1 ROUTER a b", "RINGKV.FLUSH 1"] {
            assert_eq!(check(command), "unlisted", "{command}");
        }
    }
}
