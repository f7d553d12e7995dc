//! Pure. The commands on the TTLs of hash fields, and the removal of expired fields.

use std::collections::HashMap;

use bytes::Bytes;
use resp::Command;
use store::{FieldExpiry, RecordKey};

use super::options::{Condition, Lifetime, Options, Syntax, field_names, parse_expiry};
use super::{Hash, Update, tree};
use crate::collection::{Collection, Work};
use crate::expiry::ExpiryFormat;
use crate::{CommandError, CommandResult, Context, Entry, Keyspace, Reply};

// The replies for single fields.
const NO_FIELD: Reply = Reply::Integer(-2);
const NO_TTL: Reply = Reply::Integer(-1);
const UNCHANGED: Reply = Reply::Integer(0);
const CHANGED: Reply = Reply::Integer(1);
const DELETED: Reply = Reply::Integer(2);

/// A field that exists and has not expired.
struct Live {
    value: Bytes,
    expiry_ms: Option<u64>,
}

/// Replies with an array that has `missing` for each missing field. For the others, `decide`
/// returns the reply and what to do. A repeated name sees what was done before.
fn for_each_field<'a>(
    ctx: &mut Context<'_>,
    hash: Hash,
    names: &[&'a [u8]],
    missing: &Reply,
    decide: impl Fn(Live) -> (Reply, Option<Update<'a>>),
) -> CommandResult {
    let mut replies = Vec::new();
    let mut n_bytes = 0;
    let mut updates = Vec::new();
    let mut latest = HashMap::<&[u8], Update<'_>>::new();
    for &name in names {
        ctx.count_lookup()?;
        let field = match (hash.get(ctx, name)?, latest.get(name)) {
            (None, _) | (_, Some(Update::Delete)) => None,
            (Some(value), Some(&Update::Expire(expiry_ms))) => Some(Live { value, expiry_ms }),
            (Some(value), _) => Some(Live { value, expiry_ms: hash.expiry(ctx, name)? }),
        };
        let (reply, update) = field.map_or_else(|| (missing.clone(), None), &decide);
        n_bytes += if let Reply::Bulk(value) = &reply { value.len() } else { 0 };
        ctx.check_reply(n_bytes, "fields")?;
        replies.push(reply);
        if let Some(update) = update {
            latest.insert(name, update);
            updates.push((name, update));
        }
    }
    if !updates.is_empty() {
        hash.update(ctx, &updates)?;
    }
    Ok(Reply::Array(replies))
}

/// Runs HEXPIRE, HPEXPIRE, HEXPIREAT or HPEXPIREAT.
pub(crate) fn expire(ctx: &mut Context<'_>, form: ExpiryFormat) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let new = parse_expiry(ctx, ctx.arg(2), form)?;
    let Options { condition, words, .. } = Options::parse(ctx, Syntax::Expire)?;
    let is_past = ctx.is_past(Some(new));
    for_each_field(ctx, hash, &words, &NO_FIELD, |Live { expiry_ms: old, .. }| {
        // A field without a TTL counts as expiring last, so it fails GT and passes LT.
        let is_allowed = condition.is_none_or(|condition| match condition {
            Condition::Absent => old.is_none(),
            Condition::Present => old.is_some(),
            Condition::Greater => old.is_some_and(|old| new > old),
            Condition::Less => old.is_none_or(|old| new < old),
        });
        match (is_allowed, is_past) {
            (false, _) => (UNCHANGED, None),
            (true, true) => (DELETED, Some(Update::Delete)),
            (true, false) => (CHANGED, Some(Update::Expire(Some(new)))),
        }
    })
}

/// Runs HTTL, HPTTL, HEXPIRETIME or HPEXPIRETIME.
pub(crate) fn ttl(ctx: &mut Context<'_>, form: ExpiryFormat) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let now_ms = ctx.keyspace.now_ms();
    for_each_field(ctx, hash, &field_names(ctx)?, &NO_FIELD, |Live { expiry_ms, .. }| {
        (expiry_ms.map_or(NO_TTL, |ms| Reply::Integer(form.rounded_up(ms, now_ms))), None)
    })
}

pub(crate) fn persist(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    for_each_field(ctx, hash, &field_names(ctx)?, &NO_FIELD, |field| match field.expiry_ms {
        Some(_) => (CHANGED, Some(Update::Expire(None))),
        None => (NO_TTL, None),
    })
}

pub(crate) fn get_del(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    for_each_field(ctx, hash, &field_names(ctx)?, &Reply::Null, |Live { value, .. }| {
        (Reply::Bulk(value), Some(Update::Delete))
    })
}

pub(crate) fn get_ex(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let Options { lifetime, words, .. } = Options::parse(ctx, Syntax::Get)?;
    let now_ms = ctx.keyspace.now_ms();
    for_each_field(ctx, hash, &words, &Reply::Null, |Live { value, expiry_ms }| {
        let update = match lifetime {
            Some(Lifetime::Until(new)) if new <= now_ms => Some(Update::Delete),
            Some(Lifetime::Until(new)) => Some(Update::Expire(Some(new))),
            Some(Lifetime::Forever) => expiry_ms.map(|_| Update::Expire(None)),
            Some(Lifetime::Unchanged) | None => None,
        };
        (Reply::Bulk(value), update)
    })
}

pub(crate) fn set_ex(ctx: &mut Context<'_>) -> CommandResult {
    let Options { condition, key_condition, lifetime, words } = Options::parse(ctx, Syntax::Set)?;
    let hash = Hash::read(ctx)?;
    if let Some(condition) = key_condition
        && ctx.exists(ctx.key)? != (condition == Condition::Present)
    {
        return Ok(UNCHANGED);
    }
    let mut updates = Vec::new();
    for &[name, value] in words.as_chunks::<2>().0 {
        if let Some(condition) = condition {
            ctx.count_lookup()?;
            if hash.get(ctx, name)?.is_some() != (condition == Condition::Present) {
                return Ok(UNCHANGED);
            }
        }
        let update = match lifetime {
            Some(Lifetime::Until(new)) if ctx.is_past(Some(new)) => Update::Delete,
            Some(Lifetime::Until(new)) => Update::Set(value, Some(new)),
            Some(Lifetime::Unchanged) => Update::Set(value, hash.expiry(ctx, name)?),
            Some(Lifetime::Forever) | None => Update::Set(value, None),
        };
        updates.push((name, update));
    }
    hash.update(ctx, &updates).map(|_| CHANGED)
}

/// What [`expire_fields`] has removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiredFields {
    /// No field.
    None,
    /// This many fields. The hash still exists, and may have further expired ones.
    Some(usize),
    /// The key, because all its fields had expired.
    All,
}

