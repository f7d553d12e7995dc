//! Pure. The subcommands of container commands such as CONFIG, for HELP, errors and COMMAND.

use std::borrow::Cow;

use crate::Command;
use crate::commands::{CommandSpec, Id, arity_error, unknown_subcommand_error};

use super::Reply;

/// The subcommands, separated by spaces, of each command whose help only lists them.
const fn listed(id: Id) -> Option<&'static str> {
    Some(match id {
        Id::Acl => "whoami help",
        Id::Cluster => {
            "count-failure-reports info keyslot links myid myshardid nodes replicas shards slaves \
             slots help"
        }
        Id::Command => "count docs getkeys getkeysandflags info list help",
        Id::Config => "get resetstat set help",
        Id::JsonDebug => "memory help",
        Id::Memory => "usage help",
        Id::Module => "list help",
        Id::Object => "encoding freq idletime refcount help",
        Id::Sentinel => {
            "ckquorum get-master-addr-by-name get-primary-addr-by-name master masters myid \
             primaries primary replicas sentinels slaves help"
        }
        Id::XGroup => "create createconsumer delconsumer destroy setid help",
        Id::XInfo => "consumers groups stream help",
        _ => return None,
    })
}

/// The reply to HELP, for the commands whose help only lists their subcommands. Returns `None` for
/// any other command or subcommand.
pub fn subcommand_help(id: Id, command: &Command) -> Option<Reply> {
    let names = listed(id).filter(|_| command.arg_is(1, "help"))?;
    let container = String::from_utf8_lossy(command.name()).to_ascii_uppercase();
    let names = names.replace(' ', ", ").to_ascii_uppercase();
    Some(Reply::Array(vec![Reply::text(format!("{container} subcommands: {names}"))]))
}

/// The error for a subcommand that is unknown, or has the wrong number of arguments.
pub(super) fn subcommand_error(id: Id, command: &Command) -> Cow<'static, str> {
    let container = String::from_utf8_lossy(command.name()).to_ascii_lowercase();
    let mut names = listed(id).unwrap_or_default().split_whitespace();
    match names.find(|name| command.arg_is(1, name)) {
        Some(name) => arity_error(&format!("{container}|{name}")).into(),
        None => unknown_subcommand_error(&container, command.arg(1).unwrap_or_default()).into(),
    }
}

/// The names of a command's subcommands, in lower case and in alphabetical order.
pub fn subcommands(spec: &CommandSpec) -> Vec<&'static str> {
    let mut names = [spec.open_subcommands(), spec.restricted_subcommands()].concat();
    names.extend(listed(spec.id).unwrap_or_default().split_whitespace());
    names.sort_unstable();
    names.dedup();
    names
}
