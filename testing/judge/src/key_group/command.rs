//! Pure. The commands on a group of keys: their requests, and their effects on a single server.

use std::collections::VecDeque;

use crate::random::Random;

/// Strings per group. The first two share a hash tag.
pub(super) const STRINGS: usize = 4;
/// Keys per group: the strings, and then two lists.
pub(super) const KEYS: usize = STRINGS + 2;
/// One push adds this many elements of this size, which gives a list pages.
pub(super) const PUSHED: u64 = 4;
const ELEMENT_BYTES: usize = 400;
const BLOCK_SECONDS: &str = "0.2";
const NIL: &str = "(nil)";

const SWAP: &str = "local a, b = unpack(redis.call('MGET', KEYS[1], KEYS[2])) \
    redis.call('DEL', KEYS[1], KEYS[2]) \
    if b then redis.call('SET', KEYS[1], b) end \
    if a then redis.call('SET', KEYS[2], a) end return {a, b}";
const FOLLOW: &str = "local value = redis.call('GET', KEYS[1]) or 0 \
    return redis.call('GETSET', ARGV[2 + value % 3], ARGV[1])";

const LIST_AND_SET: &str = "local keys = redis.call('KEYS', '*') table.sort(keys) \
    redis.call('SET', KEYS[1], ARGV[1]) return keys";

/// The elements of each key. A string has one, and a missing key none. Written values are unique.
pub(super) type State = [VecDeque<u64>; KEYS];

/// A client command. The `usize` fields are key indexes within the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// Reads a string or a list.
    Get(usize),
    Set(usize, u64),
    Take(usize),
    Rename(usize, usize),
    /// A script that swaps the first two keys.
    Swap,
    /// A transaction that sets the first two keys.
    SetBoth(u64, u64),
    /// MGET of all strings.
    GetAll,
    /// MSET of two keys to one value.
    SetTwo(usize, usize, u64),
    /// The same with MSETNX.
    CreateTwo(usize, usize, u64),
    DeleteTwo(usize, usize),
    Copy(usize, usize),
    /// A script that sets an undeclared key, which the value of this key selects.
    Follow(usize, u64),
    /// Appends consecutive values to a list.
    Push(usize, u64),
    Move(usize, usize),
    BlockingMove(usize, usize),
    BlockingPop(usize, usize),
    /// This and the following need a database that has only the group's keys.
    Flush,
    /// DBSIZE.
    Count,
    /// KEYS, whose reply is compared in sorted order.
    List,
    /// A script that lists the keys, and then sets one.
    ListAndSet(usize, u64),
}

impl Command {
    /// Chooses a command that is atomic even without transactions across shards.
    pub(super) fn basic(random: &mut Random, value: u64) -> Self {
        let [key, other] = two_strings(random);
        match random.below(12) {
            0..=1 => Self::Get(key),
            2..=4 => Self::Set(key, value),
            5 => Self::Take(key),
            6 => Self::Swap,
            7 => Self::SetBoth(value, value + 1),
            _ => Self::Rename(key, other),
        }
    }

    /// Chooses a command on the whole database.
    pub(super) fn on_database(random: &mut Random, value: u64) -> Self {
        let [key, _] = two_strings(random);
        *random.one_of(&[Self::Flush, Self::Count, Self::List, Self::ListAndSet(key, value)])
    }

    /// Chooses any command on keys.
    pub(super) fn any(random: &mut Random, value: u64) -> Self {
        let [key, other] = two_strings(random);
        let [list, other_list] = *random.one_of(&[[STRINGS, STRINGS + 1], [STRINGS + 1, STRINGS]]);
        match random.below(24) {
            0..=2 => Self::GetAll,
            3..=4 => Self::SetTwo(key, other, value),
            5 => Self::CreateTwo(key, other, value),
            6 => Self::DeleteTwo(key, *random.one_of(&[other, list])),
            7 => Self::Copy(key, other),
            8 => Self::Follow(key, value),
            9..=10 => Self::Push(list, value),
            11..=12 => Self::Move(list, other_list),
            13 => Self::BlockingMove(list, other_list),
            14..=15 => Self::BlockingPop(list, other_list),
            16 => Self::Rename(list, other_list),
            17 => Self::Copy(list, other_list),
            18 => Self::Get(list),
            _ => Self::basic(random, value),
        }
    }

    /// Applies the command as a single Redis server would, and returns the reply.
    pub(super) fn apply(self, state: &mut State, names: &[String; KEYS]) -> String {
        let reply = self.reply(state, names);
        match self {
            Self::Get(_) | Self::GetAll | Self::Count | Self::List => {}
            Self::Rename(from, _) | Self::Copy(from, _) if state[from].is_empty() => {}
            Self::CreateTwo(key, other, _) if existing(state, key, other).count() > 0 => {}
            Self::Take(key) => state[key].clear(),
            Self::Flush => *state = State::default(),
            Self::Set(key, value) | Self::ListAndSet(key, value) => state[key] = [value].into(),
            Self::Rename(from, to) => state[to] = std::mem::take(&mut state[from]),
            Self::Copy(from, to) => state[to] = state[from].clone(),
            Self::Swap => state.swap(0, 1),
            Self::SetBoth(first, second) => {
                state[0] = [first].into();
                state[1] = [second].into();
            }
            Self::SetTwo(key, other, value) | Self::CreateTwo(key, other, value) => {
                state[key] = [value].into();
                state[other] = [value].into();
            }
            Self::DeleteTwo(key, other) => {
                state[key].clear();
                state[other].clear();
            }
            Self::Follow(key, value) => state[selected(state, key)] = [value].into(),
            Self::Push(list, first) => state[list].extend(first..first + PUSHED),
            Self::Move(from, to) | Self::BlockingMove(from, to) => {
                let element = state[from].pop_front();
                state[to].extend(element);
            }
            Self::BlockingPop(list, other) => {
                state[if state[list].is_empty() { other } else { list }].pop_front();
            }
        }
        reply
    }

