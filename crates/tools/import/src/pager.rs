//! Pure. Reads one collection from the source, a page at a time, with ordinary commands.
//!
//! The pages are not one instant. A key that changes while it is read is in the replication stream,
//! and is read again. An import without that stream relies on its comparison of the two sides.

use std::collections::HashSet;

use bytes::Bytes;
use rdb::{Entry, Item, Limits, SkipReason, Splitter, StreamId, StreamItem, Value};
use resp::redis::ErrorKind;

use crate::connection::{Command, command};
use crate::wire::Reply;

/// The most elements that one command reads.
pub(crate) const MAX_PAGE_ELEMENTS: usize = 1_000;
/// The size that pages aim for.
const PAGE_BYTES: usize = 1 << 20;

/// What the next command reads.
#[derive(Clone, Debug)]
enum Stage {
    /// A hash, a set or a sorted set. Unlike a range, a scan skips no element when others change.
    Scan {
        cursor: Bytes,
    },
    /// A list.
    Range {
        start: usize,
    },
    Metadata,
    Entries {
        from: StreamId,
        last: StreamId,
    },
    Groups,
    Consumers {
        group: Bytes,
    },
    Pending {
        group: Bytes,
        from: StreamId,
    },
    Done,
}

/// Why a collection cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The key, or a consumer group, has been deleted or replaced.
    Gone,
    Unsupported(SkipReason),
    UnexpectedReply,
}

#[derive(Debug)]
pub(crate) struct Pager {
    key: Bytes,
    stage: Stage,
    /// The number of elements that the next command asks for.
    count: usize,
    max_count: usize,
    max_string_bytes: usize,
    /// `None` once the last item has been taken.
    splitter: Option<Splitter>,
    /// The fields or members so far, because a scan can repeat them. Parts may have duplicates, so
    /// this is `None` from the first part on.
    seen: Option<HashSet<Bytes>>,
    /// The consumer groups that are yet to be read.
    groups: Vec<Bytes>,
}

impl Pager {
    /// Starts to fill the empty collection of `entry`. The first page has `count` elements.
    pub(crate) fn new(entry: Entry, count: usize, limits: &Limits) -> Self {
        let stage = match entry.value {
            Value::Hash(_) | Value::Set(_) | Value::SortedSet(_) => {
                Stage::Scan { cursor: "0".into() }
            }
            Value::List(_) => Stage::Range { start: 0 },
            Value::Stream(_) => Stage::Metadata,
            // The TTLs of fields are added to what has been read.
            Value::String(_) | Value::ExpiringHash(_) | Value::Json(_) => Stage::Done,
        };
        Self {
            key: entry.key.clone(),
            stage,
            count,
            max_count: MAX_PAGE_ELEMENTS,
            max_string_bytes: limits.string_bytes,
            splitter: Some(Splitter::new(entry, limits.part_bytes)),
            seen: Some(HashSet::new()),
            groups: Vec::new(),
        }
    }

    /// Limits pages by the mean size of an element, in case large elements follow small ones.
    pub(crate) fn set_mean_element_bytes(&mut self, n_bytes: usize) {
        self.max_count = (PAGE_BYTES / n_bytes.max(1)).clamp(1, MAX_PAGE_ELEMENTS);
    }

    pub(crate) const fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the next part, or the whole key if it is small. If there is none, send
    /// [`Self::command`].
    pub(crate) fn take_item(&mut self) -> Option<Item> {
        if let Some(part) = self.splitter.as_mut()?.take_part() {
            self.seen = None;
            return Some(Item::Part(part));
        }
        self.splitter.take_if(|_| matches!(self.stage, Stage::Done))?.finish()
    }

