//! Pure. Expiry: the EXPIRE and TTL command families.

use resp::is_keyword;

use super::{CommandError, CommandResult, Context, Keyspace, NOT_AN_INTEGER, Reply, parse_integer};

/// The unit and origin of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExpiryFormat {
    unit_ms: u32,
    /// Whether the number is relative to the current time rather than to the Unix epoch.
    is_relative: bool,
}

pub(super) const SECONDS: ExpiryFormat = ExpiryFormat { unit_ms: 1_000, is_relative: true };
pub(super) const MILLISECONDS: ExpiryFormat = ExpiryFormat { unit_ms: 1, is_relative: true };
pub(super) const AT_SECONDS: ExpiryFormat = ExpiryFormat { unit_ms: 1_000, is_relative: false };
pub(super) const AT_MILLISECONDS: ExpiryFormat = ExpiryFormat { unit_ms: 1, is_relative: false };

impl ExpiryFormat {
    /// Converts `number` to Unix milliseconds. Returns `None` on overflow.
    pub(super) fn expiry_ms(self, number: i64, space: &mut dyn Keyspace) -> Option<i64> {
        let from_ms = if self.is_relative { i64::try_from(space.ttl_base_ms()).ok()? } else { 0 };
        number.checked_mul(self.unit_ms.into())?.checked_add(from_ms)
    }

    /// Reverses [`Self::expiry_ms`], and rounds up as Redis does for the fields of a hash.
    pub(super) fn rounded_up(self, expiry_ms: u64, now_ms: u64) -> i64 {
        let from_ms = if self.is_relative { now_ms } else { 0 };
        let number = expiry_ms.saturating_sub(from_ms).div_ceil(self.unit_ms.into());
        i64::try_from(number).unwrap_or(i64::MAX)
    }
}

/// Parses an expiry argument, which must be positive, into Unix milliseconds.
pub(super) fn read_expiry(
    ctx: &mut Context<'_>,
    arg: &[u8],
    form: ExpiryFormat,
    command: &str,
) -> Result<u64, CommandError> {
    let number = parse_integer(arg).ok_or(NOT_AN_INTEGER)?;
    let expiry_ms = form.expiry_ms(number, ctx.keyspace).filter(|_| number > 0);
    let expiry_ms = expiry_ms.and_then(|expiry_ms| u64::try_from(expiry_ms).ok());
    Ok(expiry_ms.ok_or_else(|| invalid_expiry(command))?)
}

pub(super) fn invalid_expiry(command: &str) -> String {
    format!("ERR invalid expire time in '{command}' command")
}

pub(super) fn expire(ctx: &mut Context<'_>, form: ExpiryFormat) -> CommandResult {
    let [only_if_no_ttl, only_if_has_ttl, greater, less] = conditions(ctx)?;
    let new = form.expiry_ms(ctx.integer(2)?, ctx.keyspace).ok_or_else(|| {
        invalid_expiry(&String::from_utf8_lossy(ctx.command.name()).to_ascii_lowercase())
    })?;
    let Some(header) = ctx.header()? else { return Ok(Reply::flag(false)) };
    let old = header.expiry_ms.map(|old| i64::try_from(old).unwrap_or(i64::MAX));
    // A key without an expiry counts as expiring last, so it fails GT and passes LT.
    let conditions_hold = !(only_if_no_ttl && old.is_some() || only_if_has_ttl && old.is_none())
        && (!greater || old.is_some_and(|old| new > old))
        && (!less || old.is_none_or(|old| new < old));
    if conditions_hold {
        ctx.set_expiry(header, Some(u64::try_from(new).unwrap_or(0)))?;
    }
    Ok(Reply::flag(conditions_hold))
}

/// Parses the flags of EXPIRE, returned in the order NX, XX, GT, LT.
fn conditions(ctx: &Context<'_>) -> Result<[bool; 4], CommandError> {
    let mut given = [false; 4];
    for arg in ctx.command.args().skip(3) {
        let index = ["NX", "XX", "GT", "LT"].iter().position(|name| is_keyword(arg, name));
        let unsupported = || format!("ERR Unsupported option {}", String::from_utf8_lossy(arg));
        given[index.ok_or_else(unsupported)?] = true;
    }
    match given {
        [true, _, true, _] | [true, _, _, true] | [true, true, ..] => {
            Err("ERR NX and XX, GT or LT options at the same time are not compatible".into())
        }
        [_, _, true, true] => {
            Err("ERR GT and LT options at the same time are not compatible".into())
        }
        given => Ok(given),
    }
}

pub(super) fn ttl(ctx: &mut Context<'_>, form: ExpiryFormat) -> CommandResult {
    let from_ms = if form.is_relative { ctx.keyspace.now_ms() } else { 0 };
    let Some(header) = ctx.header()? else { return Ok(Reply::Integer(-2)) };
    let Some(expiry_ms) = header.expiry_ms else { return Ok(Reply::Integer(-1)) };
    let unit_ms = u64::from(form.unit_ms);
    let number = expiry_ms.saturating_sub(from_ms).saturating_add(unit_ms / 2) / unit_ms;
    Ok(Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX)))
}

pub(super) fn persist(ctx: &mut Context<'_>) -> CommandResult {
    let header = ctx.header()?.filter(|header| header.expiry_ms.is_some());
    if let Some(header) = header {
        ctx.set_expiry(header, None)?;
    }
    Ok(Reply::flag(header.is_some()))
}
