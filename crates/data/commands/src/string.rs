//! Pure. GET, SET and their variants.

use bytes::Bytes;
use resp::commands::{Id, arity_error};
use resp::is_keyword;

use super::expiry::{
    AT_MILLISECONDS, AT_SECONDS, ExpiryFormat, MILLISECONDS, SECONDS, read_expiry,
};
use super::stored_string::WholeStrings;
use super::{
    CommandError, CommandResult, Context, Entry, Reply, SYNTAX_ERROR, keys, parse_integer,
    put_string, whole_string,
};

const NO_DIGESTS: &str = "ERR ringkv does not support IFDEQ and IFDNE; use IFEQ or IFNE";

pub(super) fn get(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::value(ctx.get_string()?.map(|entry| entry.value)))
}

/// IFEQ or IFNE, with the index of its argument.
#[derive(Clone, Copy, Debug)]
struct Comparison {
    wants_equal: bool,
    index: usize,
}

impl Comparison {
    /// Returns `None` unless the argument at `index` is the keyword of a comparison, and has
    /// another one after it.
    fn parse(ctx: &Context<'_>, index: usize) -> Result<Option<Self>, CommandError> {
        let is = |name| ctx.command.arg_is(index, name) && index + 1 < ctx.command.len();
        if is("IFDEQ") || is("IFDNE") {
            return Err(CommandError::refused(NO_DIGESTS));
        }
        Ok((is("IFEQ") || is("IFNE")).then(|| Self { wants_equal: is("IFEQ"), index: index + 1 }))
    }

    /// A missing key differs from every value.
    fn holds(self, ctx: &Context<'_>, value: Option<&Bytes>) -> bool {
        value.is_some_and(|value| value == ctx.arg(self.index)) == self.wants_equal
    }
}

/// The options of SET, MSETEX and GETEX.
#[derive(Debug, Default)]
struct Options {
    only_absent: bool,
    only_present: bool,
    comparison: Option<Comparison>,
    get: bool,
    keep_ttl: bool,
    persist: bool,
    /// The unit of the expiry and the index of its argument.
    expiry: Option<(ExpiryFormat, usize)>,
}

impl Options {
    fn parse(ctx: &Context<'_>, first: usize, id: Id) -> Result<Self, CommandError> {
        let is_set = id != Id::GetEx;
        let mut options = Self::default();
        let mut indexes = first..ctx.command.len();
        while let Some(index) = indexes.next() {
            let is = |name| is_keyword(ctx.arg(index), name);
            if is_set && is("NX") && !options.only_present {
                options.only_absent = true;
            } else if is_set && is("XX") && !options.only_absent {
                options.only_present = true;
            } else if id == Id::Set && is("GET") {
                options.get = true;
            } else if is_set && is("KEEPTTL") && options.expiry.is_none() {
                options.keep_ttl = true;
            } else if !is_set && is("PERSIST") && options.expiry.is_none() {
                options.persist = true;
            } else {
                let forms = [
                    ("EX", SECONDS),
                    ("PX", MILLISECONDS),
                    ("EXAT", AT_SECONDS),
                    ("PXAT", AT_MILLISECONDS),
                ];
                let form = forms.into_iter().find_map(|(name, form)| is(name).then_some(form));
                if form.is_none() && id == Id::Set {
                    options.add_comparison(Comparison::parse(ctx, index)?.ok_or(SYNTAX_ERROR)?)?;
                    indexes.next();
                    continue;
                }
                let is_allowed = !options.keep_ttl
                    && !options.persist
                    && options.expiry.is_none_or(|(other, _)| Some(other) == form);
                let expiry = form.zip(indexes.next()).filter(|_| is_allowed);
                options.expiry = Some(expiry.ok_or(SYNTAX_ERROR)?);
            }
        }
        if options.comparison.is_some() && (options.only_absent || options.only_present) {
            return Err(SYNTAX_ERROR.into());
        }
        Ok(options)
    }

    /// As with the other options, the same one may be repeated, and its last argument counts.
    fn add_comparison(&mut self, new: Comparison) -> Result<(), CommandError> {
        match self.comparison.replace(new) {
            Some(old) if old.wants_equal != new.wants_equal => Err(SYNTAX_ERROR.into()),
            _ => Ok(()),
        }
    }

    /// Whether NX and XX allow writing a key.
    const fn allow(&self, exists: bool) -> bool {
        if exists { !self.only_absent } else { !self.only_present }
    }

