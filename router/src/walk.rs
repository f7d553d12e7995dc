//! Pure. Commands about the whole ring (SCAN, KEYS, DBSIZE, FLUSHALL, RANDOMKEY): piece by piece in
//! point order, each piece inside one segment of the table at the time it is sent.
//!
//! Every point is covered by exactly one piece that was executed, however owners change between.

use std::collections::BTreeMap;

use bytes::Bytes;
use resp::redis::{ScanOptions, cursor_at, parse_cursor};
use resp::{Command, Value};
use ring::{Point, RingRange};
use shard_api::router_protocol::{self, ALL_DATABASES, parse_piece_reply};

use crate::error_replies::{NOT_UNDERSTOOD, error_with_note, keep_error};

/// Pieces under way at a time, for commands whose answer does not depend on the order of pieces.
const PIECES_AT_ONCE: usize = 16;
/// Answered pieces after which a SCAN answers with what it has.
const MAX_SCAN_PIECES: usize = 64;
/// Keys that one piece of a KEYS lists.
const KEYS_PIECE: usize = 1_000;
/// Keys that one piece of a DBSIZE counts.
const COUNT_PIECE: usize = 10_000;
/// Keys that one piece of a FLUSHALL removes.
const FLUSH_PIECE: usize = 1_000;

/// One command about the whole ring, under way.
#[derive(Debug)]
pub(crate) struct Walk {
    what: What,
    /// What is not covered and not under way; the last range is the next one.
    todo: Vec<RingRange>,
    /// Pieces under way, by number.
    pieces: BTreeMap<u32, RingRange>,
    started: u32,
    answered: usize,
    keys: Vec<Value>,
    keys_bytes: usize,
    count: i64,
    error: Option<Bytes>,
}

#[derive(Debug)]
enum What {
    Scan { cursor: u64, count: usize, options: Vec<Bytes> },
    Keys { options: [Bytes; 2], max_bytes: usize },
    Count,
    Flush { all_databases: bool },
    RandomKey,
}

