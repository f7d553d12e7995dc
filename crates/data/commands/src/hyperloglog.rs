//! Pure. PFADD, PFCOUNT and PFMERGE. A HyperLogLog is a string in the format of Redis, so it can be
//! copied between the two with GET and SET, and gives the same counts in both.

mod format;
mod sketch;

use resp::commands::Id;
use store::RecordKey;

use crate::{CommandError, CommandResult, Context, Reply, not_a_command, whole_string};
use format::{Encoding, Stored};
use sketch::{Sketch, estimate, register_of};

/// The cost of merging one HyperLogLog, as a number of elements of a collection.
const MERGE_COST: usize = 100;

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::PfAdd => add(ctx),
        Id::PfCount => count(ctx),
        Id::PfMerge => merge(ctx),
        other => Err(not_a_command(other)),
    }
}

fn load(ctx: &mut Context<'_>, key: &RecordKey) -> Result<Option<Stored>, CommandError> {
    let Some(entry) = ctx.keyspace.get(key)? else { return Ok(None) };
    Ok(Some(Stored::parse(&whole_string(ctx.keyspace, key, entry)?)?))
}

/// Writes the command's first key, and keeps its TTL.
fn save(ctx: &mut Context<'_>, value: Vec<u8>) -> Result<(), CommandError> {
    ctx.check_length(value.len())?;
    let expiry_ms = ctx.entry()?.and_then(|entry| entry.expiry_ms);
    ctx.put(value, expiry_ms);
    Ok(())
}

/// Returns the union of all of the command's keys. It is dense if any of them is.
fn union(ctx: &mut Context<'_>) -> Result<(Sketch, Encoding), CommandError> {
    let (mut sketch, mut encoding) = (Sketch::default(), Encoding::Sparse);
    for key in ctx.keys {
        if let Some(stored) = load(ctx, key)? {
            ctx.work.process(MERGE_COST)?;
            stored.merge_into(&mut sketch)?;
            encoding = encoding.max(stored.encoding);
        }
    }
    Ok((sketch, encoding))
}

fn add(ctx: &mut Context<'_>) -> CommandResult {
    let stored = load(ctx, ctx.key)?;
    let registers = ctx.command.args().skip(2).map(register_of);
    let changed = match &stored {
        Some(stored) if stored.encoding == Encoding::Dense => stored.raise_dense(registers),
        _ => {
            let mut sketch = Sketch::default();
            stored.iter().try_for_each(|stored| stored.merge_into(&mut sketch))?;
            let is_changed = registers.fold(stored.is_none(), |any, it| sketch.raise(it) | any);
            is_changed.then(|| format::encode(&sketch, Encoding::Sparse))
        }
    };
    let reply = Reply::flag(changed.is_some());
    changed.map_or(Ok(()), |value| save(ctx, value)).map(|()| reply)
}

/// Unlike in Redis, this does not store the count in the value, so that it remains a read.
fn count(ctx: &mut Context<'_>) -> CommandResult {
    let [key] = ctx.keys else { return Ok(Reply::Integer(estimate(&union(ctx)?.0.histogram()))) };
    Ok(Reply::Integer(match load(ctx, key)? {
        Some(Stored { cached_count: Some(count), .. }) => count,
        Some(stored) => {
            ctx.work.process(MERGE_COST)?;
            estimate(&stored.histogram()?)
        }
        None => 0,
    }))
}

fn merge(ctx: &mut Context<'_>) -> CommandResult {
    let (sketch, encoding) = union(ctx)?;
    save(ctx, format::encode(&sketch, encoding))?;
    Ok(Reply::Ok)
}
