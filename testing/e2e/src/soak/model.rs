//! Pure. What a key of the soak test must contain, and the commands that change and read it. Every
//! type is used as a queue of numbered elements; a string holds only the last one.

use std::collections::VecDeque;

use anyhow::ensure;

use crate::random::Random;
use crate::resp::{Reply, frame};

/// The largest value that ringkv accepts by default.
pub(super) const MAX_VALUE_BYTES: usize = 16 << 20;
const MAX_MEMBER_BYTES: usize = 32 << 10;
const MAX_PIPELINE_DEPTH: usize = 2_048;
/// A collection is trimmed when it exceeds this size.
const TRIM_BYTES: usize = 8 << 20;
/// The length of the number with which an element starts. Other strings in a reply are shorter.
const NUMBER_BYTES: usize = 24;
const SCRIPT: &[u8] = b"return redis.call(unpack(ARGV))";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    List,
    Hash,
    Set,
    SortedSet,
    Stream,
}

impl Kind {
    pub(super) const ALL: [Self; 6] =
        [Self::String, Self::List, Self::Hash, Self::Set, Self::SortedSet, Self::Stream];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    number: u64,
    length: usize,
}

impl Element {
    /// `filler` is incompressible, and has [`MAX_VALUE_BYTES`].
    fn bytes(self, filler: &[u8]) -> Vec<u8> {
        let number = format!("{:0NUMBER_BYTES$}", self.number);
        let n_filled = self.length - NUMBER_BYTES;
        let n_starts = u32::try_from(filler.len() - n_filled).unwrap_or(u32::MAX);
        let start = Random::new(self.number).below(n_starts) as usize;
        [number.as_bytes(), &filler[start..start + n_filled]].concat()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Add(Element),
    AddByScript(Element),
    /// Removes this many of the oldest elements.
    Trim(usize),
}

#[derive(Debug)]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) kind: Kind,
    elements: VecDeque<Element>,
    last_number: u64,
}

/// Draws a size of up to `max`, with all orders of magnitude equally likely.
fn size(random: &mut Random, max: usize) -> usize {
    let magnitude = 1 << random.below(max.ilog2() + 1);
    max.min((magnitude + random.below(magnitude)) as usize)
}

impl Key {
    pub(super) fn new(kind: Kind, random: &mut Random) -> Self {
        let name = format!("{kind:?}:{:x}", random.next());
        Self { name, kind, elements: VecDeque::new(), last_number: 0 }
    }

    /// Chooses the changes of the next pipeline.
    pub(super) fn plan(&mut self, random: &mut Random) -> Vec<Change> {
        let n_bytes: usize = self.elements.iter().map(|element| element.length).sum();
        if self.kind != Kind::String && n_bytes > TRIM_BYTES {
            let n_elements = self.elements.len();
            return vec![Change::Trim(n_elements + 1 - size(random, n_elements))];
        }
        let max_length = match self.kind {
            Kind::String => MAX_VALUE_BYTES,
            Kind::List | Kind::Hash | Kind::Stream => MAX_VALUE_BYTES / 2,
            Kind::Set | Kind::SortedSet => MAX_MEMBER_BYTES,
        };
        let length = size(random, max_length).max(NUMBER_BYTES);
        let depth = size(random, MAX_PIPELINE_DEPTH.min(MAX_VALUE_BYTES / length));
        let add = if random.once_in(5) { Change::AddByScript } else { Change::Add };
        let next = || {
            self.last_number += 1;
            add(Element { number: self.last_number, length })
        };
        std::iter::repeat_with(next).take(depth).collect()
    }

