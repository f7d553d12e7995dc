//! Pure. Finds the implementation of a command, first by its family and then by its ID.

use resp::commands::{CommandSpec, Family, Id};
use resp::redis::Reply;

use crate::expiry::{AT_MILLISECONDS, AT_SECONDS, MILLISECONDS, SECONDS};
use crate::{
    CommandError, CommandResult, Context, bit_field, bits, counter, dump, events, expiry, hash,
    hyperloglog, json, keys, lcs, list, not_a_command, object, set, slice, sort, sorted_set,
    stream, string, versioned,
};

/// Runs a key command other than a script. The caller must have checked its arity and collected
/// its keys.
#[inline]
pub fn run(spec: &CommandSpec, ctx: &mut Context<'_>) -> Result<Reply, CommandError> {
    let execute = match spec.family() {
        Some(Family::Generic) => run_generic,
        Some(Family::String) => run_string,
        Some(Family::Hash) => run_hash,
        Some(Family::List) => list::run,
        Some(Family::Set) => set::run,
        Some(Family::SortedSet) => sorted_set::run,
        Some(Family::Stream) => stream::run,
        Some(Family::HyperLogLog) => hyperloglog::run,
        Some(Family::Json) => json::run,
        Some(Family::Script) | None => return Err(not_a_command(spec.id)),
    };
    if ctx.keyspace.notified_classes().is_active() {
        events::run_observed(spec.id, ctx, execute)
    } else {
        execute(spec.id, ctx)
    }
}

fn run_generic(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::Del | Id::Unlink => keys::delete(ctx),
        Id::Exists | Id::Touch => keys::exists(ctx),
        Id::Type => keys::type_of(ctx),
        Id::Rename | Id::RenameNx => keys::rename(ctx, id == Id::RenameNx),
        Id::Copy => keys::copy(ctx),
        Id::Move => keys::move_to(ctx),
        Id::Dump => dump::dump(ctx),
        Id::Restore => dump::restore(ctx),
        Id::Object => object::object(ctx),
        Id::Memory => object::memory(ctx),
        Id::Expire => expiry::expire(ctx, SECONDS),
        Id::PExpire => expiry::expire(ctx, MILLISECONDS),
        Id::ExpireAt => expiry::expire(ctx, AT_SECONDS),
        Id::PExpireAt => expiry::expire(ctx, AT_MILLISECONDS),
        Id::Ttl => expiry::ttl(ctx, SECONDS),
        Id::PTtl => expiry::ttl(ctx, MILLISECONDS),
        Id::ExpireTime => expiry::ttl(ctx, AT_SECONDS),
        Id::PExpireTime => expiry::ttl(ctx, AT_MILLISECONDS),
        Id::Persist => expiry::persist(ctx),
        Id::Watch => versioned::versions(ctx),
        Id::RingkvRemove => versioned::remove(ctx),
        Id::Sort | Id::SortRo => sort::run(id, ctx),
        Id::RingkvLoad => dump::load(ctx),
        other => Err(not_a_command(other)),
    }
}

fn run_string(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::Get => string::get(ctx),
        Id::Set => string::set(ctx),
        Id::SetNx => string::set_nx(ctx),
        Id::SetEx => string::set_ex(ctx, SECONDS),
        Id::PSetEx => string::set_ex(ctx, MILLISECONDS),
        Id::GetSet => string::get_set(ctx),
        Id::GetDel => string::get_del(ctx),
        Id::GetEx => string::get_ex(ctx),
        Id::MGet => string::mget(ctx),
        Id::MSet => string::mset(ctx),
        Id::MSetNx => string::mset_nx(ctx),
        Id::MSetEx => string::mset_ex(ctx),
        Id::DelEx => string::del_ex(ctx),
        Id::DelIfEq => string::del_if_eq(ctx),
        Id::SetBit => bits::set_bit(ctx),
        Id::GetBit => bits::get_bit(ctx),
        Id::BitCount => bits::bit_count(ctx),
        Id::BitPos => bits::bit_pos(ctx),
        Id::BitOp => bits::bit_op(ctx),
        Id::BitField | Id::BitFieldRo => bit_field::bit_field(ctx, id == Id::BitFieldRo),
        Id::Lcs => lcs::lcs(ctx),
        Id::Append => slice::append(ctx),
        Id::StrLen => slice::strlen(ctx),
        Id::GetRange | Id::SubStr => slice::get_range(ctx),
        Id::SetRange => slice::set_range(ctx),
        Id::Incr | Id::Decr => counter::add(ctx, if id == Id::Incr { 1 } else { -1 }),
        Id::IncrBy => counter::incr_by(ctx),
        Id::DecrBy => counter::decr_by(ctx),
        Id::IncrByFloat => counter::incr_by_float(ctx),
        Id::RingkvGet => versioned::get(ctx),
        Id::RingkvInsert => string::insert(ctx),
        Id::RingkvPut => versioned::put(ctx),
        other => Err(not_a_command(other)),
    }
}

fn run_hash(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::HDel => hash::delete(ctx),
        Id::HExists => hash::exists(ctx),
        Id::HGet => hash::get(ctx),
        Id::HGetAll => hash::get_all(ctx),
        Id::HIncrBy => hash::incr_by(ctx),
        Id::HIncrByFloat => hash::incr_by_float(ctx),
        Id::HKeys => hash::keys(ctx),
        Id::HLen => hash::len(ctx),
        Id::HMGet => hash::get_many(ctx),
        Id::HMSet => hash::set(ctx).map(|_| Reply::Ok),
        Id::HScan => hash::scan(ctx),
        Id::HSet => hash::set(ctx),
        Id::HSetNx => hash::set_nx(ctx),
        Id::HStrLen => hash::strlen(ctx),
        Id::HVals => hash::values(ctx),
        Id::HRandField => hash::random_fields(ctx),
        Id::HExpire => hash::ttl::expire(ctx, SECONDS),
        Id::HPExpire => hash::ttl::expire(ctx, MILLISECONDS),
        Id::HExpireAt => hash::ttl::expire(ctx, AT_SECONDS),
        Id::HPExpireAt => hash::ttl::expire(ctx, AT_MILLISECONDS),
        Id::HTtl => hash::ttl::ttl(ctx, SECONDS),
        Id::HPTtl => hash::ttl::ttl(ctx, MILLISECONDS),
        Id::HExpireTime => hash::ttl::ttl(ctx, AT_SECONDS),
        Id::HPExpireTime => hash::ttl::ttl(ctx, AT_MILLISECONDS),
        Id::HPersist => hash::ttl::persist(ctx),
        Id::HGetDel => hash::ttl::get_del(ctx),
        Id::HGetEx => hash::ttl::get_ex(ctx),
        Id::HSetEx => hash::ttl::set_ex(ctx),
        other => Err(not_a_command(other)),
    }
}
