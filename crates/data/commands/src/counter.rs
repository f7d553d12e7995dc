//! Pure. INCR and its variants.

use super::number::Decimal;
use super::{CommandResult, Context, NOT_AN_INTEGER, Reply, parse_integer};

const NOT_A_FLOAT: &str = "ERR value is not a valid float";

pub(super) fn incr_by(ctx: &mut Context<'_>) -> CommandResult {
    let amount = ctx.integer(2)?;
    add(ctx, amount)
}

pub(super) fn decr_by(ctx: &mut Context<'_>) -> CommandResult {
    let amount = ctx.integer(2)?.checked_neg().ok_or("ERR decrement would overflow")?;
    add(ctx, amount)
}

pub(super) fn add(ctx: &mut Context<'_>, amount: i64) -> CommandResult {
    let (value, expiry_ms) = ctx.get_string_or("0")?;
    let value = parse_integer(&value).ok_or(NOT_AN_INTEGER)?;
    let sum = value.checked_add(amount).ok_or("ERR increment or decrement would overflow")?;
    ctx.put(sum.to_string(), expiry_ms);
    Ok(Reply::Integer(sum))
}

pub(super) fn incr_by_float(ctx: &mut Context<'_>) -> CommandResult {
    let (value, expiry_ms) = ctx.get_string_or("0")?;
    let value = Decimal::parse(&value).ok_or(NOT_A_FLOAT)?;
    let amount = Decimal::parse(ctx.arg(2)).ok_or(NOT_A_FLOAT)?;
    let sum = value.add(amount).ok_or("ERR increment would produce NaN or Infinity")?.to_string();
    ctx.put(sum.clone(), expiry_ms);
    Ok(Reply::text(sum))
}