    pub(super) fn command(&self, change: Change, filler: &[u8]) -> Vec<u8> {
        let key = self.name.as_bytes();
        let (prefix, element): (&[&[u8]], _) = match change {
            Change::Trim(count) => return self.trim_command(count, filler),
            Change::Add(element) => (&[], element),
            Change::AddByScript(element) => (&[b"EVAL", SCRIPT, b"1", key], element),
        };
        let value = element.bytes(filler);
        let number = element.number.to_string().into_bytes();
        let words: &[&[u8]] = match self.kind {
            Kind::String => &[b"SET", key, &value],
            Kind::List => &[b"RPUSH", key, &value],
            Kind::Hash => &[b"HSET", key, &number, &value],
            Kind::Set => &[b"SADD", key, &value],
            Kind::SortedSet => &[b"ZADD", key, &number, &value],
            Kind::Stream => &[b"XADD", key, &number, b"field", &value],
        };
        frame(&[prefix, words].concat())
    }

    fn trim_command(&self, count: usize, filler: &[u8]) -> Vec<u8> {
        let text = |number: usize| number.to_string().into_bytes();
        let oldest = self.elements.iter().take(count);
        let (name, arguments) = match self.kind {
            Kind::String => ("DEL", Vec::new()),
            Kind::List => ("LTRIM", vec![text(count), b"-1".into()]),
            Kind::Hash => ("HDEL", oldest.map(|it| it.number.to_string().into()).collect()),
            Kind::Set => ("SREM", oldest.map(|it| it.bytes(filler)).collect()),
            Kind::SortedSet => ("ZREMRANGEBYRANK", vec![text(0), text(count - 1)]),
            Kind::Stream => ("XTRIM", vec![b"MAXLEN".into(), text(self.elements.len() - count)]),
        };
        let mut words = vec![name.as_bytes(), self.name.as_bytes()];
        words.extend(arguments.iter().map(Vec::as_slice));
        frame(&words)
    }

    /// Records that a change was acknowledged.
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Trim(count) => drop(self.elements.drain(..count)),
            Change::Add(element) | Change::AddByScript(element) => {
                if self.kind == Kind::String {
                    self.elements.clear();
                }
                self.elements.push_back(element);
            }
        }
    }

    /// The command that reads all elements.
    pub(super) fn read_command(&self) -> Vec<u8> {
        let key = self.name.as_bytes();
        match self.kind {
            Kind::String => frame(&[b"GET", key]),
            Kind::List => frame(&[b"LRANGE", key, b"0", b"-1"]),
            Kind::Hash => frame(&[b"HGETALL", key]),
            Kind::Set => frame(&[b"SMEMBERS", key]),
            Kind::SortedSet => frame(&[b"ZRANGE", key, b"0", b"-1"]),
            Kind::Stream => frame(&[b"XRANGE", key, b"-", b"+"]),
        }
    }

    /// Checks the reply to [`Self::read_command`].
    pub(super) fn check(&self, reply: &Reply, filler: &[u8]) -> anyhow::Result<()> {
        let mut found = elements_of(reply);
        if matches!(self.kind, Kind::Hash | Kind::Set) {
            found.sort_unstable();
        }
        let Self { name, elements, .. } = self;
        let n_found = found.len();
        ensure!(n_found == elements.len(), "{name} has {n_found} of {} elements", elements.len());
        for (bytes, element) in found.into_iter().zip(elements) {
            ensure!(bytes == element.bytes(filler), "{name} differs at {element:?}");
        }
        Ok(())
    }
}

fn elements_of(reply: &Reply) -> Vec<&[u8]> {
    match reply.bytes() {
        Some(bytes) if bytes.len() >= NUMBER_BYTES => vec![bytes],
        _ => reply.items().iter().flat_map(elements_of).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_and_reordered_elements_are_noticed() {
        let filler = [7; 64];
        let element = |number| Element { number, length: 40 };
        let mut key = Key::new(Kind::List, &mut Random::new(1));
        key.apply(Change::Add(element(1)));
        key.apply(Change::Add(element(2)));
        for numbers in [&[1, 2][..], &[1], &[1, 2, 2], &[2, 1]] {
            let items = numbers.iter().map(|n| Reply::Bulk(Some(element(*n).bytes(&filler))));
            let checked = key.check(&Reply::Array(items.collect()), &filler);
            assert_eq!(checked.is_ok(), numbers == [1, 2]);
        }
    }
}