    /// The command for the next page, or `None` after the last one.
    pub(crate) fn command(&self) -> Option<Command> {
        let (key, count) = (self.key.clone(), self.count.to_string());
        Some(match (self.stage.clone(), self.splitter.as_ref()?.value()) {
            (Stage::Scan { cursor }, Value::Hash(_)) => {
                command!["HSCAN", key, cursor, "COUNT", count]
            }
            (Stage::Scan { cursor }, Value::Set(_)) => {
                command!["SSCAN", key, cursor, "COUNT", count]
            }
            (Stage::Scan { cursor }, _) => command!["ZSCAN", key, cursor, "COUNT", count],
            (Stage::Range { start }, _) => {
                command!["LRANGE", key, start.to_string(), (start + self.count - 1).to_string()]
            }
            (Stage::Metadata, _) => command!["XINFO", "STREAM", key],
            (Stage::Entries { from, last }, _) => {
                command!["XRANGE", key, from.to_string(), last.to_string(), "COUNT", count]
            }
            (Stage::Groups, _) => command!["XINFO", "GROUPS", key],
            (Stage::Consumers { group }, _) => command!["XINFO", "CONSUMERS", key, group],
            (Stage::Pending { group, from }, _) => {
                command!["XPENDING", key, group, from.to_string(), "+", count]
            }
            (Stage::Done, _) => return None,
        })
    }

    /// Takes the reply to [`Self::command`]. The idle times of a stream count back from `now_ms`.
    pub(crate) fn on_reply(&mut self, reply: &Reply, now_ms: u64) -> Result<(), Failure> {
        if reply.is_error(ErrorKind::WrongType) || reply.is_error(ErrorKind::NotFound) {
            return Err(Failure::Gone);
        }
        let n_bytes = match (size(reply, self.max_string_bytes), &self.stage) {
            // This reply quotes entries, which are checked when they are read.
            (_, Stage::Metadata) => 0,
            (Some(n_bytes), _) => n_bytes,
            // The elements may only be too large together.
            (None, _) if self.count > 1 => {
                self.count = 1;
                return Ok(());
            }
            (None, _) => {
                let limit = self.max_string_bytes;
                return Err(Failure::Unsupported(SkipReason::ElementTooLarge { limit }));
            }
        };
        let Reply::Array(rows) = reply else { return Err(Failure::UnexpectedReply) };
        if matches!(self.stage, Stage::Metadata)
            && field(rows, "iids-tracked").and_then(number) > Some(0)
        {
            return Err(Failure::Unsupported(SkipReason::IdempotentIds));
        }
        self.stage = self.advance(rows, now_ms).ok_or(Failure::UnexpectedReply)?;
        // Pages grow only as fast as the elements turn out to be small.
        let fitting = self.count * PAGE_BYTES / n_bytes.max(1);
        self.count = fitting.min(2 * self.count).clamp(1, self.max_count);
        Ok(())
    }

    /// Collects the elements of a page, and returns the next stage.
    fn advance(&mut self, rows: &[Reply], now_ms: u64) -> Option<Stage> {
        let mut is_new = |name: &Bytes| self.seen.as_mut().is_none_or(|it| it.insert(name.clone()));
        match (&self.stage, self.splitter.as_mut()?.value_mut()) {
            (Stage::Scan { .. }, value) => {
                let [Reply::Text(cursor), Reply::Array(words)] = rows else { return None };
                match value {
                    Value::Hash(fields) => {
                        fields.extend(pairs(words)?.into_iter().filter(|(name, _)| is_new(name)));
                    }
                    Value::Set(members) => members.extend(texts(words)?.into_iter().filter(is_new)),
                    Value::SortedSet(members) => {
                        for (name, score) in
                            pairs(words)?.into_iter().filter(|(name, _)| is_new(name))
                        {
                            members.push((name, parse(&score).filter(|it: &f64| !it.is_nan())?));
                        }
                    }
                    _ => return None,
                }
                let next = Stage::Scan { cursor: cursor.clone() };
                Some(if cursor == "0" { Stage::Done } else { next })
            }
            (Stage::Range { start }, Value::List(elements)) => {
                elements.extend(texts(rows)?);
                let next = Stage::Range { start: start + rows.len() };
                Some(if rows.len() < self.count { Stage::Done } else { next })
            }
            _ => self.advance_stream(rows, now_ms),
        }
    }

