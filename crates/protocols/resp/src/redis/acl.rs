//! Pure. The subcommands of ACL that need no list of users.

use super::subcommands::{subcommand_error, subcommand_help};
use super::{CommandResult, Reply};
use crate::Command;
use crate::commands::{COMMANDS, Category, Id, Kind, printable};

/// Executes ACL WHOAMI, CAT or HELP on a connection of the user with this name. A router passes on
/// any other subcommand only if it is malformed.
pub fn execute_acl(command: &Command, user: &str) -> CommandResult {
    let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
    match (subcommand.as_slice(), command.arg(2), command.len()) {
        (b"whoami", _, 2) => Ok(Reply::text(user)),
        (b"cat", None, _) => {
            Ok(Reply::Array(Category::ALL.iter().map(|it| Reply::text(it.name())).collect()))
        }
        (b"cat", Some(name), 3) => {
            let unknown = || format!("ERR Unknown category '{}'", printable(name, 128));
            let category = Category::named(name).ok_or_else(unknown)?;
            let public = COMMANDS.iter().filter(|spec| spec.kind != Kind::Internal);
            let all = public.flat_map(|spec| spec.subcommands().chain([spec.operation()]));
            let members = all.filter(|it| it.categories.contains(category));
            Ok(Reply::Array(members.map(|it| Reply::text(it.to_string())).collect()))
        }
        _ => subcommand_help(Id::Acl, command).ok_or_else(|| subcommand_error(Id::Acl, command)),
    }
}
