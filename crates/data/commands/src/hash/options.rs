//! Pure. Parses the arguments of the commands that have a FIELDS clause. As in Redis 8.8, options
//! may come before or after it.

use rdb::MAX_FIELD_EXPIRY_MS;
use resp::is_keyword;

use crate::expiry::{
    AT_MILLISECONDS, AT_SECONDS, ExpiryFormat, MILLISECONDS, SECONDS, invalid_expiry,
};
use crate::{CommandError, Context, NOT_AN_INTEGER, SYNTAX_ERROR, parse_integer};

/// The commands that have options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    /// HEXPIRE and its variants.
    Expire,
    /// HGETEX.
    Get,
    /// HSETEX.
    Set,
}

/// What HEXPIRE requires of a field's TTL, or HSETEX of the fields themselves or of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Absent,
    Present,
    Greater,
    Less,
}

/// The TTL that HGETEX or HSETEX gives its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// Until this time, in Unix milliseconds.
    Until(u64),
    Forever,
    Unchanged,
}

pub(super) struct Options<'a> {
    pub(super) condition: Option<Condition>,
    /// NX or XX of HSETEX.
    pub(super) key_condition: Option<Condition>,
    pub(super) lifetime: Option<Lifetime>,
    /// The names of the fields. For HSETEX, each is followed by its value.
    pub(super) words: Vec<&'a [u8]>,
}

/// A keyword other than FIELDS.
#[derive(Clone, Copy)]
enum Keyword {
    Condition(Condition),
    KeyCondition(Condition),
    Lifetime(Lifetime),
    Expiry(ExpiryFormat),
}

impl Keyword {
    fn parse(arg: &[u8], syntax: Syntax) -> Result<Self, CommandError> {
        Ok(match (syntax, arg.to_ascii_uppercase().as_slice()) {
            (Syntax::Expire, b"NX") | (Syntax::Set, b"FNX") => Self::Condition(Condition::Absent),
            (Syntax::Expire, b"XX") | (Syntax::Set, b"FXX") => Self::Condition(Condition::Present),
            (Syntax::Set, b"NX") => Self::KeyCondition(Condition::Absent),
            (Syntax::Set, b"XX") => Self::KeyCondition(Condition::Present),
            (Syntax::Expire, b"GT") => Self::Condition(Condition::Greater),
            (Syntax::Expire, b"LT") => Self::Condition(Condition::Less),
            (Syntax::Get, b"PERSIST") => Self::Lifetime(Lifetime::Forever),
            (Syntax::Set, b"KEEPTTL") => Self::Lifetime(Lifetime::Unchanged),
            (Syntax::Get | Syntax::Set, b"EX") => Self::Expiry(SECONDS),
            (Syntax::Get | Syntax::Set, b"PX") => Self::Expiry(MILLISECONDS),
            (Syntax::Get | Syntax::Set, b"EXAT") => Self::Expiry(AT_SECONDS),
            (Syntax::Get | Syntax::Set, b"PXAT") => Self::Expiry(AT_MILLISECONDS),
            _ => {
                let arg = String::from_utf8_lossy(arg);
                return Err(format!("ERR unknown argument: {arg}").into());
            }
        })
    }
}

