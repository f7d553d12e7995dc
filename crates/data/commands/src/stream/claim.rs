//! Pure. XCLAIM and XAUTOCLAIM, which reassign pending entries to another consumer.

use bytes::Bytes;

use super::batch::Batch;
use super::group::{Contact, Group, check_name};
use super::id::StreamId;
use super::layout::{Delivery, Progress};
use super::{Stream, entry_reply, quoted};
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR, parse_integer};

/// The number of entries that XAUTOCLAIM claims without a COUNT option.
const DEFAULT_COUNT: u64 = 100;
/// The highest COUNT that Redis accepts.
const MAX_COUNT: u64 = i64::MAX as u64 / 16;
/// XAUTOCLAIM examines at most this many pending entries for each one that it may claim.
const ATTEMPTS_PER_ENTRY: u64 = 10;

/// The terms on which a consumer claims entries, and what it has got so far.
struct Claim {
    consumer: Bytes,
    min_idle_ms: u64,
    /// The new time of the last delivery.
    time_ms: u64,
    /// The new number of deliveries, instead of counting this one.
    n_deliveries: Option<u64>,
    /// Whether to claim an entry that is not pending.
    is_forced: bool,
    wants_only_ids: bool,
    claimed: Vec<Reply>,
    /// The IDs that were pending although their entries had been deleted.
    deleted: Vec<Reply>,
}

impl Claim {
    fn parse(ctx: &Context<'_>, command: &str) -> Result<Self, CommandError> {
        let min_idle_ms = parse_integer(ctx.arg(4))
            .ok_or_else(|| format!("ERR Invalid min-idle-time argument for {command}"))?;
        check_name(ctx.arg(3))?;
        Ok(Self {
            consumer: ctx.command.arg_bytes(3).unwrap_or_default(),
            min_idle_ms: u64::try_from(min_idle_ms).unwrap_or(0),
            time_ms: ctx.keyspace.now_ms(),
            n_deliveries: None,
            is_forced: false,
            wants_only_ids: false,
            claimed: Vec::new(),
            deleted: Vec::new(),
        })
    }

    /// Parses the options of XCLAIM from position `at`, and returns the value of LASTID.
    fn parse_options(
        &mut self,
        ctx: &Context<'_>,
        mut at: usize,
    ) -> Result<StreamId, CommandError> {
        let (now_ms, mut last_id) = (ctx.keyspace.now_ms(), StreamId::MIN);
        while at < ctx.command.len() {
            let is = |option| ctx.command.arg_is(at, option);
            let has_value = at + 1 < ctx.command.len();
            // A negative value has the same effect as leaving the option out.
            let number = |option| match parse_integer(ctx.arg(at + 1)) {
                Some(number) => Ok(u64::try_from(number).ok()),
                None => Err(format!("ERR Invalid {option} option argument for XCLAIM")),
            };
            if is("FORCE") {
                self.is_forced = true;
            } else if is("JUSTID") {
                self.wants_only_ids = true;
            } else if is("IDLE") && has_value {
                let time_ms = number("IDLE")?.and_then(|idle_ms| now_ms.checked_sub(idle_ms));
                self.time_ms = time_ms.unwrap_or(now_ms);
            } else if is("TIME") && has_value {
                self.time_ms = number("TIME")?.unwrap_or(now_ms).min(now_ms);
            } else if is("RETRYCOUNT") && has_value {
                self.n_deliveries = number("RETRYCOUNT")?;
            } else if is("LASTID") && has_value {
                last_id = StreamId::parse(ctx.arg(at + 1))?;
            } else {
                let option = quoted(ctx.arg(at));
                return Err(format!("ERR Unrecognized XCLAIM option {option}").into());
            }
            at += if is("FORCE") || is("JUSTID") { 1 } else { 2 };
        }
        Ok(last_id)
    }

