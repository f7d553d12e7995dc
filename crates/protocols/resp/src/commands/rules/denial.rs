//! Pure. Why a user may not run a command.

use ring::DatabaseSet;

use crate::Command;
use crate::commands::{Operation, printable};

/// A denial shows this many bytes of a key or a channel.
const MAX_SHOWN_BYTES: usize = 128;

/// Why a user may not run a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The command or subcommand is forbidden.
    Command(Operation),
    /// The key with this printable name is.
    Key(String),
    /// The channel or pattern with this printable name is.
    Channel(String),
    /// The database is not among the user's.
    Database(u8, DatabaseSet),
    /// SORT would read keys that cannot be checked in advance.
    SortPattern,
    /// The subcommand does not exist. Holds the text of the reply.
    UnknownSubcommand(String),
}

impl Denial {
    /// Continues the words "this user".
    pub fn predicate(&self) -> String {
        let forbidden = match self {
            Self::Command(operation) => format!("run the '{operation}' command"),
            Self::Key(key) => format!("access the '{key}' key"),
            Self::Channel(channel) => format!("access the '{channel}' channel"),
            Self::Database(database, own) => format!(
                "access database {database}; select one of its databases ({own}), for example in \
                 the URL"
            ),
            Self::SortPattern => "read all keys, as SORT needs for BY and GET".to_owned(),
            Self::UnknownSubcommand(_) => "run an unknown subcommand".to_owned(),
        };
        format!("has no permissions to {forbidden}")
    }

    /// The text of the error reply.
    pub fn into_error(self) -> String {
        match self {
            Self::UnknownSubcommand(error) => error,
            denial => format!("NOPERM this user {}", denial.predicate()),
        }
    }

    pub(super) fn key(name: &[u8]) -> Self {
        Self::Key(printable(name, MAX_SHOWN_BYTES))
    }

    pub(in crate::commands) fn channel(name: &[u8]) -> Self {
        Self::Channel(printable(name, MAX_SHOWN_BYTES))
    }

    /// How far the check of `command` got. The selector that got furthest explains a refusal.
    pub(super) fn progress(&self, command: &Command) -> (u8, Option<usize>) {
        match self {
            Self::Command(_) | Self::UnknownSubcommand(_) => (0, None),
            Self::Key(name) | Self::Channel(name) => {
                (1, command.args().skip(1).position(|it| it == name.as_bytes()))
            }
            Self::Database(..) => (2, None),
            Self::SortPattern => (3, None),
        }
    }
}
