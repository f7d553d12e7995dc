//! Pure. What a user may do, and the one check that every client's command passes.

use std::fmt;

use ring::DatabaseSet;

use super::{CommandSpec, Confinement, Role};
use crate::Command;

/// A role, and the databases to which it applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rights {
    /// What the user may do.
    pub role: Role,
    /// The databases to which the user is confined, or `None` if the role names none.
    pub databases: Option<DatabaseSet>,
}

impl Rights {
    /// The rights of a role that names no databases.
    pub const fn of(role: Role) -> Self {
        Self { role, databases: None }
    }

    /// Whether the role names databases.
    pub const fn is_confined(self) -> bool {
        self.databases.is_some()
    }

    /// Whether the user may read this database.
    pub fn allows(self, database: u8) -> bool {
        self.databases.is_none_or(|own| own.contains(database))
    }

    /// Whether these rights have at least the role and the databases of `other`.
    pub fn includes(self, other: Self) -> bool {
        let covers = |own: DatabaseSet| other.databases.is_some_and(|it| (it - own).is_empty());
        self.role >= other.role && self.databases.is_none_or(covers)
    }

    /// Checks that the user may run `command` while the database `selected` is selected.
    ///
    /// # Errors
    /// Returns the text of a NOPERM reply, or the error for an unknown subcommand.
    #[inline]
    pub fn check(self, spec: &CommandSpec, command: &Command, selected: u8) -> Result<(), String> {
        let Some(own) = self.databases else { return spec.check_role(command, self.role) };
        match spec.confinement {
            Confinement::Flush if self.role >= Role::Write => {}
            Confinement::Flush => spec.check_subcommand(command, Role::Write.as_str())?,
            _ => spec.check_role(command, self.role)?,
        }
        spec.check_confinement(command, own, selected)
    }
}

/// As in a users file.
impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.databases {
            Some(own) => write!(f, "{}:{own}", self.role),
            None => write!(f, "{}", self.role),
        }
    }
}