    fn expiry_ms(&self, ctx: &mut Context<'_>, name: &str) -> Result<Option<u64>, CommandError> {
        let expiry = self.expiry.map(|(form, index)| read_expiry(ctx, ctx.arg(index), form, name));
        expiry.transpose()
    }
}

pub(super) fn set(ctx: &mut Context<'_>) -> CommandResult {
    let options = Options::parse(ctx, 3, Id::Set)?;
    let expiry_ms = options.expiry_ms(ctx, "set")?;
    let value = ctx.value(2)?;
    let is_conditional = options.only_absent || options.only_present;
    let reads_value = options.get || options.comparison.is_some();
    if !is_conditional && !reads_value && !options.keep_ttl {
        put_string(ctx, ctx.key, value, expiry_ms)?;
        return Ok(Reply::Ok);
    }
    let returned = if reads_value { ctx.get_string()? } else { None };
    let old = if reads_value { returned.as_ref().map(Entry::header) } else { ctx.header()? };
    let returned = returned.map(|entry| entry.value);
    let refused = !options.allow(old.is_some())
        || options.comparison.is_some_and(|comparison| !comparison.holds(ctx, returned.as_ref()));
    if !refused {
        let kept = old.and_then(|header| header.expiry_ms).filter(|_| options.keep_ttl);
        put_string(ctx, ctx.key, value, expiry_ms.or(kept))?;
    }
    Ok(match (options.get, refused) {
        (true, _) => Reply::value(returned),
        (false, true) => Reply::Null,
        (false, false) => Reply::Ok,
    })
}

pub(super) fn set_nx(ctx: &mut Context<'_>) -> CommandResult {
    let value = ctx.value(2)?;
    let is_absent = !ctx.exists(ctx.key)?;
    if is_absent {
        ctx.put(value, None);
    }
    Ok(Reply::flag(is_absent))
}

pub(super) fn set_ex(ctx: &mut Context<'_>, form: ExpiryFormat) -> CommandResult {
    let name = if form == SECONDS { "setex" } else { "psetex" };
    let expiry_ms = read_expiry(ctx, ctx.arg(2), form, name)?;
    let value = ctx.value(3)?;
    ctx.put_unless_expired(value, Some(expiry_ms));
    Ok(Reply::Ok)
}

pub(super) fn get_set(ctx: &mut Context<'_>) -> CommandResult {
    let value = ctx.value(2)?;
    let old = get(ctx)?;
    ctx.put(value, None);
    Ok(old)
}

pub(super) fn get_del(ctx: &mut Context<'_>) -> CommandResult {
    let old = get(ctx)?;
    if old != Reply::Null {
        ctx.keyspace.remove(ctx.key);
    }
    Ok(old)
}

pub(super) fn del_ex(ctx: &mut Context<'_>) -> CommandResult {
    match ctx.command.len() {
        2 => return keys::delete(ctx),
        4 => {}
        _ => return Err(arity_error("delex").into()),
    }
    let Some(entry) = ctx.entry()? else { return Ok(Reply::flag(false)) };
    if !entry.kind.is_string() {
        return Err("ERR Key should be of string type if conditions are specified".into());
    }
    let comparison = Comparison::parse(ctx, 2)?;
    let comparison = comparison.ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?;
    let value = whole_string(ctx.keyspace, ctx.key, entry)?;
    Ok(remove_if(ctx, &value, comparison))
}

pub(super) fn del_if_eq(ctx: &mut Context<'_>) -> CommandResult {
    let Some(entry) = ctx.get_string()? else { return Ok(Reply::flag(false)) };
    Ok(remove_if(ctx, &entry.value, Comparison { wants_equal: true, index: 2 }))
}

fn remove_if(ctx: &mut Context<'_>, value: &Bytes, comparison: Comparison) -> Reply {
    let holds = comparison.holds(ctx, Some(value));
    if holds {
        ctx.keyspace.remove(ctx.key);
    }
    Reply::flag(holds)
}

pub(super) fn get_ex(ctx: &mut Context<'_>) -> CommandResult {
    let options = Options::parse(ctx, 2, Id::GetEx)?;
    let Some(entry) = ctx.entry()? else { return Ok(Reply::Null) };
    let header = entry.header();
    let value = whole_string(ctx.keyspace, ctx.key, entry)?;
    let expiry_ms = options.expiry_ms(ctx, "getex")?;
    if expiry_ms.is_some() || options.persist && header.expiry_ms.is_some() {
        ctx.set_expiry(header, expiry_ms)?;
    }
    Ok(Reply::Bulk(value))
}

