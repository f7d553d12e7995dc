//! Pure. What a user may do, and the one check that every client's command passes.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ring::DatabaseSet;

use super::{CommandSpec, Confinement, Denial, Id, KeyPermission, Role, Rules, is_channel_visible};
use crate::Command;

/// A user's rules, and the databases to which they apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    role: Role,
    /// A copy of what the rules say, because every command needs it.
    databases: Option<DatabaseSet>,
    rules: Arc<Rules>,
    /// The text of the rules, unless they are those of the role.
    own_rules: Option<Bytes>,
}

impl Rights {
    /// The rights of a role that names no databases.
    pub fn of(role: Role) -> Self {
        Self { role, databases: None, rules: Arc::clone(role.rules()), own_rules: None }
    }

    /// The rights of a role that names databases. A writer may flush them.
    pub fn confined(role: Role, databases: DatabaseSet) -> Self {
        let mut rules = role.rules().to_builder();
        let confinement =
            if databases.is_empty() { "resetdbs" } else { &format!("db={databases}") };
        let flush = (role >= Role::Write).then_some("+flushdb");
        let applied = flush.into_iter().chain([confinement]).try_for_each(|it| rules.apply(it));
        let rules = Arc::new(applied.and_then(|()| rules.finish()).expect("valid rules"));
        Self { role, databases: Some(databases), rules, own_rules: None }
    }

    /// The rights of a user who has ACL rules instead of a role.
    pub fn with_rules(rules: Rules) -> Self {
        Self {
            role: if rules.allow_everything() { Role::Admin } else { Role::Write },
            databases: rules.databases(),
            own_rules: Some(rules.to_string().into()),
            rules: Arc::new(rules),
        }
    }

    /// The user's role. ACL rules count as `admin` if they allow everything. Otherwise they count
    /// as `write`, and decide about each command and key themselves.
    #[inline]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// The rules, also those for which a role stands.
    #[inline]
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Whether the user has ACL rules instead of a role.
    pub const fn has_own_rules(&self) -> bool {
        self.own_rules.is_some()
    }

    /// The rules against which the calls of the user's scripts must be checked. A role needs none,
    /// because a script can only read and write, and that of a reader runs as with `EVAL_RO`.
    #[inline]
    pub fn script_rules(&self) -> Option<&Bytes> {
        self.own_rules.as_ref().filter(|_| self.role != Role::Admin)
    }

    /// The databases to which the user is confined.
    #[inline]
    pub const fn databases(&self) -> Option<DatabaseSet> {
        self.databases
    }

    /// Whether the user is confined to databases.
    pub const fn is_confined(&self) -> bool {
        self.databases.is_some()
    }

    /// Whether the user may use this database.
    pub fn allows(&self, database: u8) -> bool {
        self.databases.is_none_or(|own| own.contains(database))
    }

    /// Whether the user may be told of this key.
    pub fn sees_key(&self, database: u8, key: &[u8]) -> bool {
        self.allows(database) && self.rules.allows_key(key, KeyPermission::Any)
    }

    /// Whether the user may read every key of every database.
    pub fn reads_all_keys(&self) -> bool {
        !self.is_confined() && self.rules.has_all_keys(KeyPermission::R)
    }

    /// Whether CLIENT LIST shows the connections of other users. Every role has that command,
    /// because libraries use it, whereas ACL rules grant it as administration.
    pub const fn sees_other_users(&self) -> bool {
        !self.is_confined()
            && (self.has_own_rules() || matches!(self.role, Role::Monitor | Role::Admin))
    }

    /// Whether the user may run MONITOR.
    pub fn may_monitor(&self) -> bool {
        !self.is_confined() && self.rules.allows_every_form(Id::Monitor)
    }

    /// Whether a subscriber gets this message. Only keyspace events are held back.
    #[inline]
    pub fn receives(&self, channel: &[u8], payload: &[u8]) -> bool {
        self.databases.is_none_or(|own| is_channel_visible(channel, own))
            && (!self.rules.has_patterns()
                || key_of_event(channel, payload).is_none_or(|key| self.rules.allows_event(key)))
    }

    /// Checks that the user may run `command` while the database `selected` is selected.
    ///
    /// # Errors
    /// Returns the first thing that is forbidden.
    #[inline]
    pub fn check(&self, spec: &CommandSpec, command: &Command, selected: u8) -> Result<(), Denial> {
        self.rules.check(spec, command)?;
        self.databases.map_or(Ok(()), |own| spec.check_confinement(command, own, selected))
    }

    /// The text of the error reply for a command of `spec`, with the role that would help.
    #[cold]
    pub fn error_for(&self, spec: &CommandSpec, denial: Denial) -> String {
        let remedy = match &denial {
            Denial::Command(operation) if self.is_confined() && self.rules.allows(*operation) => {
                format!("; it needs the role {} for all databases", Role::needed_for(*operation))
            }
            _ if self.has_own_rules() => String::new(),
            Denial::Command(_) if self.is_confined() && spec.confinement == Confinement::Flush => {
                format!("; it needs the role {}", Role::Write)
            }
            Denial::Command(operation) => {
                format!("; it needs the role {}", Role::needed_for(*operation))
            }
            Denial::Channel(_) => {
                "; use an ordinary channel, or the keyspace events of one of its databases".into()
            }
            _ => String::new(),
        };
        denial.into_error() + &remedy
    }
}

/// The key that a message is about, if it is a keyspace event.
fn key_of_event<'a>(channel: &'a [u8], payload: &'a [u8]) -> Option<&'a [u8]> {
    if channel.starts_with(b"__keyevent@") {
        return Some(payload);
    }
    channel.strip_prefix(b"__keyspace@")?.splitn(2, |byte| *byte == b':').nth(1)
}

/// As in a users file.
impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.databases {
            _ if self.has_own_rules() => write!(f, "{}", self.rules),
            Some(own) => write!(f, "{}:{own}", self.role),
            None => write!(f, "{}", self.role),
        }
    }
}
