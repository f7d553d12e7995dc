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

/// The subcommands that a transaction may contain, each with its arity. As in the command table, a
/// negative arity is a minimum. The list is empty for a command that is not checked.
const fn arities(id: Id) -> &'static [(&'static str, isize)] {
    match id {
        Id::Client => {
            &[("getname", 2), ("getredir", 2), ("id", 2), ("info", 2), ("trackinginfo", 2)]
        }
        Id::Config => &[("get", -3)],
        Id::Memory => &[("usage", -3)],
        Id::Object => &[("encoding", 3), ("freq", 3), ("idletime", 3), ("refcount", 3)],
        Id::PubSub => &[
            ("channels", -2),
            ("numpat", 2),
            ("numsub", -2),
            ("shardchannels", -2),
            ("shardnumsub", -2),
        ],
        Id::Script => &[("exists", -3), ("load", 3), ("show", 3)],
        Id::XGroup => &[
            ("create", -5),
            ("createconsumer", 5),
            ("delconsumer", 5),
            ("destroy", 4),
            ("setid", -5),
        ],
        Id::XInfo => &[("consumers", 4), ("groups", 3), ("stream", -3)],
        _ => &[],
    }
}

/// Checks the name and the arity of a subcommand that may be in a transaction. Redis does that when
/// it queues the command, so a malformed one discards the transaction.
///
/// # Errors
/// Returns the text of the error reply.
#[inline]
pub fn check_subcommand(id: Id, command: &Command) -> Result<(), String> {
    let known = arities(id);
    if known.is_empty() {
        return Ok(());
    }
    let container = || String::from_utf8_lossy(command.name()).to_ascii_lowercase();
    let n_words = command.len();
    match known.iter().chain(&[("help", 2)]).find(|(name, _)| command.arg_is(1, name)) {
        Some((_, arity)) if n_words == arity.unsigned_abs() => Ok(()),
        Some((_, arity @ ..0)) if n_words > arity.unsigned_abs() => Ok(()),
        Some((name, _)) => Err(arity_error(&format!("{}|{name}", container()))),
        None => Err(unknown_subcommand_error(&container(), command.arg(1).unwrap_or_default())),
    }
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
