//! Pure. Compare-and-set by version: WATCH, RINGKV.GET, RINGKV.PUT, RINGKV.REMOVE.

use handoff::Version;
use resp::is_keyword;

use super::expiry::{MILLISECONDS, read_expiry};
use super::{CommandError, CommandResult, Context, NOT_AN_INTEGER, Reply, SYNTAX_ERROR};

/// The precondition of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Any,
    Absent,
    Version(Version),
}

impl Condition {
    /// Parses the argument of IFMATCH.
    fn parse(arg: Option<&[u8]>) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(arg.ok_or(SYNTAX_ERROR)?).unwrap_or_default();
        text.parse().map(Self::Version).map_err(|_| NOT_AN_INTEGER)
    }

    /// Reads the key's version. Only an unconditional write can do without a damaged one.
    fn read_version(self, ctx: &mut Context<'_>) -> Result<Option<Version>, CommandError> {
        match self {
            Self::Any => ctx.replaced_version(ctx.key),
            Self::Absent | Self::Version(_) => Ok(ctx.header()?.map(|header| header.version)),
        }
    }

    fn holds(self, current: Option<Version>) -> bool {
        match self {
            Self::Any => true,
            Self::Absent => current.is_none(),
            Self::Version(version) => current == Some(version),
        }
    }
}

fn version_reply(version: Version) -> Reply {
    Reply::Integer(i64::try_from(version).unwrap_or(i64::MAX))
}

/// The key's version, or null if the key is missing.
fn version_or_null(current: Option<Version>) -> Reply {
    current.map_or(Reply::Null, version_reply)
}

/// The reply to a write whose condition failed: 0 and the current version.
fn conflict(current: Option<Version>) -> CommandResult {
    Ok(Reply::Array(vec![Reply::Integer(0), version_or_null(current)]))
}

/// Runs WATCH: replies with each key's [`crate::Keyspace::watch`] number. EXEC later checks that
/// these are unchanged.
pub(super) fn versions(ctx: &mut Context<'_>) -> CommandResult {
    let versions = ctx.keys.iter().map(|key| ctx.keyspace.watch(key).map(Reply::Integer));
    Ok(Reply::Array(versions.collect::<Result<_, _>>()?))
}

pub(super) fn get(ctx: &mut Context<'_>) -> CommandResult {
    let now_ms = ctx.keyspace.now_ms();
    let Some(entry) = ctx.get_string()? else { return Ok(Reply::Null) };
    let ttl_ms = entry.expiry_ms.map_or(-1, |expiry_ms| {
        i64::try_from(expiry_ms.saturating_sub(now_ms)).unwrap_or(i64::MAX)
    });
    let version = version_reply(entry.version);
    Ok(Reply::Array(vec![Reply::Bulk(entry.value), version, Reply::Integer(ttl_ms)]))
}

pub(super) fn put(ctx: &mut Context<'_>) -> CommandResult {
    let (mut condition, mut expiry_ms, mut returns_old) = (Condition::Any, None, false);
    let mut args = ctx.command.args().skip(3);
    while let Some(arg) = args.next() {
        if is_keyword(arg, "IFNONE") && condition == Condition::Any {
            condition = Condition::Absent;
        } else if is_keyword(arg, "IFMATCH") && condition == Condition::Any {
            condition = Condition::parse(args.next())?;
        } else if is_keyword(arg, "PX") && expiry_ms.is_none() {
            let arg = args.next().ok_or(SYNTAX_ERROR)?;
            expiry_ms = Some(read_expiry(ctx, arg, MILLISECONDS, "ringkv.put")?);
        } else if is_keyword(arg, "OLD") && !returns_old {
            returns_old = true;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let value = ctx.value(2)?;
    let mut old = None;
    if condition != Condition::Any || returns_old {
        old = condition.read_version(ctx)?;
        if !condition.holds(old) {
            return conflict(old);
        }
    }
    let version = ctx.put(value, expiry_ms);
    let mut reply = vec![Reply::Integer(1), version_reply(version)];
    reply.extend(returns_old.then(|| version_or_null(old)));
    Ok(Reply::Array(reply))
}

pub(super) fn remove(ctx: &mut Context<'_>) -> CommandResult {
    let condition = match ctx.command.len() {
        2 => Condition::Any,
        4 if ctx.command.arg_is(2, "IFMATCH") => Condition::parse(ctx.command.arg(3))?,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let current = condition.read_version(ctx)?;
    if current.is_none() || !condition.holds(current) {
        return conflict(current);
    }
    ctx.keyspace.remove(ctx.key);
    Ok(Reply::Array(vec![Reply::Integer(1), version_or_null(current)]))
}