pub(super) fn mget(ctx: &mut Context<'_>) -> CommandResult {
    let mut values = Vec::with_capacity(ctx.keys.len());
    let (mut strings, mut n_bytes) = (WholeStrings::default(), 0);
    for key in ctx.keys {
        let entry = ctx.keyspace.get(key)?.filter(|entry| entry.kind.is_string());
        let value = entry.map(|entry| strings.read(ctx.keyspace, key, entry)).transpose()?;
        let length = value.as_ref().map_or(0, Bytes::len);
        ctx.work.admit_value(length);
        n_bytes += length;
        ctx.check_reply(n_bytes, "keys")?;
        values.push(Reply::value(value));
    }
    strings.finish()?;
    Ok(Reply::Array(values))
}

pub(super) fn mset(ctx: &mut Context<'_>) -> CommandResult {
    let values = values(ctx)?;
    put_all(ctx, values);
    Ok(Reply::Ok)
}

pub(super) fn mset_nx(ctx: &mut Context<'_>) -> CommandResult {
    let values = values(ctx)?;
    let mut is_absent = true;
    for key in ctx.keys {
        is_absent &= !ctx.exists(key)?;
    }
    if is_absent {
        put_all(ctx, values);
    }
    Ok(Reply::flag(is_absent))
}

pub(super) fn mset_ex(ctx: &mut Context<'_>) -> CommandResult {
    let n_keys =
        parse_integer(ctx.arg(1)).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let n_keys = n_keys.ok_or("ERR invalid numkeys value")? as usize;
    let first_option = 2 + 2 * n_keys;
    if first_option > ctx.command.len() {
        return Err("ERR wrong number of key-value pairs".into());
    }
    let options = Options::parse(ctx, first_option, Id::MSetEx)?;
    let expiry_ms = options.expiry_ms(ctx, "msetex")?;
    let reads_headers = options.only_absent || options.only_present || options.keep_ttl;
    let mut writes = Vec::with_capacity(ctx.keys.len());
    let mut is_allowed = true;
    for (position, key) in (3..).step_by(2).zip(ctx.keys) {
        let old = if reads_headers { ctx.keyspace.header(key)? } else { None };
        is_allowed &= options.allow(old.is_some());
        let kept = old.and_then(|header| header.expiry_ms).filter(|_| options.keep_ttl);
        writes.push((key, ctx.value(position)?, expiry_ms.or(kept)));
    }
    if !is_allowed {
        return Ok(Reply::flag(false));
    }
    for (key, value, expiry_ms) in writes {
        if ctx.is_past(expiry_ms) {
            ctx.keyspace.remove(key);
        } else {
            ctx.keyspace.put(key, value.into(), expiry_ms);
        }
    }
    Ok(Reply::flag(true))
}

/// Runs RINGKV.INSERT, which has the effect of one `SET NX PXAT` for each key. A restore uses it to
/// spread the cost of a command over many keys.
pub(super) fn insert(ctx: &mut Context<'_>) -> CommandResult {
    let mut absent = Vec::with_capacity(ctx.keys.len());
    for (position, key) in (1..).step_by(3).zip(ctx.keys) {
        let expiry_ms = match ctx.arg(position + 2) {
            b"0" => None,
            arg => Some(read_expiry(ctx, arg, AT_MILLISECONDS, "ringkv.insert")?),
        };
        let value = ctx.value(position + 1)?;
        if !ctx.is_past(expiry_ms) && !ctx.exists(key)? {
            absent.push((key, value, expiry_ms));
        }
    }
    let n_written = absent.len();
    // In reverse, so that the first value of a repeated key remains.
    for (key, value, expiry_ms) in absent.into_iter().rev() {
        ctx.keyspace.put(key, value.into(), expiry_ms);
    }
    Ok(Reply::count(n_written))
}

/// Returns the value of each key-value pair.
fn values(ctx: &Context<'_>) -> Result<Vec<Bytes>, CommandError> {
    (0..ctx.keys.len()).map(|pair| ctx.value(2 + 2 * pair)).collect()
}

fn put_all(ctx: &mut Context<'_>, values: Vec<Bytes>) {
    for (key, value) in ctx.keys.iter().zip(values) {
        ctx.keyspace.put(key, value.into(), None);
    }
}
