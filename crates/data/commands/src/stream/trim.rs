//! Pure. The options of XADD and XTRIM, and the removal of a stream's oldest entries.

use super::Stream;
use super::id::StreamId;
use super::layout::Prefix;
use super::references::{Groups, Policy};
use crate::{CommandError, Context, SYNTAX_ERROR};

/// Approximate trimming removes a multiple of this many entries, so that most XADDs remove none.
/// It is the number of entries in a full node of a Redis stream.
pub(super) const BLOCK_ENTRIES: u64 = 100;
/// Maximum number of entries that approximate trimming removes without a LIMIT option.
const DEFAULT_LIMIT: u64 = 100 * BLOCK_ENTRIES;

#[derive(Clone, Copy, Debug)]
enum Threshold {
    MaxLength(u64),
    MinId(StreamId),
}

/// The options that precede the ID of XADD, or that follow the key of XTRIM.
#[derive(Debug, Default)]
pub(super) struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<u64>,
    policy: Option<Policy>,
    /// Whether NOMKSTREAM was given.
    pub(super) must_exist: bool,
    /// The position of the first argument that is not an option.
    pub(super) end: usize,
}

impl Options {
    /// Parses options up to the first unknown word. [`Self::check`] validates their combination.
    pub(super) fn parse(ctx: &Context<'_>) -> Result<Self, CommandError> {
        let mut options = Self { end: 2, ..Self::default() };
        loop {
            let (at, n_left) = (options.end, ctx.command.len().saturating_sub(options.end + 1));
            let is = |option| n_left > 0 && ctx.command.arg_is(at, option);
            if is("MAXLEN") || is("MINID") {
                if options.threshold.is_some() {
                    return Err("ERR syntax error, MAXLEN and MINID options at the same time are \
                                not compatible"
                        .into());
                }
                let has_operator = n_left > 1 && matches!(ctx.arg(at + 1), b"~" | b"=");
                options.is_approximate = has_operator && ctx.arg(at + 1) == b"~";
                let value_at = at + 1 + usize::from(has_operator);
                options.threshold = Some(if is("MINID") {
                    Threshold::MinId(StreamId::parse(ctx.arg(value_at))?)
                } else {
                    Threshold::MaxLength(non_negative(ctx, value_at, "MAXLEN")?)
                });
                options.end = value_at + 1;
            } else if is("LIMIT") {
                options.limit = Some(non_negative(ctx, at + 1, "LIMIT")?);
                options.end += 2;
            } else if ctx.command.arg_is(at, "NOMKSTREAM") && ctx.command.name_is("XADD") {
                options.must_exist = true;
                options.end += 1;
            } else if let (None, Some(policy)) = (options.policy, Policy::parse(ctx.arg(at))) {
                options.policy = Some(policy);
                options.end += 1;
            } else {
                return Ok(options);
            }
        }
    }

    /// Fails if the options do not fit together, or do not fit the command.
    pub(super) fn check(&self, ctx: &Context<'_>) -> Result<(), CommandError> {
        let is_xtrim = ctx.command.name_is("XTRIM");
        let problem = if is_xtrim && self.end < ctx.command.len() {
            SYNTAX_ERROR
        } else if self.threshold.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
        } else if self.threshold.is_none() && is_xtrim {
            "ERR syntax error, XTRIM must be called with a trimming strategy"
        } else if self.limit.is_some() && !self.is_approximate {
            "ERR syntax error, LIMIT cannot be used without the special ~ option"
        } else {
            return Ok(());
        };
        Err(problem.into())
    }

    /// Removes the entries that the options select, and returns their number.
    pub(super) fn trim(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
    ) -> Result<u64, CommandError> {
        let Some(threshold) = self.threshold else { return Ok(0) };
        let len = stream.len(ctx)?;
        let n_excess = match threshold {
            Threshold::MaxLength(max) => len.saturating_sub(max),
            Threshold::MinId(id) => stream.rank(ctx, &Prefix::entries().id(id))?,
        };
        let limit = self.limit.unwrap_or(DEFAULT_LIMIT);
        let n_allowed = if limit == 0 { n_excess } else { n_excess.min(limit) };
        if let Some(policy @ (Policy::Delete | Policy::Respect)) = self.policy
            && n_excess > 0
        {
            // As in Redis, `~` only limits the number here, and does not round it.
            let count = if self.is_approximate { n_allowed } else { n_excess };
            let groups = Groups::affected_by(ctx, stream, policy)?;
            if policy == Policy::Respect {
                let is_by_length = matches!(threshold, Threshold::MaxLength(_));
                let n_candidates = if is_by_length { len } else { n_excess };
                return groups.remove_unneeded(ctx, stream, n_candidates, count);
            }
            groups.acknowledge_oldest(ctx, stream, count)?;
            stream.tree.remove_range(ctx, 0..count)?;
            return Ok(count);
        }
        let n_removed = if !self.is_approximate {
            n_excess
        } else if n_allowed == len {
            // The last block need not be full.
            len
        } else {
            n_allowed - n_allowed % BLOCK_ENTRIES
        };
        stream.tree.remove_range(ctx, 0..n_removed)?;
        Ok(n_removed)
    }
}

fn non_negative(ctx: &Context<'_>, index: usize, option: &str) -> Result<u64, CommandError> {
    let number = u64::try_from(ctx.integer(index)?);
    Ok(number.map_err(|_| format!("ERR The {option} argument must be >= 0."))?)
}
