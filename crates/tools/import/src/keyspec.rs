//! Pure. Works out from the source's COMMAND table what a replicated command may have changed.
//!
//! Naming too many keys is harmless, because an import copies only what the source has under them.

use std::collections::HashMap;

use bytes::Bytes;

use crate::wire::Reply;

/// What a command of the replication stream means for an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The commands after this one apply to this database.
    Select(u32),
    /// A key has changed. Without a database, it is in the selected one.
    Changed(Option<u32>, Bytes),
    /// A key or a hash field was deleted, as expiry and eviction do even without clients.
    Deleted(Bytes),
    /// Any key of a database may have changed. Without a database, of the selected one.
    Database(Option<u32>),
    /// Anything may have changed.
    Unknown,
}

/// The positions of a command's keys. A negative `last` counts from the end.
#[derive(Clone, Copy, Debug)]
struct Positions {
    first: usize,
    last: i64,
    step: usize,
}

const EVERY_ARGUMENT: Positions = Positions { first: 1, last: -1, step: 1 };

/// The commands that have keys, by lowercase name.
#[derive(Debug)]
pub(crate) struct KeySpecs(HashMap<Vec<u8>, Positions>);

impl KeySpecs {
    /// Parses the reply to COMMAND. Returns `None` if it lists no command with keys.
    pub(crate) fn parse(table: &Reply) -> Option<Self> {
        let spec = |row: &Reply| {
            Some((row.items().first()?.text()?.to_ascii_lowercase(), positions(row)?))
        };
        let specs: HashMap<_, _> = table.items().iter().filter_map(spec).collect();
        (!specs.is_empty()).then_some(Self(specs))
    }

    /// The effects of a command. MULTI needs no special care, and a script is replicated as the
    /// commands that it ran.
    pub(crate) fn effects(&self, command: &Reply) -> Vec<Effect> {
        self.known_effects(command.items()).unwrap_or_else(|| vec![Effect::Unknown])
    }

    fn known_effects(&self, words: &[Reply]) -> Option<Vec<Effect>> {
        let word = |index: usize| words.get(index)?.text().cloned();
        let number = |index: usize| std::str::from_utf8(&word(index)?).ok()?.parse().ok();
        let name = word(0)?.to_ascii_lowercase();
        Some(match &name[..] {
            b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish" | b"script" => {
                Vec::new()
            }
            // Old servers can replicate a script itself, which may write undeclared keys.
            b"eval" | b"evalsha" => return None,
            b"select" => vec![Effect::Select(number(1)?)],
            b"flushdb" => vec![Effect::Database(None)],
            b"swapdb" => {
                vec![Effect::Database(Some(number(1)?)), Effect::Database(Some(number(2)?))]
            }
            b"move" => {
                vec![Effect::Changed(None, word(1)?), Effect::Changed(Some(number(2)?), word(1)?)]
            }
            b"copy" => {
                let is_option = |index: &usize| {
                    word(*index).is_some_and(|word| word.eq_ignore_ascii_case(b"db"))
                };
                let database = match (3..words.len()).rfind(is_option) {
                    Some(index) => Some(number(index + 1)?),
                    None => None,
                };
                vec![Effect::Changed(database, word(2)?)]
            }
            // By the table, its values could be keys too, and a huge one would cause a rescan.
            b"msetex" => (2..words.len())
                .step_by(2)
                .take(usize::try_from(number(1)?).ok()?)
                .map(|index| Some(Effect::Changed(None, word(index)?)))
                .collect::<Option<_>>()?,
            // Redis 8.12 replicates these for compressed bitmaps, but hides them from the table.
            b"bitconvert" => vec![Effect::Changed(None, word(1)?)],
            b"bitroarop" => vec![Effect::Changed(None, word(2)?)],
            b"hdel" => vec![Effect::Deleted(word(1)?)],
            b"del" | b"unlink" => (1..words.len())
                .map(|index| word(index).map(Effect::Deleted))
                .collect::<Option<_>>()?,
            _ => {
                let Positions { first, last, step } = *self.0.get(&name)?;
                let count = i64::try_from(words.len()).ok()?;
                let last = usize::try_from(if last < 0 { count + last } else { last }).ok()?;
                let indexes = (first..words.len().min(last + 1)).step_by(step);
                let changed = |index| Some(Effect::Changed(None, word(index)?));
                indexes.map(changed).collect::<Option<_>>()?
            }
        })
    }
}

