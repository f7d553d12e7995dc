//! Pure. Lists or counts the keys in several of a shard's ranges with one request.

use bytes::Bytes;
use resp::redis::Reply;
use resp::{Command, Value};
use ring::{Point, RingRange};

use super::{next_reply, parse_chunk_reply, parse_number};

/// Maximum number of ranges in one request. A shard would not get to more.
pub const MAX_RANGES: usize = 128;

/// `RINGKV.LIST <ranges> <max examined> <max found> [options]`, with the options of SCAN. The shard
/// stops after a few milliseconds, or at a range that it cannot serve. It refuses only the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListRequest {
    /// The ranges, in ascending order.
    pub ranges: Vec<RingRange>,
    /// About how many of the database's keys to examine at most.
    pub max_examined: usize,
    /// About how many keys to return at most. With 0, they are only counted.
    pub max_found: usize,
}

impl ListRequest {
    /// Builds the command.
    pub fn command(&self, options: &[Bytes]) -> Command {
        let points = self.ranges.iter().flat_map(|range| [range.start(), range.last()]);
        let args: [Bytes; 4] = [
            "RINGKV.LIST".into(),
            points.flat_map(Point::to_be_bytes).collect(),
            self.max_examined.to_string().into(),
            self.max_found.to_string().into(),
        ];
        Command::new(&[&args[..], options].concat())
    }

    /// Parses the command, apart from its options. Returns `None` if it is malformed.
    pub fn parse(command: &Command) -> Option<Self> {
        let (points, []) = command.arg(1)?.as_chunks::<16>() else { return None };
        let (pairs, []) = points.as_chunks::<2>() else { return None };
        if !(1..=MAX_RANGES).contains(&pairs.len()) {
            return None;
        }
        let point = |bytes| Point(u128::from_be_bytes(bytes));
        let ranges = pairs.iter().map(|&[start, last]| RingRange::new(point(start), point(last)));
        let ranges: Vec<_> = ranges.collect::<Option<_>>()?;
        let number = |index| usize::try_from(parse_number(command.arg(index)?)?).ok();
        let max_examined = number(2).filter(|limit| *limit > 0)?;
        let is_ascending = ranges.is_sorted_by(|range, next| range.last() < next.start());
        is_ascending.then_some(Self { ranges, max_examined, max_found: number(3)? })
    }
}

/// The reply to a [`ListRequest`]. It extends the reply to a [`chunk`](super::chunk).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListReply {
    /// Where the shard has stopped, unless it has finished all ranges.
    pub next: Option<Point>,
    /// The matching keys of each range. Trailing ranges without keys may be left out.
    pub keys: Vec<Vec<Bytes>>,
    /// How many of the database's keys were examined, whether or not they match.
    pub n_examined: usize,
}

impl ListReply {
    /// Builds the reply. The sizes of the ranges share one string, because each element of a reply
    /// counts toward a router's memory limit.
    pub fn into_reply(mut self) -> Reply {
        while self.keys.pop_if(|keys| keys.is_empty()).is_some() {}
        let sizes = self.keys.iter().flat_map(|keys| (keys.len() as u32).to_be_bytes()).collect();
        Reply::Array(vec![
            next_reply(self.next),
            Reply::Array(self.keys.into_iter().flatten().map(Reply::Bulk).collect()),
            Reply::count(self.n_examined),
            Reply::Bulk(sizes),
        ])
    }

    /// Parses this reply, or that to a flush, which reports the removed keys as examined. Returns
    /// `None` if it is malformed.
    pub fn parse(reply: Value) -> Option<Self> {
        let Value::Array(Some(mut values)) = reply else { return None };
        let extension = values.split_off(values.len().min(2));
        let (next, found) = parse_chunk_reply(Value::Array(Some(values)))?;
        let number = |value: &Value| usize::try_from(value.as_integer()?).ok();
        let Some(mut found) = found.as_slice() else {
            return Some(Self { next, keys: Vec::new(), n_examined: number(&found)? });
        };
        let names = |keys: &[Value]| -> Option<Vec<Bytes>> {
            keys.iter().map(|key| key.as_bytes().cloned()).collect()
        };
        let [n_examined, sizes] = &extension[..] else { return None };
        let mut keys = Vec::new();
        for size in sizes.as_bytes()?.as_chunks().0 {
            keys.push(names(found.split_off(..u32::from_be_bytes(*size) as usize)?)?);
        }
        found.is_empty().then_some(Self { next, keys, n_examined: number(n_examined)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_a_limited_number_of_ascending_ranges() {
        let is_accepted = |slots: &[u32], max_examined| {
            let ranges = slots.iter().map(|slot| Point::of_slot(*slot).slot()).collect();
            let request = ListRequest { ranges, max_examined, max_found: 3 };
            ListRequest::parse(&request.command(&[])) == Some(request)
        };
        let slots = Vec::from_iter(0..=MAX_RANGES as u32);
        assert!(is_accepted(&slots[1..], 1));
        assert!(!is_accepted(&slots[1..], 0));
        for slots in [&slots[..], &[], &[1, 1], &[2, 1]] {
            assert!(!is_accepted(slots, 1), "{slots:?}");
        }
        assert_eq!(ListRequest::parse(&Command::new(&["RINGKV.LIST", "x", "1", "1"])), None);
    }

    #[test]
    fn the_sizes_in_a_reply_must_add_up_to_its_keys() {
        let is_accepted = |size: u8| {
            let text = [b"*4\r\n$-1\r\n*1\r\n$1\r\nk\r\n:9\r\n$4\r\n\0\0\0", &[size][..], b"\r\n"];
            ListReply::parse(Value::parse(&text.concat().into()).unwrap()).is_some()
        };
        assert_eq!([0, 1, 2].map(is_accepted), [false, true, false]);
    }
}