impl Walk {
    fn new(what: What, todo: impl IntoIterator<Item = RingRange>) -> Self {
        Self {
            what,
            todo: todo.into_iter().collect(),
            pieces: BTreeMap::new(),
            started: 0,
            answered: 0,
            keys: Vec::new(),
            keys_bytes: 0,
            count: 0,
            error: None,
        }
    }

    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
    pub(crate) fn scan(command: &Command) -> Result<Self, &'static str> {
        let start = command.arg(1).and_then(parse_cursor).ok_or("ERR invalid cursor")?;
        let (_, count) = ScanOptions::parse(command, 2)?;
        let names = (2..command.len()).step_by(2).filter(|place| !command.arg_is(*place, "COUNT"));
        let words = names.flat_map(|place| [place, place + 1]);
        let options = words.filter_map(|place| command.arg_bytes(place)).collect();
        let range = RingRange::new(Point(start), Point::MAX);
        Ok(Self::new(What::Scan { cursor: cursor_at(start), count, options }, range))
    }

    /// `KEYS pattern`, with so many bytes of keys at most.
    pub(crate) fn keys(pattern: Bytes, max_bytes: usize) -> Self {
        let options = [Bytes::from_static(b"MATCH"), pattern];
        Self::new(What::Keys { options, max_bytes }, [RingRange::FULL])
    }

    /// `DBSIZE`.
    pub(crate) fn count() -> Self {
        Self::new(What::Count, [RingRange::FULL])
    }

    /// `FLUSHALL`, which is of all databases, and `FLUSHDB`.
    pub(crate) fn flush(all_databases: bool) -> Self {
        Self::new(What::Flush { all_databases }, [RingRange::FULL])
    }

    /// Where servers have one alone, they do not know the word for all.
    pub(crate) fn keep_to_one_database(&mut self) {
        if let What::Flush { all_databases } = &mut self.what {
            *all_databases = false;
        }
    }

    /// `RANDOMKEY`: the first key from this point on.
    pub(crate) fn random_key(from: Point) -> Self {
        let after = RingRange::new(from, Point::MAX);
        let before = from.previous().and_then(|last| RingRange::new(Point::MIN, last));
        Self::new(What::RandomKey, before.into_iter().chain(after))
    }

    /// The command that it is.
    pub(crate) const fn name(&self) -> &'static str {
        match self.what {
            What::Scan { .. } => "SCAN",
            What::Keys { .. } => "KEYS",
            What::Count => "DBSIZE",
            What::Flush { all_databases: true } => "FLUSHALL",
            What::Flush { all_databases: false } => "FLUSHDB",
            What::RandomKey => "RANDOMKEY",
        }
    }

    /// Whether a piece of it may change something.
    pub(crate) fn writes(&self) -> bool {
        matches!(self.what, What::Flush { .. })
    }

    /// Where the next piece begins, if one may be sent now.
    pub(crate) fn next_start(&self) -> Option<Point> {
        let at_once = match self.what {
            What::Scan { .. } | What::RandomKey => 1,
            What::Keys { .. } | What::Count | What::Flush { .. } => PIECES_AT_ONCE,
        };
        if self.pieces.len() >= at_once || self.is_satisfied() {
            return None;
        }
        self.todo.last().map(RingRange::start)
    }

    /// Takes the next piece, which begins at [`Self::next_start`] and ends at or before
    /// `segment_last`: its number and the command for it.
    pub(crate) fn take_piece(&mut self, segment_last: Point) -> Option<(u32, Bytes)> {
        let todo = self.todo.pop()?;
        let piece = RingRange::new(todo.start(), todo.last().min(segment_last))?;
        self.todo.extend(piece.last().next().and_then(|start| RingRange::new(start, todo.last())));
        let number = self.started;
        self.started += 1;
        self.pieces.insert(number, piece);
        Some((number, self.frame(piece)))
    }

    /// Keys have moved to other points, perhaps behind it: what removes them begins anew.
    pub(crate) fn rehash(&mut self) {
        if self.writes() {
            self.todo = vec![RingRange::FULL];
        }
    }

    /// The piece was not executed; it is to be sent again.
    pub(crate) fn give_back(&mut self, number: u32) {
        self.todo.extend(self.pieces.remove(&number));
    }

    /// The server's answer to a piece.
    pub(crate) fn answer(&mut self, number: u32, reply: &Bytes) {
        let Some(piece) = self.pieces.remove(&number) else { return };
        self.answered += 1;
        let value = match Value::parse(reply) {
            Ok(Value::Error(error)) => return self.fail(error),
            parsed => parsed.ok(),
        };
        let Some((next, found)) = value.and_then(parse_piece_reply) else {
            return self.fail(NOT_UNDERSTOOD);
        };
        match (&self.what, found) {
            (What::Count | What::Flush { .. }, Value::Integer(n)) => self.count += n,
            (What::Scan { .. } | What::Keys { .. } | What::RandomKey, Value::Array(Some(keys))) => {
                let lengths = keys.iter().filter_map(Value::as_bytes).map(Bytes::len);
                self.keys_bytes += lengths.sum::<usize>();
                self.keys.extend(keys);
            }
            _ => return self.fail(NOT_UNDERSTOOD),
        }
        if let What::Keys { max_bytes, .. } = self.what
            && self.keys_bytes > max_bytes
        {
            let bound = format!("over the limit of {max_bytes} bytes");
            self.fail(format!("ERR the matching keys are {bound}; use SCAN").into());
        }
        if next.is_some_and(|next| next <= piece.start()) {
            return self.fail(NOT_UNDERSTOOD);
        }
        // Beyond the piece there is nothing left of it.
        self.todo.extend(next.and_then(|next| RingRange::new(next, piece.last())));
    }

    /// Ends the walk with an error.
    pub(crate) fn fail(&mut self, error: Bytes) {
        keep_error(&mut self.error, error);
    }

    /// Changes when the first piece is answered of those that are not.
    pub(crate) fn progress(&self) -> u128 {
        if let What::Scan { .. } | What::RandomKey = self.what {
            return self.answered as u128;
        }
        let first = self.pieces.values().chain(&self.todo).map(RingRange::start).min();
        first.map_or(u128::MAX, |point| point.0)
    }

    /// Whether nothing is under way and nothing has to be sent any more.
    pub(crate) fn is_done(&self) -> bool {
        self.pieces.is_empty() && (self.todo.is_empty() || self.is_satisfied())
    }

    /// The answer for the client.
    pub(crate) fn finish(self) -> Value {
        if let Some(error) = self.error {
            let has_removed = matches!(self.what, What::Flush { .. }) && self.count > 0;
            let note = format!(" ({} keys were removed before)", self.count);
            return error_with_note(&error, if has_removed { &note } else { "" });
        }
        match self.what {
            What::Scan { .. } => {
                let next = self.todo.last().map_or(0, |range| cursor_at(range.start().0));
                let next = Value::Bulk(Some(next.to_string().into()));
                Value::Array(Some(vec![next, Value::Array(Some(self.keys))]))
            }
            What::Keys { .. } => Value::Array(Some(self.keys)),
            What::Count => Value::Integer(self.count),
            What::Flush { .. } => Value::Simple("OK".into()),
            What::RandomKey => self.keys.into_iter().next().unwrap_or(Value::Null),
        }
    }

    fn frame(&self, range: RingRange) -> Bytes {
        let (name, limit, options) = match &self.what {
            What::Scan { count, options, .. } => {
                ("RINGKV.SCAN", count.saturating_sub(self.keys.len()).max(1), &options[..])
            }
            What::Keys { options, .. } => ("RINGKV.SCAN", KEYS_PIECE, &options[..]),
            What::RandomKey => ("RINGKV.SCAN", 1, &[][..]),
            What::Count => ("RINGKV.COUNT", COUNT_PIECE, &[][..]),
            What::Flush { all_databases: false } => ("RINGKV.FLUSH", FLUSH_PIECE, &[][..]),
            What::Flush { all_databases: true } => {
                ("RINGKV.FLUSH", FLUSH_PIECE, &[Bytes::from_static(ALL_DATABASES.as_bytes())][..])
            }
        };
        router_protocol::piece(name, range, limit, options).into_raw()
    }

    /// Whether the answer is complete although points are left.
    fn is_satisfied(&self) -> bool {
        if self.error.is_some() {
            return true;
        }
        match &self.what {
            What::RandomKey => !self.keys.is_empty(),
            What::Scan { cursor, count, .. } => {
                // A piece may end between keys that share a cursor: then all of them come now.
                let rest = self.todo.last();
                let moved = rest.is_none_or(|range| cursor_at(range.start().0) > *cursor);
                let enough = self.keys.len() >= *count || self.answered >= MAX_SCAN_PIECES;
                moved && enough
            }
            What::Keys { .. } | What::Count | What::Flush { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests;