/// Reads a row of the COMMAND table. If the positions depend on the arguments, as in SORT with
/// STORE, or on a subcommand, every argument counts as a key.
fn positions(row: &Reply) -> Option<Positions> {
    use Reply::Integer;
    let [_, _, flags, Integer(first), Integer(last), Integer(step), rest @ ..] = row.items() else {
        return None;
    };
    let is_movable =
        flags.items().iter().any(|flag| flag.text().is_some_and(|it| it == "movablekeys"));
    let subcommands = rest.get(3).map(Reply::items).unwrap_or_default();
    if is_movable || subcommands.iter().any(|row| positions(row).is_some()) {
        return Some(EVERY_ARGUMENT);
    }
    let positive = |number: &i64| usize::try_from(*number).ok().filter(|number| *number > 0);
    Some(Positions { first: positive(first)?, last: *last, step: positive(step)? })
}

#[cfg(test)]
mod tests {
    use super::Effect::{Changed, Database, Deleted, Select, Unknown};
    use super::*;

    /// Splits `text` at spaces. The word `huge` stands for a string that the reader discarded.
    fn words(text: &'static str) -> Reply {
        let word =
            |word| if word == "huge" { Reply::Oversized } else { Reply::Text(Bytes::from(word)) };
        Reply::Array(text.split(' ').map(word).collect())
    }

    fn row(name: &'static str, flags: &'static str, keys: [i64; 3], nested: Vec<Reply>) -> Reply {
        let mut row = vec![Reply::Text(name.into()), Reply::Integer(-1), words(flags)];
        row.extend(keys.map(Reply::Integer));
        row.extend([Reply::Null, Reply::Null, Reply::Null, Reply::Array(nested)]);
        Reply::Array(row)
    }

    fn effects(command: &'static str) -> Vec<Effect> {
        let table = Reply::Array(vec![
            row("set", "write", [1, 1, 1], vec![]),
            row("mset", "write", [1, -1, 2], vec![]),
            row("JSON.MSET", "write", [1, -1, 3], vec![]),
            row("rename", "write", [1, 2, 1], vec![]),
            row("lmove", "write", [1, 2, 1], vec![]),
            row("sort", "write movablekeys", [1, 1, 1], vec![]),
            row("eval", "movablekeys", [0, 0, 0], vec![]),
            row("flushall", "write", [0, 0, 0], vec![]),
            row("xgroup", "", [0, 0, 0], vec![row("xgroup|create", "write", [2, 2, 1], vec![])]),
        ]);
        KeySpecs::parse(&table).unwrap().effects(&words(command))
    }

    fn changed(keys: &'static str) -> Vec<Effect> {
        keys.split(' ').map(|key| Changed(None, key.into())).collect()
    }

    #[test]
    fn keys_are_where_the_table_says() {
        assert_eq!(effects("SET a huge PXAT 1"), changed("a"));
        assert_eq!(effects("mset a 1 b huge"), changed("a b"));
        assert_eq!(effects("MSETEX 2 a 1 b huge PXAT 1"), changed("a b"));
        assert_eq!(effects("json.mset a $ huge b $ 2"), changed("a b"));
        assert_eq!(effects("RENAME a b"), changed("a b"));
        assert_eq!(effects("LMOVE a b LEFT RIGHT"), changed("a b"));
        assert_eq!(effects("SORT a STORE b"), changed("a STORE b"));
        assert_eq!(effects("XGROUP CREATE a"), changed("CREATE a"));
        assert_eq!([effects("BITCONVERT a"), effects("BITROAROP OR a b")].concat(), changed("a a"));
        assert_eq!(effects("UNLINK a b"), [Deleted("a".into()), Deleted("b".into())]);
        assert_eq!(effects("REPLCONF GETACK *"), []);
    }

    #[test]
    fn some_commands_name_databases() {
        assert_eq!(effects("SELECT 20"), [Select(20)]);
        assert_eq!(effects("MOVE a 3"), [Changed(None, "a".into()), Changed(Some(3), "a".into())]);
        assert_eq!(effects("COPY db db"), changed("db"));
        assert_eq!(effects("COPY a b REPLACE db 3"), [Changed(Some(3), "b".into())]);
        assert_eq!(effects("FLUSHDB ASYNC"), [Database(None)]);
        assert_eq!(effects("SWAPDB 1 2"), [Database(Some(1)), Database(Some(2))]);
    }

    #[test]
    fn any_other_command_may_have_changed_anything() {
        for command in
            ["FLUSHALL", "FUNCTION LOAD x", "EVAL x 0", "RENAMED a", "SET huge 1", "huge"]
        {
            assert_eq!(effects(command), [Unknown], "{command}");
        }
    }
}
