//! Pure. What hashes, sets and sorted sets share: members that are found by name, scanned with a
//! cursor, and picked at random.
//!
//! The key of a member starts with the CRC-32 of its name. That number is also the cursor of a
//! scan, which therefore stays valid however the collection changes.

use std::collections::HashMap;
use std::ops::ControlFlow;

use btree::{Corrupt, Direction};
use bytes::Bytes;
use resp::is_keyword;
use resp::redis::{Glob, parse_count};

use super::Collection;
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};

const HASH_BYTES: usize = 4;
/// The number of members that a scan examines without a COUNT option.
const DEFAULT_SCAN_COUNT: usize = 10;
/// Maximum number of members that one call of a scan examines, whatever its COUNT.
const MAX_SCAN_COUNT: usize = 100_000;
/// A call of a scan ends once it has examined this many bytes.
const MAX_SCAN_BYTES: usize = 16 << 20;
/// Up to this many entries, a scan returns everything at once, as Redis does for small values.
const MAX_ENTRIES_AT_ONCE: u64 = 256;

/// Returns the key of a member. A `prefix` separates members from other entries of the same tree.
pub fn member_key(prefix: &[u8], name: &[u8]) -> Vec<u8> {
    [prefix, &crc32fast::hash(name).to_be_bytes(), name].concat()
}

/// Returns the name in a key that [`member_key`] has built.
pub fn member_of(prefix: &[u8], key: &Bytes) -> Result<Bytes, Corrupt> {
    key.get(prefix.len() + HASH_BYTES..).map(|name| key.slice_ref(name)).ok_or(Corrupt)
}

impl Collection {
    /// Runs HSCAN, SSCAN or ZSCAN on the members with `prefix`. `format` turns the names and values
    /// of those that match into the reply's elements.
    pub fn scan(
        &self,
        ctx: &mut Context<'_>,
        prefix: &[u8],
        format: impl FnOnce(Vec<(Bytes, Bytes)>) -> Result<Vec<Bytes>, CommandError>,
    ) -> CommandResult {
        let cursor = std::str::from_utf8(ctx.arg(2)).ok().and_then(|text| text.parse().ok());
        let cursor: u64 = cursor.ok_or("ERR invalid cursor")?;
        let (mut items, mut next) = (Vec::new(), 0);
        if let Some(cursor) = u32::try_from(cursor).ok().filter(|_| self.exists()) {
            let (pattern, count) = scan_options(ctx)?;
            let count = if self.len() <= MAX_ENTRIES_AT_ONCE { MAX_SCAN_COUNT } else { count };
            let start = self.find(ctx, &[prefix, &cursor.to_be_bytes()].concat())?.rank;
            let (mut n_examined, mut n_bytes, mut last_hash) = (0, 0, None);
            self.visit(ctx, start..u64::MAX, Direction::Forward, |key, value| {
                let Some(rest) = key.strip_prefix(prefix) else {
                    return Ok(ControlFlow::Break(()));
                };
                let hash = u32::from_be_bytes(*rest.first_chunk().ok_or(Corrupt)?);
                // A cursor cannot point between two members that have the same hash.
                if (n_examined >= count || n_bytes >= MAX_SCAN_BYTES) && last_hash != Some(hash) {
                    next = hash;
                    return Ok(ControlFlow::Break(()));
                }
                (n_examined, last_hash) = (n_examined + 1, Some(hash));
                n_bytes += key.len() + value.len();
                let name = member_of(prefix, &key)?;
                let matches = pattern.as_ref().map_or(Ok(true), |glob| glob.matches(&name));
                if matches.map_err(CommandError::limit)? {
                    items.push((name, value));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        let items = format(items)?.into_iter().map(Reply::Bulk).collect();
        Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(items)]))
    }
}

/// Parses the MATCH and COUNT options that follow the cursor.
pub fn scan_options(ctx: &Context<'_>) -> Result<(Option<Glob>, usize), CommandError> {
    let (mut pattern, mut count) = (None, DEFAULT_SCAN_COUNT);
    let mut args = ctx.command.args().skip(3);
    while let Some(arg) = args.next() {
        let value = args.next().ok_or(SYNTAX_ERROR)?;
        if is_keyword(arg, "MATCH") {
            pattern = Some(Glob::new(value));
        } else if is_keyword(arg, "COUNT") {
            count = parse_count(value)?.min(MAX_SCAN_COUNT);
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    Ok((pattern, count))
}

/// Picks ranks below `len` for a command such as SRANDMEMBER. A positive `count` yields distinct
/// ranks, and at most `len` of them. A negative one yields exactly `-count`, which may repeat.
pub fn random_ranks(ctx: &mut Context<'_>, len: u64, count: i64) -> Result<Vec<u64>, CommandError> {
    let n_picks = match u64::try_from(count) {
        Err(_) if len > 0 => count.unsigned_abs(),
        distinct => distinct.unwrap_or(0).min(len),
    };
    let mut ranks = Vec::with_capacity(ctx.work.reserve(n_picks)?);
    // A Fisher-Yates shuffle that stores only the ranks that it has displaced.
    let mut displaced = HashMap::new();
    for n_picked in 0..n_picks {
        if count < 0 {
            ranks.push(ctx.keyspace.random() % len);
            continue;
        }
        let chosen = n_picked + ctx.keyspace.random() % (len - n_picked);
        let first = displaced.get(&n_picked).copied().unwrap_or(n_picked);
        ranks.push(displaced.insert(chosen, first).unwrap_or(chosen));
    }
    Ok(ranks)
}
