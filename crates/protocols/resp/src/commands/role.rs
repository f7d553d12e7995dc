//! Pure. The roles of users, and the role that a command needs.

use std::fmt;

use super::{CommandSpec, Id};
use crate::Command;

/// What a user may do. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Reads keys and the cluster's status.
    Read,
    /// Also writes keys.
    Write,
    /// Also empties databases, changes the cluster, and sees other clients' commands.
    Admin,
}

impl Role {
    /// All roles, from the weakest to the strongest.
    pub const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    /// The role's name in a users file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl CommandSpec {
    /// The subcommands that every role may run. All others, including any that are added later,
    /// need the command's own role.
    pub const fn open_subcommands(&self) -> &'static [&'static str] {
        match self.id {
            Id::Acl => &["help", "whoami"],
            // These concern only the caller's connection. LIST also shows others of the same user.
            Id::Client => &[
                "caching",
                "capa",
                "getname",
                "getredir",
                "help",
                "id",
                "info",
                "list",
                "no-evict",
                "no-touch",
                "reply",
                "setinfo",
                "setname",
                "tracking",
                "trackinginfo",
            ],
            Id::Config => &["get", "help"],
            Id::Latency => &["help"],
            Id::Function => &["dump", "help", "list", "stats"],
            Id::Module => &["help", "list"],
            Id::Script => &["exists", "help", "load", "show"],
            Id::SlowLog => &["help"],
            _ => &[],
        }
    }

    /// The other subcommands of a command that has open ones. This list grants nothing: it tells
    /// a subcommand that needs a higher role from one that does not exist.
    pub const fn restricted_subcommands(&self) -> &'static [&'static str] {
        match self.id {
            Id::Client => &["kill", "unblock"],
            Id::Config => &["resetstat", "rewrite", "set"],
            Id::Latency => &["doctor", "histogram", "history", "latest", "reset"],
            Id::Function => &["delete", "flush", "kill", "load", "restore"],
            Id::Script => &["flush", "kill"],
            Id::SlowLog => &["get", "len", "reset"],
            _ => &[],
        }
    }

    /// Checks that a user with `role` may run `command`.
    ///
    /// # Errors
    /// Returns the text of a NOPERM reply, which names the role that is needed, or the error for
    /// an unknown subcommand if no role could run it.
    #[inline]
    pub(super) fn check_role(&self, command: &Command, role: Role) -> Result<(), String> {
        if role >= self.role { Ok(()) } else { self.check_subcommand(command, self.role.as_str()) }
    }

    /// Allows only the open subcommands. The error says that the others need the role `needed`.
    #[cold]
    pub(super) fn check_subcommand(&self, command: &Command, needed: &str) -> Result<(), String> {
        let open = self.open_subcommands();
        if open.iter().any(|subcommand| command.arg_is(1, subcommand)) {
            return Ok(());
        }
        let mut name = self.name.to_owned();
        if let Some(subcommand) = command.arg(1).filter(|_| !open.is_empty()) {
            if !self.restricted_subcommands().iter().any(|known| command.arg_is(1, known)) {
                return Err(super::unknown_subcommand_error(self.name, subcommand));
            }
            name = format!("{name}|{}", super::printable(subcommand, 128).to_ascii_lowercase());
        }
        Err(format!(
            "NOPERM this user has no permissions to run the '{name}' command; it needs the role \
             {needed}"
        ))
    }
}
