//! Pure. RINGKV.LOAD, which writes a collection in parts that may be repeated (ADR 24).
//!
//! Until the last part, the collection is staged under a hidden key in the slot of its real one. A
//! second hidden record has the [`Progress`].
//!
//! A document is always one part. Its payload for RESTORE could exceed the limit on an argument.

use bytes::{Buf as _, Bytes};
use resp::is_keyword;
use ring::PageRange;
use store::RecordKey;

use super::write::{Draft, kind_of};
use super::{BAD_DATA, BUSY_KEY, limits, rejected, store_document};
use crate::collection::{Builder, Collection};
use crate::hash::tree;
use crate::{CommandError, CommandResult, Context, NOT_AN_INTEGER, Reply, SYNTAX_ERROR};

/// The hidden records expire this long after the latest part. A client gives up far sooner.
const STAGING_TTL_MS: u64 = 10 * 60 * 1_000;
const GAP: &str = "ERR the earlier parts of this collection have expired or were lost; run the \
    restore or import again";

struct Request {
    id: u64,
    offset: u64,
    replaces: bool,
    /// For the last part, the expiry time in Unix milliseconds, or 0 for none.
    last: Option<u64>,
    data: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The next part must have this offset.
    Staging { offset: u64, n_unowned: u64 },
    /// The key has been written, or was found to exist. Further parts change nothing.
    Finished,
}

impl Progress {
    fn encode(self) -> Vec<u8> {
        match self {
            Self::Staging { offset, n_unowned } => {
                [offset, n_unowned].map(u64::to_be_bytes).concat()
            }
            Self::Finished => Vec::new(),
        }
    }

    fn decode(mut stored: &[u8]) -> Self {
        match (stored.try_get_u64(), stored.try_get_u64()) {
            (Ok(offset), Ok(n_unowned)) => Self::Staging { offset, n_unowned },
            _ => Self::Finished,
        }
    }
}

/// `RINGKV.LOAD key id offset [REPLACE] [LAST expiry] DATA piece...`
pub(crate) fn load(ctx: &mut Context<'_>) -> CommandResult {
    let request = parse(ctx)?;
    let value = rdb::part::decode(&request.data, &limits(ctx));
    match (value.map_err(|error| rejected(&error.kind))?, request.offset, request.last) {
        (rdb::Value::Json(text), 0, Some(expiry_ms)) => {
            if !request.replaces && ctx.exists(ctx.key)? {
                return Err(BUSY_KEY.into());
            }
            store_document(ctx, &text, (expiry_ms > 0).then_some(expiry_ms))?;
            Ok(Reply::Ok)
        }
        (value, ..) => load_elements(ctx, &request, value),
    }
}

fn load_elements(ctx: &mut Context<'_>, request: &Request, value: rdb::Value) -> CommandResult {
    let Request { id, offset, replaces, last, .. } = *request;
    let (kind, n_elements) = (kind_of(&value)?, value.n_elements() as u64);
    if n_elements == 0 {
        return Err(BAD_DATA.into());
    }
    let hidden = |id| RecordKey::page(PageRange::new(ctx.key.point(), id), u64::MAX);
    let (staging, progress_key) = (hidden(id), hidden(!id));
    // A collection of one part needs no hidden records.
    let is_whole = offset == 0 && last.is_some();
    let stored = if is_whole { None } else { ctx.keyspace.get(&progress_key)? };
    let progress = stored.map(|entry| Progress::decode(&entry.value));
    let staging_expiry = Some(ctx.keyspace.now_ms().saturating_add(STAGING_TTL_MS));
    let record = |ctx: &mut Context<'_>, progress: Progress| {
        if !is_whole {
            ctx.keyspace.put(&progress_key, progress.encode().into(), staging_expiry);
        }
    };
    let unwritten = if last.is_some() && !replaces { Err(BUSY_KEY.into()) } else { Ok(Reply::Ok) };
    let n_unowned = match progress.unwrap_or(Progress::Staging { offset: 0, n_unowned: 0 }) {
        Progress::Finished => return unwritten,
        Progress::Staging { offset: next, .. } if offset < next && last.is_none() => {
            return Ok(Reply::Ok);
        }
        Progress::Staging { offset: next, n_unowned } if offset == next => n_unowned,
        Progress::Staging { .. } => return Err(GAP.into()),
    };
    if !replaces && ctx.exists(ctx.key)? {
        // An error must not write. The staged parts expire either way.
        if last.is_none() {
            record(ctx, Progress::Finished);
        }
        return unwritten;
    }

    let key = if is_whole { ctx.key } else { &staging };
    let collection = match offset {
        0 => Collection::new(key, kind, Builder::default()),
        // Only some of the parts of a hash may have TTLs.
        _ => match ctx.keyspace.get(key)?.ok_or(GAP)? {
            staged if staged.kind.data_type() == kind.data_type() => Collection::of(key, &staged)?,
            _ => return Err(CommandError::WrongType),
        },
    };
    let mut draft = Draft::new(collection, n_unowned);
    draft.extend(ctx, key, value)?;
    let Draft { mut collection, n_unowned, .. } = draft;
    let Some(expiry_ms) = last else {
        collection.set_expiry(staging_expiry);
        collection.save(ctx)?;
        record(ctx, Progress::Staging { offset: offset.saturating_add(n_elements), n_unowned });
        return Ok(Reply::Ok);
    };
    if n_unowned > 0 {
        return Err(BAD_DATA.into());
    }
    store(ctx, collection, (expiry_ms > 0).then_some(expiry_ms))?;
    record(ctx, Progress::Finished);
    Ok(Reply::Ok)
}

/// Saves a complete collection at the command's key, wherever in that key's slot it was built.
pub(super) fn store(
    ctx: &mut Context<'_>,
    mut collection: Collection,
    expiry_ms: Option<u64>,
) -> Result<(), CommandError> {
    if ctx.is_past(expiry_ms) || !tree::summarize(ctx, &mut collection)? {
        ctx.keyspace.remove(ctx.key);
        return Ok(());
    }
    collection.set_expiry(expiry_ms);
    collection.save_as(ctx, ctx.key)
}

fn parse(ctx: &Context<'_>) -> Result<Request, CommandError> {
    let number = |arg: &[u8]| str::from_utf8(arg).ok()?.parse::<u64>().ok();
    let (id, offset) = number(ctx.arg(2)).zip(number(ctx.arg(3))).ok_or(NOT_AN_INTEGER)?;
    let (mut replaces, mut last, mut args) = (false, None, ctx.command.args().skip(4));
    loop {
        match args.next().ok_or(SYNTAX_ERROR)? {
            arg if is_keyword(arg, "REPLACE") => replaces = true,
            arg if is_keyword(arg, "LAST") => {
                let expiry_ms =
                    args.next().and_then(number).filter(|it| i64::try_from(*it).is_ok());
                last = Some(expiry_ms.ok_or(NOT_AN_INTEGER)?);
            }
            arg if is_keyword(arg, "DATA") => break,
            _ => return Err(SYNTAX_ERROR.into()),
        }
    }
    Ok(Request { id, offset, replaces, last, data: Vec::from_iter(args).concat().into() })
}