    fn advance_stream(&mut self, rows: &[Reply], now_ms: u64) -> Option<Stage> {
        let Value::Stream(items) = self.splitter.as_mut()?.value_mut() else { return None };
        // Where the next page starts, if this one is full and its rows start with an ID.
        let last_id = rows.last().and_then(|row| id(row.items().first()?));
        let next = last_id.filter(|_| rows.len() >= self.count).and_then(|it| it.0.checked_add(1));
        match (self.stage.clone(), next.map(StreamId)) {
            (Stage::Metadata, _) => {
                let last = id(field(rows, "last-generated-id")?)?;
                // Servers before Redis 7.0 lack the other two.
                let max_deleted_id = field(rows, "max-deleted-entry-id").and_then(id);
                let added = field(rows, "entries-added").or_else(|| field(rows, "length"));
                items.push(StreamItem::Metadata {
                    last_id: last,
                    max_deleted_id: max_deleted_id.unwrap_or_default(),
                    entries_added: number(added?)?,
                });
                return Some(Stage::Entries { from: StreamId::default(), last });
            }
            (Stage::Entries { last, .. }, next) => {
                for row in rows {
                    let [entry_id, Reply::Array(words)] = row.items() else { return None };
                    items.push(StreamItem::Entry { id: id(entry_id)?, fields: pairs(words)? });
                }
                return Some(next.map_or(Stage::Groups, |from| Stage::Entries { from, last }));
            }
            (Stage::Groups, _) => {
                for row in rows.iter().map(Reply::items) {
                    let name = field(row, "name")?.text()?.clone();
                    let last_id = id(field(row, "last-delivered-id")?)?;
                    let entries_read = field(row, "entries-read").and_then(number);
                    self.groups.push(name.clone());
                    items.push(StreamItem::Group { name, last_id, entries_read });
                }
            }
            (Stage::Consumers { group }, _) => {
                for row in rows.iter().map(Reply::items) {
                    let name = field(row, "name")?.text()?.clone();
                    let seen_ms = time(field(row, "idle")?, now_ms)?;
                    items.push(StreamItem::Consumer { group: group.clone(), name, seen_ms });
                }
                return Some(Stage::Pending { group, from: StreamId::default() });
            }
            (Stage::Pending { group, .. }, next) => {
                for row in rows {
                    items.extend(pending(&group, row.items(), now_ms)?);
                }
                if let Some(from) = next {
                    return Some(Stage::Pending { group, from });
                }
            }
            _ => return None,
        }
        Some(self.groups.pop().map_or(Stage::Done, |group| Stage::Consumers { group }))
    }
}

/// Converts a row of XPENDING.
fn pending(group: &Bytes, row: &[Reply], now_ms: u64) -> Option<[StreamItem; 2]> {
    let [entry_id, Reply::Text(consumer), idle, deliveries] = row else { return None };
    // An entry that XNACK has released can be claimed at once.
    let is_released = consumer.is_empty() && *idle == Reply::Integer(-1);
    let delivered_ms = if is_released { 0 } else { time(idle, now_ms)? };
    let (id, deliveries) = (id(entry_id)?, number(deliveries)?);
    Some([
        StreamItem::Pending { group: group.clone(), id, delivered_ms, deliveries },
        StreamItem::Owner { group: group.clone(), consumer: consumer.clone(), id },
    ])
}

/// The size of a reply's strings, or `None` if one is longer than `max_bytes` or was discarded.
fn size(reply: &Reply, max_bytes: usize) -> Option<usize> {
    match reply {
        Reply::Text(text) => Some(text.len()).filter(|n_bytes| *n_bytes <= max_bytes),
        Reply::Oversized => None,
        _ => reply.items().iter().map(|item| size(item, max_bytes)).sum(),
    }
}