    /// The reply, given the state before the command.
    fn reply(self, state: &State, names: &[String; KEYS]) -> String {
        let first = |key: usize| state[key].front().map_or(NIL.to_owned(), u64::to_string);
        let array = |items: Vec<String>| format!("[{}]", items.join(" "));
        let flag = |is_set: bool| u8::from(is_set).to_string();
        match self {
            Self::Get(list @ STRINGS..) => array(state[list].iter().map(u64::to_string).collect()),
            Self::Get(key) | Self::Take(key) => first(key),
            Self::Move(from, _) | Self::BlockingMove(from, _) => first(from),
            Self::Rename(from, _) if state[from].is_empty() => "-ERR no such key".to_owned(),
            Self::Set(..) | Self::SetTwo(..) | Self::Rename(..) | Self::Flush => "OK".to_owned(),
            Self::Count => state.iter().filter(|it| !it.is_empty()).count().to_string(),
            Self::List | Self::ListAndSet(..) => {
                let found = names.iter().zip(state).filter(|(_, elements)| !elements.is_empty());
                sorted(&array(found.map(|(name, _)| name.clone()).collect()))
            }
            Self::Swap | Self::SetBoth(..) => array(vec![first(0), first(1)]),
            Self::GetAll => array((0..STRINGS).map(first).collect()),
            Self::CreateTwo(key, other, _) => flag(existing(state, key, other).count() == 0),
            Self::DeleteTwo(key, other) => existing(state, key, other).count().to_string(),
            Self::Copy(from, _) => flag(!state[from].is_empty()),
            Self::Follow(key, _) => first(selected(state, key)),
            Self::Push(list, _) => (state[list].len() as u64 + PUSHED).to_string(),
            Self::BlockingPop(list, other) => existing(state, list, other)
                .next()
                .map_or(NIL.to_owned(), |list| array(vec![names[list].clone(), first(list)])),
        }
    }

    /// The requests to send, in order.
    pub(super) fn requests(self, names: &[String; KEYS]) -> Vec<Vec<String>> {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let eval = |script: &str, rest: &str| {
            vec![[vec!["EVAL".to_owned(), script.to_owned()], words(rest)].concat()]
        };
        let two = |key: usize, other: usize| format!("{} {}", names[key], names[other]);
        let pairs = |key: usize, other: usize, value| {
            format!("{} {value} {} {value}", names[key], names[other])
        };
        let [a, b, c, d, ..] = names;
        let lines = match self {
            Self::Get(list @ STRINGS..) => format!("LRANGE {} 0 -1", names[list]),
            Self::Get(key) => format!("GET {}", names[key]),
            Self::Set(key, value) => format!("SET {} {value}", names[key]),
            Self::Take(key) => format!("GETDEL {}", names[key]),
            Self::Rename(from, to) => format!("RENAME {}", two(from, to)),
            Self::Swap => return eval(SWAP, &format!("2 {a} {b}")),
            Self::SetBoth(first, second) => {
                format!("MULTI\nGETSET {a} {first}\nGETSET {b} {second}\nEXEC")
            }
            Self::GetAll => format!("MGET {a} {b} {c} {d}"),
            Self::SetTwo(key, other, value) => format!("MSET {}", pairs(key, other, value)),
            Self::CreateTwo(key, other, value) => format!("MSETNX {}", pairs(key, other, value)),
            Self::DeleteTwo(key, other) => format!("DEL {}", two(key, other)),
            Self::Copy(from, to) => format!("COPY {} REPLACE", two(from, to)),
            Self::Follow(key, value) => {
                return eval(FOLLOW, &format!("1 {} {value} {b} {c} {d}", names[key]));
            }
            Self::Push(list, first) => {
                let elements = (first..first + PUSHED).map(|it| format!(" {it:_<ELEMENT_BYTES$}"));
                format!("RPUSH {}{}", names[list], String::from_iter(elements))
            }
            Self::Move(from, to) => format!("LMOVE {} LEFT RIGHT", two(from, to)),
            Self::BlockingMove(from, to) => {
                format!("BLMOVE {} LEFT RIGHT {BLOCK_SECONDS}", two(from, to))
            }
            Self::BlockingPop(list, other) => format!("BLPOP {} {BLOCK_SECONDS}", two(list, other)),
            Self::Flush => "FLUSHDB".to_owned(),
            Self::Count => "DBSIZE".to_owned(),
            Self::List => "KEYS *".to_owned(),
            Self::ListAndSet(key, value) => {
                return eval(LIST_AND_SET, &format!("1 {} {value}", names[key]));
            }
        };
        lines.lines().map(words).collect()
    }
}

/// Sorts the elements of a formatted array.
pub(super) fn sorted(array: &str) -> String {
    let mut elements = Vec::from_iter(array.trim_matches(['[', ']']).split_whitespace());
    elements.sort_unstable();
    format!("[{}]", elements.join(" "))
}

fn two_strings(random: &mut Random) -> [usize; 2] {
    let key = random.below(STRINGS as u32) as usize;
    [key, (key + 1 + random.below(STRINGS as u32 - 1) as usize) % STRINGS]
}

fn existing(state: &State, key: usize, other: usize) -> impl Iterator<Item = usize> {
    [key, other].into_iter().filter(|key| !state[*key].is_empty())
}

/// The key that [`Command::Follow`] sets.
fn selected(state: &State, key: usize) -> usize {
    1 + state[key].front().map_or(0, |value| value % 3) as usize
}
