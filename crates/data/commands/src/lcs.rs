//! Pure. LCS: the longest common subsequence of two strings.

use std::ops::Range;

use bytes::Bytes;
use resp::is_keyword;

use super::{
    CommandError, CommandResult, Context, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, parse_integer,
    whole_string,
};

/// Limits the product of the string lengths, to keep LCS within tens of milliseconds and 64 MiB.
const MAX_PAIRS: usize = 16 << 20;

#[derive(Default)]
struct Options {
    only_length: bool,
    indexes: bool,
    min_length: usize,
    with_lengths: bool,
}

impl Options {
    fn parse(ctx: &Context<'_>) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut args = ctx.command.args().skip(3);
        while let Some(arg) = args.next() {
            if is_keyword(arg, "LEN") {
                options.only_length = true;
            } else if is_keyword(arg, "IDX") {
                options.indexes = true;
            } else if is_keyword(arg, "WITHMATCHLEN") {
                options.with_lengths = true;
            } else if is_keyword(arg, "MINMATCHLEN") {
                let arg = args.next().ok_or(SYNTAX_ERROR)?;
                let number = parse_integer(arg).ok_or(NOT_AN_INTEGER)?;
                options.min_length = usize::try_from(number).unwrap_or(0);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        if options.only_length && options.indexes {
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
        let index = |end: usize| {
            let Range { start, end } = end - self.length..end - 1;
            Reply::Array(vec![Reply::count(start), Reply::count(end)])
        };
        let mut parts = vec![index(self.ends.0), index(self.ends.1)];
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
    let (mut row, mut column, mut is_contiguous) = (one.len(), other.len(), false);
    while row > 0 && column > 0 {
        if one.get(row - 1) == other.get(column - 1) {
            match matches.last_mut().filter(|_| is_contiguous) {
                Some(last) => last.length += 1,
                None => matches.push(Match { ends: (row, column), length: 1 }),
            }
            (row, column, is_contiguous) = (row - 1, column - 1, true);
        } else {
            is_contiguous = false;
            if at(&table, row - 1, column) > at(&table, row, column - 1) {
                row -= 1;
            } else {
                column -= 1;
            }
        }
    }
    matches
}

pub(super) fn lcs(ctx: &mut Context<'_>) -> CommandResult {
    let mut strings = Vec::with_capacity(2);
    for key in ctx.keys {
        match ctx.keyspace.get(key)? {
            Some(entry) if !entry.kind.is_string() => {
                return Err("ERR The specified keys must contain string values".into());
            }
            Some(entry) => strings.push(whole_string(ctx.keyspace, key, entry)?),
            None => strings.push(Bytes::new()),
        }
    }
    let options = Options::parse(ctx)?;
    let [one, other] = <[Bytes; 2]>::try_from(strings).map_err(|_| SYNTAX_ERROR)?;
    if one.len().saturating_mul(other.len()) > MAX_PAIRS {
        let text = format!("ERR the strings are too long: product of lengths exceeds {MAX_PAIRS}");
        return Err(CommandError::limit(text));
    }
    let matches = matches(&one, &other);
    let length: usize = matches.iter().map(|one| one.length).sum();
    if options.only_length {
        return Ok(Reply::count(length));
    }
    if options.indexes {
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