    /// Claims one entry, if the terms allow it. `previous` is its state if it is pending.
    fn attempt(
        &mut self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        group: &Group,
        id: StreamId,
        fields: Option<Bytes>,
        previous: Option<&Delivery>,
    ) -> Result<(), CommandError> {
        let Some(fields) = fields else {
            if group.acknowledge(ctx, stream, id)? {
                self.deleted.push(id.reply());
            }
            return Ok(());
        };
        let now_ms = ctx.keyspace.now_ms();
        if !previous.map_or(self.is_forced, |last| last.idle_ms(now_ms) >= self.min_idle_ms) {
            return Ok(());
        }
        let n_before = previous.map_or(1, |last| last.count);
        let count =
            self.n_deliveries.unwrap_or(n_before.saturating_add((!self.wants_only_ids).into()));
        let delivery = Delivery { time_ms: self.time_ms, count, consumer: self.consumer.clone() };
        group.deliver(ctx, stream, id, &delivery)?;
        let reply = if self.wants_only_ids { id.reply() } else { entry_reply(ctx, id, &fields)? };
        self.claimed.push(reply);
        Ok(())
    }

    /// Records that the consumer was seen, and saves the stream.
    fn finish(
        &self,
        ctx: &mut Context<'_>,
        mut stream: Stream,
        group: &Group,
    ) -> Result<(), CommandError> {
        let contact = if self.claimed.is_empty() { Contact::Poll } else { Contact::Delivery };
        group.touch(ctx, &mut stream, &self.consumer, contact)?;
        stream.save(ctx)
    }
}

pub(super) fn claim(ctx: &mut Context<'_>) -> CommandResult {
    let (mut stream, group) = Group::open(ctx)?;
    let mut claim = Claim::parse(ctx, "XCLAIM")?;
    let words = ctx.command.args().skip(5);
    let ids: Vec<_> = words.map_while(|word| StreamId::parse(word).ok()).collect();
    let last_id = claim.parse_options(ctx, 5 + ids.len())?;
    if last_id > group.progress.last_id {
        group.set_progress(ctx, &mut stream, Progress { last_id, ..group.progress })?;
    }
    for id in ids {
        let previous = group.delivery(ctx, &stream, id)?;
        let fields = stream.entry(ctx, id)?;
        claim.attempt(ctx, &mut stream, &group, id, fields, previous.as_ref())?;
    }
    claim.finish(ctx, stream, &group)?;
    Ok(Reply::Array(claim.claimed))
}

pub(super) fn auto_claim(ctx: &mut Context<'_>) -> CommandResult {
    let mut claim = Claim::parse(ctx, "XAUTOCLAIM")?;
    let first = StreamId::parse_start(ctx.arg(5))?;
    let (mut count, mut at) = (DEFAULT_COUNT, 6);
    while at < ctx.command.len() {
        if ctx.command.arg_is(at, "COUNT") && at + 1 < ctx.command.len() {
            let number = parse_integer(ctx.arg(at + 1)).and_then(|n| u64::try_from(n).ok());
            let number = number.filter(|count| (1..=MAX_COUNT).contains(count));
            (count, at) = (number.ok_or("ERR COUNT must be > 0")?, at + 2);
        } else if ctx.command.arg_is(at, "JUSTID") {
            (claim.wants_only_ids, at) = (true, at + 1);
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let (mut stream, group) = Group::open(ctx)?;
    let mut batch = Batch::for_consumer(ctx, ctx.arg(2), &claim.consumer);
    // The first entry that is not examined becomes the cursor.
    let n_attempts = (count * ATTEMPTS_PER_ENTRY).min(batch.max_entries());
    let pending = group.deliveries(ctx, &stream, None, &(first..=StreamId::MAX), n_attempts + 1)?;
    let mut cursor = StreamId::MIN;
    for (n_examined, (id, previous)) in (0..).zip(pending) {
        let n_found = (claim.claimed.len() + claim.deleted.len()) as u64;
        let is_done = n_examined == n_attempts || n_found == count || batch.is_full();
        let fields = if is_done { None } else { stream.entry(ctx, id)? };
        if is_done || !batch.admit(fields.as_ref())? {
            cursor = id;
            break;
        }
        claim.attempt(ctx, &mut stream, &group, id, fields, Some(&previous))?;
    }
    claim.finish(ctx, stream, &group)?;
    Ok(Reply::Array(vec![cursor.reply(), Reply::Array(claim.claimed), Reply::Array(claim.deleted)]))
}
