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
    /// Runs SSCAN or ZSCAN on the members with `prefix`. `format` turns the names and values of
    /// those that match into the reply's elements. NOSCORES drops every second one.
    pub fn scan(
        &self,
        ctx: &mut Context<'_>,
        prefix: &[u8],
        format: impl FnOnce(Vec<(Bytes, Bytes)>) -> Result<Vec<Bytes>, CommandError>,
    ) -> CommandResult {
        let cursor = scan_cursor(ctx)?;
        if !self.exists() {
            return Ok(scan_reply(0, Vec::new()));
        }
        let options = ScanOptions::parse(ctx)?;
        let (next, members) = self.scan_from(ctx, prefix, self.len(), cursor, &options)?;
        let mut words = format(members)?;
        if !options.has_values {
            words = words.into_iter().step_by(2).collect();
        }
        Ok(scan_reply(next, words))
    }

    /// Examines some of the members that have `prefix` and a rank below `end`. Returns the next
    /// cursor, and the names and values of those that match.
    pub(crate) fn scan_from(
        &self,
        ctx: &mut Context<'_>,
        prefix: &[u8],
        end: u64,
        cursor: u64,
        options: &ScanOptions,
    ) -> Result<(u32, Vec<(Bytes, Bytes)>), CommandError> {
        let Ok(cursor) = u32::try_from(cursor) else { return Ok((0, Vec::new())) };
        let (mut items, mut next) = (Vec::new(), 0);
        let count = if end <= MAX_ENTRIES_AT_ONCE { MAX_SCAN_COUNT } else { options.count };
        let start = self.find(ctx, &[prefix, &cursor.to_be_bytes()].concat())?.rank;
        let (mut n_examined, mut n_bytes, mut last_hash) = (0, 0, None);
        self.visit(ctx, start..end, Direction::Forward, |key, value| {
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
            if options.matches(&name)? {
                items.push((name, value));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((next, items))
    }
}

/// Parses the cursor of HSCAN, SSCAN or ZSCAN.
pub(crate) fn scan_cursor(ctx: &Context<'_>) -> Result<u64, CommandError> {
    let digits = Some(ctx.arg(2)).filter(|word| word.iter().all(u8::is_ascii_digit));
    Ok(digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok()).ok_or("ERR invalid cursor")?)
}

/// The reply of HSCAN, SSCAN or ZSCAN.
pub(crate) fn scan_reply(next: u32, words: Vec<Bytes>) -> Reply {
    let words = words.into_iter().map(Reply::Bulk).collect();
    Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(words)])
}

/// The options that follow the cursor of a scan.
pub(crate) struct ScanOptions {
    pattern: Option<Glob>,
    count: usize,
    /// False with NOVALUES or NOSCORES.
    pub(crate) has_values: bool,
}

impl ScanOptions {
    pub(crate) fn parse(ctx: &Context<'_>) -> Result<Self, CommandError> {
        let mut options = Self { pattern: None, count: DEFAULT_SCAN_COUNT, has_values: true };
        let mut args = ctx.command.args().skip(3);
        while let Some(arg) = args.next() {
            if is_keyword(arg, "MATCH") {
                options.pattern = Some(Glob::new(args.next().ok_or(SYNTAX_ERROR)?));
            } else if is_keyword(arg, "COUNT") {
                options.count = parse_count(args.next().ok_or(SYNTAX_ERROR)?)?.min(MAX_SCAN_COUNT);
            } else if is_keyword(arg, "NOSCORES") {
                if !ctx.command.name_is("ZSCAN") {
                    return Err("ERR NOSCORES option can only be used in ZSCAN".into());
                }
                options.has_values = false;
            } else if !is_keyword(arg, "NOVALUES") {
                return Err(SYNTAX_ERROR.into());
            } else if ctx.command.arg_is(0, "HSCAN") {
                options.has_values = false;
            } else {
                return Err("ERR NOVALUES option can only be used in HSCAN".into());
            }
        }
        Ok(options)
    }

    pub(crate) fn matches(&self, name: &[u8]) -> Result<bool, CommandError> {
        let matches = self.pattern.as_ref().map_or(Ok(true), |glob| glob.matches(name));
        matches.map_err(CommandError::limit)
    }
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
