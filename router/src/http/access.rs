//! Pure. What an HTTP request needs, in terms of the commands that it stands for. [`Rights::check`]
//! decides about them, as it does over RESP.

use axum::http::StatusCode;
use resp::Command;
use resp::commands::{Denial, Rights, Role, lookup};
use resp::redis::DATABASES;
use shard_api::Problem;

use super::{HttpError, Refused};
use crate::audit::Reason;

/// What a user must be allowed to do for a request.
#[derive(Clone, Debug)]
pub(super) enum Need {
    /// To select the database, and to run the commands there.
    Commands(u8, Vec<Command>),
    /// To run INFO, and to list and read every key of every database.
    AllKeys,
    /// To run every command on every key and channel.
    Everything,
}

impl Need {
    /// The statistics of the cluster, which INFO shows.
    pub(super) fn statistics() -> Self {
        Self::Commands(0, vec![Command::new(&["INFO"])])
    }

    /// The names of the keys in a database.
    pub(super) fn names(database: u8) -> Self {
        Self::Commands(database, vec![Command::new(&["SCAN", "0"])])
    }

    pub(super) fn is_met_by(&self, rights: &Rights) -> bool {
        match self {
            Self::Commands(database, commands) => check(rights, *database, commands).is_ok(),
            Self::AllKeys => {
                let mut needs = (0..DATABASES).map(Self::names).chain([Self::statistics()]);
                rights.reads_all_keys() && needs.all(|need| need.is_met_by(rights))
            }
            Self::Everything => rights.role() == Role::Admin,
        }
    }

    /// Fails with 403 unless the rights meet this need.
    pub(super) fn authorize(&self, rights: &Rights) -> Result<(), HttpError> {
        let needed = match self {
            Self::Commands(database, commands) => {
                return check(rights, *database, commands).map_err(|it| denied(rights, it));
            }
            _ if self.is_met_by(rights) => return Ok(()),
            Self::AllKeys => "the role read for all databases, or INFO, SELECT, SCAN and all keys",
            Self::Everything => "the role admin, or the rules ~* &* +@all",
        };
        Err(refused(&format!("this request needs {needed}"), Reason::Command, None))
    }
}

/// Checks what a new connection would send to run the commands in a database. It starts in database
/// 0, and needs SELECT for any other.
pub(super) fn check(rights: &Rights, database: u8, commands: &[Command]) -> Result<(), Denial> {
    let check = |command: &Command, selected| {
        let spec = lookup(command.name()).expect("the router builds only known commands");
        rights.check(spec, command, selected)
    };
    if database != 0 {
        check(&Command::new(&["SELECT", &database.to_string()]), 0)?;
    }
    commands.iter().try_for_each(|command| check(command, database))
}

/// The commands that read the type, the size and the TTL of a key.
pub(super) fn inspection(key: &[u8]) -> [Command; 3] {
    [&[&b"TYPE"[..], key][..], &[b"MEMORY", b"USAGE", key], &[b"PTTL", key]].map(Command::new)
}

/// The response to a request that stands for a forbidden command.
pub(super) fn denied(rights: &Rights, denial: Denial) -> HttpError {
    let detail = match &denial {
        Denial::Database(database, own) => {
            format!("this user has the databases {own}, and cannot access database {database}")
        }
        Denial::Command(operation) if !rights.has_own_rules() => {
            let role = Role::needed_for(*operation);
            format!("this request needs the role {role}, because it stands for '{operation}'")
        }
        denial => format!("this user {}", denial.predicate()),
    };
    let (reason, object) = Reason::of(denial).unzip();
    refused(&detail, reason.unwrap_or(Reason::Command), object)
}

/// A response that the audit log records as a refusal.
pub(super) fn refused(cause: &str, reason: Reason, object: Option<String>) -> HttpError {
    let error = forbidden(format!("{cause}; log in as a user who has that right"));
    HttpError { refused: Some(Box::new(Refused { reason, object })), ..error }
}

pub(super) fn forbidden(detail: String) -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, Problem::PERMISSION_DENIED, detail)
}

#[cfg(test)]
mod tests {
    use resp::commands::Rules;

    use super::*;

    #[test]
    fn any_database_but_the_first_needs_select() {
        for (rules, databases, has_all_keys) in [
            ("~* +@all", [true, true, true], true),
            ("~* +@all -scan", [false, false, false], false),
            ("~* +@all -select", [true, false, false], false),
            ("~* +@all -select +select|1", [true, true, false], false),
            ("~* +@all db=1,2", [false, true, true], false),
            ("~* +@all -select db=1,2", [false, false, false], false),
        ] {
            let rights = Rights::with_rules(Rules::parse(rules).unwrap());
            assert_eq!(
                [0, 1, 2].map(|it| Need::names(it).is_met_by(&rights)),
                databases,
                "{rules}"
            );
            assert_eq!(Need::AllKeys.is_met_by(&rights), has_all_keys, "{rules}");
        }
    }
}
