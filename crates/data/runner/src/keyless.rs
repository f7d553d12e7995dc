//! Pure. The commands without keys that a script may call. Their replies do not depend on the
//! process that runs the script, and reveal nothing that any role may not see.

use std::fmt::Write as _;

use commands::CommandError;
use resp::Command;
use resp::commands::{CommandSpec, Denial, Id};
use resp::redis::{NOT_AN_INTEGER, REDIS_VERSION, Reply, parse_database, parse_integer};

use crate::backend::Backend;
use crate::limits::Limits;

/// The fields of INFO that a script sees, by section.
const INFO_SECTIONS: [(&str, &[(&str, &str)]); 3] = [
    ("Server", &[("redis_version", REDIS_VERSION), ("redis_mode", "standalone")]),
    ("Persistence", &[("loading", "0"), ("aof_enabled", "1")]),
    ("Replication", &[("role", "master")]),
];

/// SELECT, in a script or a transaction.
#[cold]
pub(crate) fn select(
    spec: &CommandSpec,
    command: &Command,
    backend: &mut impl Backend,
    limits: Limits,
) -> Result<Reply, CommandError> {
    if let Some(own) = backend.context().databases {
        spec.check_confinement(command, own.set, backend.hash().database)
            .map_err(Denial::into_error)?;
    }
    let database = parse_database(command.arg(1).unwrap_or_default())?;
    // Listings have no keys by which they could be refused.
    limits.check_open(database, false)?;
    backend.select(database)?;
    Ok(Reply::Ok)
}

#[cold]
pub(crate) fn constant_info(command: &Command) -> Reply {
    let asks_for = |name: &str| (1..command.len()).any(|position| command.arg_is(position, name));
    let asks_for_all =
        command.len() == 1 || ["all", "default", "everything"].into_iter().any(asks_for);
    let mut text = String::new();
    for (section, fields) in INFO_SECTIONS {
        if asks_for_all || asks_for(section) {
            let gap = if text.is_empty() { "" } else { "\r\n" };
            let _ = write!(text, "{gap}# {section}\r\n");
            for (name, value) in fields {
                let _ = write!(text, "{name}:{value}\r\n");
            }
        }
    }
    Reply::text(text)
}

/// WAIT or WAITAOF. No replica or disk has the script's writes before it ends.
#[cold]
pub(crate) fn wait(id: Id, command: &Command) -> Result<Reply, CommandError> {
    if command.args().skip(1).any(|word| parse_integer(word).is_none()) {
        return Err(NOT_AN_INTEGER.into());
    }
    Ok(if id == Id::Wait { Reply::Integer(0) } else { Reply::Array(vec![Reply::Integer(0); 2]) })
}
