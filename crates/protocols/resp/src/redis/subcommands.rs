//! Pure. The subcommands of container commands such as CONFIG, for HELP, errors and COMMAND.

use std::borrow::Cow;

use crate::Command;
use crate::commands::{COMMANDS, CommandSpec, Id, arity_error, unknown_subcommand_error};

use super::Reply;

/// Whether the command's help only lists its subcommands. The others describe them.
const fn has_plain_help(id: Id) -> bool {
    !matches!(id, Id::Client | Id::Function | Id::Latency | Id::PubSub | Id::Script | Id::SlowLog)
}

/// The names of a command's subcommands.
fn names(id: Id) -> impl Iterator<Item = &'static str> {
    let spec = COMMANDS.get(id as usize);
    spec.into_iter().flat_map(CommandSpec::subcommands).filter_map(|it| it.subcommand)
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
    if !(command.arg_is(1, "help") && has_plain_help(id)) {
        return None;
    }
    let mut names = Vec::from_iter(names(id));
    names.sort_unstable_by_key(|name| (*name == "help", *name));
    let container = String::from_utf8_lossy(command.name()).to_ascii_uppercase();
    let line = format!("{container} subcommands: {}", names.join(", ").to_ascii_uppercase());
    (!names.is_empty()).then(|| Reply::Array(vec![Reply::text(line)]))
}

/// The error for a subcommand that is unknown, or has the wrong number of arguments.
pub(super) fn subcommand_error(id: Id, command: &Command) -> Cow<'static, str> {
    let container = String::from_utf8_lossy(command.name()).to_ascii_lowercase();
    match names(id).find(|name| command.arg_is(1, name)) {
        Some(name) => arity_error(&format!("{container}|{name}")).into(),
        None => unknown_subcommand_error(&container, command.arg(1).unwrap_or_default()).into(),
    }
}