/// Removes up to `max_fields` expired fields from the `entry` of `key`. If all fields have expired,
/// it removes the key, however many they are. Fails, before writing, if a page cannot be read.
pub fn expire_fields(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: &Entry,
    max_fields: usize,
) -> Result<ExpiredFields, CommandError> {
    let now_ms = keyspace.now_ms();
    let Some(expiry) = FieldExpiry::of(key, entry.kind, &entry.value) else {
        return Ok(ExpiredFields::None);
    };
    if expiry.last_ms <= now_ms {
        keyspace.remove(key);
        return Ok(ExpiredFields::All);
    }
    if expiry.first_ms > now_ms || max_fields == 0 {
        return Ok(ExpiredFields::None);
    }
    let ctx = &mut Context {
        command: &Command::new(&["HDEL"]),
        key,
        keys: std::slice::from_ref(key),
        resolve_key: None,
        keyspace,
        max_value_bytes: usize::MAX,
        max_reply_bytes: usize::MAX,
        allows_prefix: false,
        pages_strings: false,
        work: Work::default(),
    };
    let mut hash = Collection::of(key, entry)?;
    let n_removed = tree::remove_expired(ctx, &mut hash, max_fields)?;
    tree::save(ctx, hash).map(|()| ExpiredFields::Some(n_removed))
}
