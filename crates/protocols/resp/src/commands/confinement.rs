//! Pure. The rules that keep a user inside the databases to which they are confined (ADR 27).

use ring::DatabaseSet;

use super::{CommandSpec, Denial, Id, Role};
use crate::Command;
use crate::number::parse_integer;

/// The channel on which a RESP2 client gets redirected invalidations.
pub const INVALIDATION_CHANNEL: &[u8] = b"__redis__:invalidate";

/// The rule for a confined user's command. It applies in addition to the ACL rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confinement {
    /// The command concerns no database, so it also works before SELECT. What needs the role
    /// `admin` is refused, because it would show or change other databases. Messages that match a
    /// pattern of PSUBSCRIBE are filtered at delivery.
    Open,
    /// The selected database must be the user's.
    Selected,
    /// Like `Selected`, and the role `write` is enough.
    Flush,
    /// The database in the argument must be the user's.
    Select,
    /// Both the selected database and the destination must be the user's.
    Destination,
    /// No channel may carry the events of another database.
    Channels,
    /// The libraries, which all users share, must stay as they are.
    Functions,
    /// The command is refused.
    Denied,
}

impl CommandSpec {
    /// Checks that `command`, run in the database `selected`, stays inside the databases `own`.
    ///
    /// # Errors
    /// Returns what lies outside.
    pub fn check_confinement(
        &self,
        command: &Command,
        own: DatabaseSet,
        selected: u8,
    ) -> Result<(), Denial> {
        // The command itself rejects an argument that is not a database.
        let check_argument = |position: usize| {
            let named = command.arg(position).and_then(database_number);
            named.map_or(Ok(()), |database| check_database(own, database))
        };
        match self.confinement {
            Confinement::Open => self.require_role(command, Role::Write),
            Confinement::Selected | Confinement::Flush => check_database(own, selected),
            Confinement::Select => check_argument(1),
            Confinement::Destination => {
                check_database(own, selected)?;
                if self.id == Id::Move {
                    return check_argument(2);
                }
                let mut options = (3..command.len()).filter(|at| command.arg_is(*at, "DB"));
                options.try_for_each(|at| check_argument(at + 1))
            }
            Confinement::Channels => {
                self.foreign_channel(command, own).map_or(Ok(()), |it| Err(Denial::channel(it)))
            }
            // Whether a load changes anything is decided when it runs. KILL spares other users.
            Confinement::Functions if command.arg_is(1, "LOAD") || command.arg_is(1, "KILL") => {
                Ok(())
            }
            Confinement::Functions | Confinement::Denied => self.require_role(command, Role::Read),
        }
    }

    /// Allows only what this role may run.
    fn require_role(&self, command: &Command, role: Role) -> Result<(), Denial> {
        role.rules().root().check_command(self, command)
    }

    fn foreign_channel<'a>(&self, command: &'a Command, own: DatabaseSet) -> Option<&'a [u8]> {
        let is_foreign = |channel: &&[u8]| !is_channel_visible(channel, own);
        if self.publishes() {
            return command.arg(1).filter(|it| is_foreign(it) || *it == INVALIDATION_CHANNEL);
        }
        let takes_pattern = self.id == Id::PubSub
            && (command.arg_is(1, "CHANNELS") || command.arg_is(1, "SHARDCHANNELS"));
        command.args().skip(1).find(is_foreign).filter(|_| !takes_pattern)
    }
}

fn database_number(word: &[u8]) -> Option<u8> {
    u8::try_from(parse_integer(word)?).ok().filter(|number| *number < DatabaseSet::CAPACITY)
}

fn check_database(own: DatabaseSet, database: u8) -> Result<(), Denial> {
    if own.contains(database) { Ok(()) } else { Err(Denial::Database(database, own)) }
}

/// Whether a user of the databases `own` may use a channel. One that only resembles a channel of
/// keyspace events is hidden too, because it matches patterns such as `__keyevent@*`.
pub fn is_channel_visible(channel: &[u8], own: DatabaseSet) -> bool {
    let rest =
        channel.strip_prefix(b"__keyspace@").or_else(|| channel.strip_prefix(b"__keyevent@"));
    let Some(rest) = rest else { return true };
    let (number, suffix) = rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
    suffix.starts_with(b"__:") && database_number(number).is_some_and(|it| own.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{COMMANDS, Rights, lookup};

    const OWN: DatabaseSet = DatabaseSet::from_bits(0b110);

    fn command(line: &str) -> Command {
        Command::new(&Vec::from_iter(line.split(' ')))
    }

    fn check(role: Role, selected: u8, line: &str) -> Result<(), String> {
        let command = command(line);
        let (rights, spec) = (Rights::confined(role, OWN), lookup(command.name()).unwrap());
        rights.check(spec, &command, selected).map_err(|denial| rights.error_for(spec, denial))
    }

    #[test]
    fn the_rule_of_each_command_covers_the_databases_in_its_syntax() {
        for spec in COMMANDS {
            let rule = spec.confinement;
            let checks_argument = matches!(rule, Confinement::Select | Confinement::Destination);
            assert_eq!(spec.syntax.contains("database"), checks_argument, "{}", spec.name);
        }
    }

    #[test]
    fn a_confined_writer_connects_and_uses_their_own_databases() {
        for (selected, line) in [
            (0, "CLIENT SETNAME a"),
            (0, "INFO"),
            (0, "SELECT 2"),
            (0, "PSUBSCRIBE __keyspace@*"),
            (0, "SUBSCRIBE news __keyspace@1__:k __redis__:invalidate"),
            (0, "PUBLISH news __keyspace@0__:k"),
            (0, "PUBSUB CHANNELS __keyspace@*"),
            (0, "FUNCTION LIST"),
            (1, "FLUSHDB ASYNC"),
            (1, "MOVE k 2"),
            (1, "COPY DB 3 DB 2"),
        ] {
            assert_eq!(check(Role::Write, selected, line), Ok(()), "{line}");
        }
    }

    #[test]
    fn a_refusal_names_what_is_out_of_bounds() {
        for (selected, line, expected) in [
            (0, "GET k", "database 0; select one of its databases (1,2)"),
            (0, "EVAL script 0", "database 0"),
            (0, "FLUSHDB", "database 0"),
            (0, "MOVE k 1", "database 0"),
            (1, "SELECT 3", "database 3"),
            (1, "MOVE k 3", "database 3"),
            (1, "COPY a b DB 2 REPLACE db 3", "database 3"),
            (1, "FLUSHALL", "role admin"),
            (1, "SCRIPT FLUSH", "role admin"),
            (1, "FUNCTION DELETE a", "role write for all databases"),
            (1, "SUBSCRIBE news __keyspace@11__:k", "channel"),
            (1, "PUBLISH __keyevent@01__:del k", "channel"),
            (1, "PUBLISH __keyevent@1x__:del k", "channel"),
            (1, "PUBLISH __redis__:invalidate k", "channel"),
            (1, "PUBSUB NUMSUB __keyspace@0__:k", "channel"),
        ] {
            let error = check(Role::Write, selected, line).expect_err(line);
            assert!(error.starts_with("NOPERM") && error.contains(expected), "{line}: {error}");
        }
        for line in ["FLUSHDB", "SET k v", "FUNCTION LOAD code"] {
            assert!(check(Role::Read, 1, line).expect_err(line).ends_with("role write"));
        }
    }
}