fn texts(words: &[Reply]) -> Option<Vec<Bytes>> {
    words.iter().map(|word| word.text().cloned()).collect()
}

fn pairs(words: &[Reply]) -> Option<Vec<(Bytes, Bytes)>> {
    let pair = |pair: &[Reply]| pair.first()?.text().cloned().zip(pair.get(1)?.text().cloned());
    words.chunks(2).map(pair).collect()
}

/// Looks a name up in a flat array of names and values.
fn field<'a>(words: &'a [Reply], name: &str) -> Option<&'a Reply> {
    words
        .chunks(2)
        .find(|pair| pair.first().and_then(Reply::text).is_some_and(|it| it == name))?
        .get(1)
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn id(reply: &Reply) -> Option<StreamId> {
    parse(reply.text()?)
}

fn number(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(number) = reply { u64::try_from(*number).ok() } else { None }
}

/// The Unix time of the last activity. A clock that was set back makes `idle` negative.
fn time(idle: &Reply, now_ms: u64) -> Option<u64> {
    matches!(idle, Reply::Integer(_)).then(|| now_ms.saturating_sub(number(idle).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pager(value: Value, count: usize) -> Pager {
        let entry = Entry { database: 0, key: "k".into(), expiry_ms: None, value };
        Pager::new(entry, count, &Limits { string_bytes: 4, ..Limits::default() })
    }

    fn words(text: &'static str) -> Reply {
        Reply::Array(text.split_whitespace().map(|word| Reply::Text(word.into())).collect())
    }

    fn whole(mut pager: Pager) -> Value {
        let Some(Item::Entry(entry)) = pager.take_item() else { panic!("{pager:?}") };
        entry.value
    }

    #[test]
    fn a_field_that_a_scan_repeats_is_kept_once() {
        let mut pager = pager(Value::Hash(Vec::new()), 1);
        for (cursor, page) in [("7", "a 1"), ("0", "a 1 b 2")] {
            assert_eq!(pager.take_item(), None);
            let reply = Reply::Array(vec![Reply::Text(cursor.into()), words(page)]);
            pager.on_reply(&reply, 0).unwrap();
        }
        assert_eq!(
            whole(pager),
            Value::Hash(vec![("a".into(), "1".into()), ("b".into(), "2".into())])
        );
    }

    #[test]
    fn an_oversized_page_is_read_again_one_element_at_a_time() {
        let mut pager = pager(Value::List(Vec::new()), 9);
        for (range, reply) in
            [(["0", "8"], Reply::Oversized), (["0", "0"], words("a")), (["1", "2"], words("b"))]
        {
            assert_eq!(pager.command(), Some(command!["LRANGE", "k", range[0], range[1]]));
            pager.on_reply(&reply, 0).unwrap();
        }
        assert_eq!(whole(pager), Value::List(vec!["a".into(), "b".into()]));
    }

    #[test]
    fn failures_are_told_apart() {
        let failure =
            |reply| pager(Value::SortedSet(Vec::new()), 1).on_reply(&reply, 0).unwrap_err();
        let page = |text| Reply::Array(vec![Reply::Text("0".into()), words(text)]);
        let too_large = Failure::Unsupported(SkipReason::ElementTooLarge { limit: 4 });
        assert_eq!(failure(page("large 1")), too_large);
        assert_eq!(failure(Reply::Error("WRONGTYPE".into())), Failure::Gone);
        for reply in [page("a"), page("a nan"), Reply::Error("NOPERM".into())] {
            assert_eq!(failure(reply), Failure::UnexpectedReply);
        }
    }

    #[test]
    fn pages_stay_small_if_large_elements_are_still_to_come() {
        let mut pager = pager(Value::List(Vec::new()), 2);
        pager.set_mean_element_bytes(PAGE_BYTES / 3);
        pager.on_reply(&words("a b"), 0).unwrap();
        assert_eq!(pager.command(), Some(command!["LRANGE", "k", "2", "4"]));
    }
}
