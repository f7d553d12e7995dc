//! Pure. LCS: the longest common subsequence of two strings.

use std::ops::Range;

use bytes::Bytes;
use resp::is_keyword;

use super::{Context, Failure, Kind, NOT_AN_INTEGER, Outcome, Reply, SYNTAX_ERROR, parse_integer};

/// Limits the product of the string lengths, to keep LCS within tens of milliseconds and 64 MiB.
const MAX_PAIRS: usize = 16 << 20;

#[derive(Default)]
struct Options {
    only_length: bool,
    places: bool,
    min_length: usize,
    with_lengths: bool,
}

impl Options {
    fn parse(ctx: &Context<'_>) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = ctx.command.args().skip(3);
        while let Some(word) = words.next() {
            if is_keyword(word, "LEN") {
                options.only_length = true;
            } else if is_keyword(word, "IDX") {
                options.places = true;
            } else if is_keyword(word, "WITHMATCHLEN") {
                options.with_lengths = true;
            } else if is_keyword(word, "MINMATCHLEN") {
                let word = words.next().ok_or(SYNTAX_ERROR)?;
                let number = parse_integer(word).ok_or(NOT_AN_INTEGER)?;
                options.min_length = usize::try_from(number).unwrap_or(0);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        if options.only_length && options.places {
            return Err("ERR If you want both the length and indexes, please just use IDX.".into());
        }
        Ok(options)
    }
}

/// A contiguous run of bytes common to both strings, with its exclusive end offset in each.
struct Match {
    ends: (usize, usize),
    length: usize,
}

impl Match {
    fn reply(&self, with_length: bool) -> Reply {
        let place = |end: usize| {
            let Range { start, end } = end - self.length..end - 1;
            Reply::Array(vec![Reply::count(start), Reply::count(end)])
        };
        let mut parts = vec![place(self.ends.0), place(self.ends.1)];
        parts.extend(with_length.then(|| Reply::count(self.length)));
        Reply::Array(parts)
    }
}

/// Returns the runs that make up the subsequence, last run first.
fn matches(one: &[u8], other: &[u8]) -> Vec<Match> {
    let width = other.len() + 1;
    // Each cell holds the LCS length of one pair of prefixes.
    let mut table = vec![0_u32; (one.len() + 1) * width];
    let at = |table: &[u32], row: usize, column: usize| {
        table.get(row * width + column).copied().unwrap_or(0)
    };
    for (row, byte) in (1..).zip(one) {
        for (column, other) in (1..).zip(other) {
            let length = if byte == other {
                at(&table, row - 1, column - 1) + 1
            } else {
                at(&table, row - 1, column).max(at(&table, row, column - 1))
            };
            if let Some(cell) = table.get_mut(row * width + column) {
                *cell = length;
            }
        }
    }
    let mut matches: Vec<Match> = Vec::new();
    let (mut row, mut column, mut goes_on) = (one.len(), other.len(), false);
    while row > 0 && column > 0 {
        if one.get(row - 1) == other.get(column - 1) {
            match matches.last_mut().filter(|_| goes_on) {
                Some(last) => last.length += 1,
                None => matches.push(Match { ends: (row, column), length: 1 }),
            }
            (row, column, goes_on) = (row - 1, column - 1, true);
        } else {
            goes_on = false;
            if at(&table, row - 1, column) > at(&table, row, column - 1) {
                row -= 1;
            } else {
                column -= 1;
            }
        }
    }
    matches
}

pub(super) fn lcs(ctx: &mut Context<'_>) -> Outcome {
    let mut strings = Vec::with_capacity(2);
    for key in ctx.keys {
        match ctx.space.get(key)? {
            Some(entry) if entry.kind != Kind::String => {
                return Err("ERR The specified keys must contain string values".into());
            }
            entry => strings.push(entry.map(|entry| entry.value).unwrap_or_default()),
        }
    }
    let options = Options::parse(ctx)?;
    let [one, other] = <[Bytes; 2]>::try_from(strings).map_err(|_| SYNTAX_ERROR)?;
    if one.len().saturating_mul(other.len()) > MAX_PAIRS {
        let text = format!("ERR the strings are too long: product of lengths exceeds {MAX_PAIRS}");
        return Err(Failure::limit(text));
    }
    let matches = matches(&one, &other);
    let length: usize = matches.iter().map(|one| one.length).sum();
    if options.only_length {
        return Ok(Reply::count(length));
    }
    if options.places {
        let long = matches.iter().filter(|one| one.length >= options.min_length);
        let long = long.map(|one| one.reply(options.with_lengths)).collect();
        return Ok(Reply::Map(vec![
            (Reply::text("matches"), Reply::Array(long)),
            (Reply::text("len"), Reply::count(length)),
        ]));
    }
    let parts = matches.iter().rev().filter_map(|part| {
        let end = part.ends.0;
        one.get(end - part.length..end)
    });
    Ok(Reply::Bulk(parts.collect::<Vec<_>>().concat().into()))
}
