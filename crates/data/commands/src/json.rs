//! Pure. The commands on JSON documents, with the replies of RedisJSON 2.8.19.
//!
//! With a JSONPath, most commands reply with one result for each match, and with a null for a match
//! of the wrong type. With a legacy path, they reply with one result, or with an error.

mod call;
mod edit;
mod get;
mod inspect;
mod set;

use json::Operation;
use resp::commands::Id;

use crate::{CommandResult, Context, not_a_command};
use call::Call;

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    let call = &mut Call::new(id, ctx);
    let result = match id {
        Id::JsonArrAppend => edit::insert(call, None, 3),
        Id::JsonArrIndex => inspect::array_index(call),
        Id::JsonArrInsert => edit::insert(call, Some(call.integer(3)?), 4),
        Id::JsonArrLen => inspect::array_length(call),
        Id::JsonArrPop => edit::pop(call),
        Id::JsonArrTrim => edit::trim(call),
        Id::JsonClear => set::clear(call),
        Id::JsonDebug => inspect::debug(call),
        Id::JsonDel | Id::JsonForget => set::delete(call),
        Id::JsonGet => get::get(call),
        Id::JsonMerge => set::merge(call),
        Id::JsonMGet => get::get_many(call),
        Id::JsonMSet => set::set_many(call),
        Id::JsonNumIncrBy => edit::calculate(call, Operation::Add),
        Id::JsonNumMultBy => edit::calculate(call, Operation::Multiply),
        Id::JsonNumPowBy => edit::calculate(call, Operation::Power),
        Id::JsonObjKeys => inspect::object_keys(call),
        Id::JsonObjLen => inspect::object_length(call),
        Id::JsonResp => get::as_resp(call),
        Id::JsonSet => set::set(call),
        Id::JsonStrAppend => edit::append_string(call),
        Id::JsonStrLen => inspect::string_length(call),
        Id::JsonToggle => edit::toggle(call),
        Id::JsonType => inspect::type_of(call),
        other => Err(not_a_command(other)),
    };
    call.finish(result)
}
