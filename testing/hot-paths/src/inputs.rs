//! Pure. Inputs shared by the benchmark cases.

use std::hint::black_box;

use bytes::{BufMut as _, BytesMut};
use resp::Command;
use ring::{Placement, RingDocument};

use crate::Operation;

/// Number of operations after which the keys of a case repeat.
pub(crate) const N_INPUTS: u32 = 256;
/// The value that most cases store.
pub(crate) const VALUE: [u8; 100] = [b'v'; 100];

const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then \
    return redis.call('del', KEYS[1]) else return 0 end";
const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
/// The default number of tokens per shard.
const VIRTUAL_NODES: u16 = 100;

/// A key of 16 bytes.
pub(crate) fn key(number: u32) -> String {
    format!("user:{number:011}")
}

pub(crate) fn keys() -> Vec<String> {
    (0..N_INPUTS).map(key).collect()
}

/// Concatenates the frames of the commands.
pub(crate) fn pipeline(commands: impl IntoIterator<Item = Command>) -> Vec<u8> {
    let mut frames = BytesMut::new();
    commands.into_iter().for_each(|command| frames.put_slice(command.raw()));
    frames.to_vec()
}

pub(crate) fn get(number: u32) -> Command {
    Command::new(&[b"GET", key(number).as_bytes()])
}

pub(crate) fn set(number: u32) -> Command {
    Command::new(&[b"SET", key(number).as_bytes(), &VALUE])
}

/// A script call that tries to release a lock which now has another holder.
pub(crate) fn release(number: u32) -> Command {
    Command::new(&["EVAL", RELEASE, "1", &key(number), "token"])
}

/// MULTI, SET, GET and EXEC, on keys that share a hash tag.
pub(crate) fn transaction(number: u32) -> [Command; 4] {
    let copy = format!("{{{}}}:copy", key(number));
    let set = Command::new(&[b"SET", copy.as_bytes(), &VALUE]);
    [Command::new(&["MULTI"]), set, get(number), Command::new(&["EXEC"])]
}

pub(crate) fn mget(n_keys: u32) -> Command {
    let keys = (0..n_keys).map(key);
    Command::new(&std::iter::once("MGET".to_owned()).chain(keys).collect::<Vec<_>>())
}

/// The document of a ring whose shards joined one at a time.
pub(crate) fn document(n_shards: u128) -> RingDocument {
    let members: Vec<(String, String)> =
        (0..n_shards).map(|n| (format!("kv-{n}"), format!("{n:032x}"))).collect();
    let members = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
    RingDocument::bootstrap(CLUSTER, Placement::Balanced, VIRTUAL_NODES, members)
        .expect("these members make a ring")
}

/// Returns an operation that processes the next item on each call, cycling through `items`.
pub(crate) fn each<T: 'static>(
    items: impl IntoIterator<Item = T>,
    mut operation: impl FnMut(&T) + 'static,
) -> Operation {
    let (items, mut next): (Vec<T>, _) = (items.into_iter().collect(), 0);
    Box::new(move || {
        let at = next;
        next = if at + 1 == items.len() { 0 } else { at + 1 };
        operation(black_box(&items[at]));
    })
}
