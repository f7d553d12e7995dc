//! Pure. Key specifications: the rules by which clients find a command's keys.
//!
//! They must agree with [`CommandSpec::key_positions`].

use crate::commands::{CommandSpec, Id, KeyPermission, Keys};
use crate::redis::Reply;

/// Finds one run of keys.
pub(super) struct KeySpec(Begin, Find);

/// Where the search starts.
enum Begin {
    /// At this position.
    Index(usize),
    /// After this keyword, which is at or after this position.
    Keyword(&'static str, usize),
}

/// Which of the arguments from there on are keys.
enum Find {
    /// Those up to `last`, which counts from the start or, if negative, from the command's end.
    Range { last: i64, step: usize },
    /// The first half.
    Half,
    /// The first argument is the number of keys that follow it.
    Counted { step: usize },
}

const ONE_KEY: Find = Find::Range { last: 0, step: 1 };

pub(super) fn of(spec: &CommandSpec) -> Vec<KeySpec> {
    let Keys { first, last, step } = spec.keys;
    let leading = KeySpec(Begin::Index(1), ONE_KEY);
    let option = |keyword, from| KeySpec(Begin::Keyword(keyword, from), ONE_KEY);
    let counted = || KeySpec(Begin::Index(first - 1), Find::Counted { step });
    match spec.id {
        _ if first == 0 => Vec::new(),
        Id::ZDiffStore | Id::ZInterStore | Id::ZUnionStore => vec![leading, counted()],
        Id::Sort => vec![leading, option("STORE", 2)],
        Id::GeoRadius => vec![leading, option("STORE", 6), option("STOREDIST", 6)],
        Id::GeoRadiusByMember => vec![leading, option("STORE", 5), option("STOREDIST", 5)],
        Id::XRead | Id::XReadGroup => {
            vec![KeySpec(Begin::Keyword("STREAMS", first - 1), Find::Half)]
        }
        _ if last == 0 => vec![counted()],
        _ if spec.key_permission(0) != spec.key_permission(1) => {
            let others = Find::Range { last: i64::from(last.min(0)), step };
            vec![KeySpec(Begin::Index(first), ONE_KEY), KeySpec(Begin::Index(first + 1), others)]
        }
        _ => {
            let last = i64::from(last) - if last < 0 { 0 } else { integer(first) };
            vec![KeySpec(Begin::Index(first), Find::Range { last, step })]
        }
    }
}

/// The first key, the last key and the step, for clients that predate key specifications. These
/// cover only the keys at fixed positions.
pub(super) fn fixed_range(key_specs: &[KeySpec]) -> [i64; 3] {
    let Some(&KeySpec(Begin::Index(first), Find::Range { last, step })) = key_specs.first() else {
        return [0; 3];
    };
    // Two adjacent runs, as in COPY, form one.
    let (start, last) = match key_specs.get(1) {
        Some(&KeySpec(Begin::Index(second), Find::Range { last, .. })) => (second, last),
        _ => (first, last),
    };
    [integer(first), if last < 0 { last } else { integer(start) + last }, integer(step)]
}

/// What a command may do to a key.
pub(super) fn flags(needed: KeyPermission) -> Reply {
    let flags: &[&str] = match needed {
        KeyPermission::Any => &["RO"],
        KeyPermission::R => &["RO", "access"],
        KeyPermission::W => &["RW", "update"],
        KeyPermission::RW => &["RW", "access", "update"],
    };
    Reply::Set(flags.iter().copied().map(Reply::Simple).collect())
}

impl KeySpec {
    pub(super) fn describe(&self, needed: KeyPermission) -> Reply {
        let begin = match self.0 {
            Begin::Index(index) => rule("index", [("index", Reply::count(index))]),
            Begin::Keyword(keyword, from) => {
                let from = Reply::count(from);
                rule("keyword", [("keyword", Reply::text(keyword)), ("startfrom", from)])
            }
        };
        let numeric = |kind, fields: [(&str, i64); 3]| {
            rule(kind, fields.map(|(name, value)| (name, Reply::Integer(value))))
        };
        let find = match self.1 {
            Find::Range { last, step } => {
                numeric("range", [("lastkey", last), ("keystep", integer(step)), ("limit", 0)])
            }
            Find::Half => numeric("range", [("lastkey", -1), ("keystep", 1), ("limit", 2)]),
            Find::Counted { step } => {
                numeric("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", integer(step))])
            }
        };
        Reply::fields([("flags", flags(needed)), ("begin_search", begin), ("find_keys", find)])
    }
}

fn rule<const N: usize>(kind: &str, fields: [(&str, Reply); N]) -> Reply {
    Reply::fields([("type", Reply::text(kind)), ("spec", Reply::fields(fields))])
}

fn integer(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
