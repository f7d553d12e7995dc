//! Pure. The modules that clients find. JSON documents are reported as one while they are on.

use super::Reply;
use crate::commands::Id;
use crate::{Command, is_keyword};

/// The setting that turns on the JSON commands (ADR 67).
pub const JSON_DOCUMENTS: &str = "json-documents";

pub(super) const JSON_MODULE: &str = "ReJSON";
/// RedisJSON 2.8.19, whose behavior the commands follow (ADR 67).
const JSON_VERSION: i64 = 20_819;

/// Whether the name starts with `JSON.`, ignoring ASCII case.
#[inline]
pub fn is_json_name(name: &[u8]) -> bool {
    name.get(..5).is_some_and(|prefix| is_keyword(prefix, "json."))
}

/// Whether a client sends this server command to find out if there are JSON commands.
pub fn probes_for_json(id: Id, command: &Command) -> bool {
    match id {
        Id::Module => command.arg_is(1, "LIST"),
        Id::Info => command.args().any(|word| is_keyword(word, "modules")),
        Id::Command => command.args().any(|it| is_json_name(it) || is_keyword(it, JSON_MODULE)),
        _ => false,
    }
}

/// The reply to MODULE LIST, which is also a part of the reply to HELLO.
pub(super) fn list(has_documents: bool) -> Reply {
    let json = Reply::Map(vec![
        (Reply::text("name"), Reply::text(JSON_MODULE)),
        (Reply::text("ver"), Reply::Integer(JSON_VERSION)),
        (Reply::text("path"), Reply::text("")),
        (Reply::text("args"), Reply::Array(Vec::new())),
    ]);
    Reply::Array(Vec::from_iter(has_documents.then_some(json)))
}

/// The line of the section `Modules` of INFO.
pub(super) fn info_line() -> String {
    format!(
        "module:name={JSON_MODULE},ver={JSON_VERSION},api=1,filters=0,usedby=[],using=[],\
         options=[]\r\n"
    )
}