impl<'a> Options<'a> {
    pub(super) fn parse(ctx: &mut Context<'a>, syntax: Syntax) -> Result<Self, CommandError> {
        let mut options =
            Self { condition: None, key_condition: None, lifetime: None, words: Vec::new() };
        let mut has_conflict = false;
        let args: Vec<_> = ctx.command.args().collect();
        let mut rest = args.get(if syntax == Syntax::Expire { 3.. } else { 2.. }).unwrap_or(&[]);
        while let Some(arg) = rest.split_off_first() {
            if is_keyword(arg, "FIELDS") {
                if !options.words.is_empty() {
                    return Err("ERR FIELDS keyword specified multiple times".into());
                }
                options.words = take_fields(&mut rest, syntax)?.to_vec();
                continue;
            }
            match Keyword::parse(arg, syntax)? {
                Keyword::Condition(_) if syntax == Syntax::Set && options.condition.is_some() => {
                    return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                }
                Keyword::Condition(condition) => {
                    has_conflict |=
                        options.condition.replace(condition).unwrap_or(condition) != condition;
                }
                Keyword::KeyCondition(new)
                    if options.key_condition.is_some_and(|old| old != new) =>
                {
                    return Err(SYNTAX_ERROR.into());
                }
                Keyword::KeyCondition(condition) => options.key_condition = Some(condition),
                _ if options.lifetime.is_some() => {
                    let last = if syntax == Syntax::Set { "KEEPTTL" } else { "PERSIST" };
                    return Err(format!(
                        "ERR Only one of EX, PX, EXAT, PXAT or {last} arguments can be specified"
                    )
                    .into());
                }
                Keyword::Lifetime(lifetime) => options.lifetime = Some(lifetime),
                Keyword::Expiry(form) => {
                    let time = rest.split_off_first().ok_or("ERR missing expire time")?;
                    options.lifetime = Some(Lifetime::Until(parse_expiry(ctx, time, form)?));
                }
            }
        }
        if options.words.is_empty() {
            return Err("ERR missing FIELDS argument".into());
        }
        if has_conflict {
            Err("ERR Multiple condition flags specified".into())
        } else {
            Ok(options)
        }
    }
}

/// Consumes the count that follows FIELDS, and the words that it announces.
fn take_fields<'a, 'b>(
    rest: &mut &'b [&'a [u8]],
    syntax: Syntax,
) -> Result<&'b [&'a [u8]], CommandError> {
    const TOO_FEW: &str = "ERR wrong number of arguments";
    if syntax == Syntax::Expire && rest.len() < 2 {
        return Err("ERR FIELDS requires at least numfields and one field argument".into());
    }
    let name = if syntax == Syntax::Set { "hsetex" } else { "hgetex" };
    let count = rest.split_off_first().ok_or_else(|| resp::commands::arity_error(name))?;
    let count = parse_integer(count);
    let count =
        count.filter(|count| (1..=i64::from(i32::MAX)).contains(count)).ok_or(match syntax {
            Syntax::Expire => "ERR Parameter `numFields` should be greater than 0",
            Syntax::Get | Syntax::Set => "ERR invalid number of fields",
        })?;
    let n_words = count as usize * if syntax == Syntax::Set { 2 } else { 1 };
    Ok(rest.split_off(..n_words).ok_or(TOO_FEW)?)
}

/// Parses the arguments of a command that has nothing but a key and a FIELDS clause.
pub(super) fn field_names<'a>(ctx: &Context<'a>) -> Result<Vec<&'a [u8]>, CommandError> {
    if !ctx.command.arg_is(2, "FIELDS") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    let count = parse_integer(ctx.arg(3)).filter(|count| *count > 0);
    let count = count.ok_or("ERR Number of fields must be a positive integer")?;
    let names: Vec<_> = ctx.command.args().skip(4).collect();
    if usize::try_from(count) != Ok(names.len()) {
        return Err("ERR The `numfields` parameter must match the number of arguments".into());
    }
    Ok(names)
}

/// Parses the expiry of a field into Unix milliseconds. It may be in the past.
pub(super) fn parse_expiry(
    ctx: &mut Context<'_>,
    arg: &[u8],
    form: ExpiryFormat,
) -> Result<u64, CommandError> {
    let number = parse_integer(arg).ok_or(NOT_AN_INTEGER)?;
    if number < 0 {
        return Err("ERR invalid expire time, must be >= 0".into());
    }
    let expiry_ms = form.expiry_ms(number, ctx.keyspace).map(i64::unsigned_abs);
    expiry_ms.filter(|expiry_ms| *expiry_ms <= MAX_FIELD_EXPIRY_MS).ok_or_else(|| {
        invalid_expiry(&String::from_utf8_lossy(ctx.command.name()).to_ascii_lowercase()).into()
    })
}
