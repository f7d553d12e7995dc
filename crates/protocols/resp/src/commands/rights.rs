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
    has_own_rules: bool,
    has_own_channels: bool,
    /// The text of the user's own rules, unless they allow whatever a script can call.
    script_rules: Option<Bytes>,
}

impl Rights {
    /// The rights of a role that names no databases.
    pub fn of(role: Role) -> Self {
        Self {
            role,
            databases: None,
            rules: Arc::clone(role.rules()),
            has_own_rules: false,
            has_own_channels: false,
            script_rules: None,
        }
    }

    /// The rights of a role that names databases. A writer may flush them.
    pub fn confined(role: Role, databases: DatabaseSet) -> Self {
        let mut rules = role.rules().to_builder();
        let confinement =
            if databases.is_empty() { "resetdbs" } else { &format!("db={databases}") };
        let flush = (role >= Role::Write).then_some("+flushdb");
        let applied = flush.into_iter().chain([confinement]).try_for_each(|it| rules.apply(it));
        let rules = Arc::new(applied.and_then(|()| rules.finish()).expect("valid rules"));
        Self { databases: Some(databases), rules, ..Self::of(role) }
    }

    /// The rights of a user who has ACL rules instead of a role.
    pub fn with_rules(rules: Rules) -> Self {
        Self {
            role: if rules.allow_everything() { Role::Admin } else { Role::Write },
            databases: rules.databases(),
            has_own_rules: true,
            has_own_channels: rules.has_channels(),
            script_rules: (!rules.are_unrestricted()).then(|| rules.to_string().into()),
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
        self.has_own_rules
    }

    /// Whether the user's own rules grant channels. Those are never private ones.
    #[inline]
    pub const fn has_own_channels(&self) -> bool {
        self.has_own_channels
    }

    /// Whether the user may send every command. Unlike an admin, it may have rules against commands
    /// that ringkv lacks.
    pub fn is_unrestricted(&self) -> bool {
        self.role == Role::Admin || self.has_own_rules && self.script_rules.is_none()
    }

    /// The rules against which the calls of the user's scripts must be checked. A role needs none,
    /// because a script can only read and write, and that of a reader runs as with `EVAL_RO`.
    #[inline]
    pub const fn script_rules(&self) -> Option<&Bytes> {
        self.script_rules.as_ref()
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

    /// Whether the user may use this database. Any but 0 takes the right to SELECT it.
    pub fn allows(&self, database: u8) -> bool {
        self.rules.reaches(database)
    }

    /// Whether the user may read every key of every database.
    pub fn reads_all_keys(&self) -> bool {
        let is_readable = |it| self.allows(it) && self.rules.has_all_keys(it, KeyPermission::R);
        !self.is_confined() && DatabaseSet::ALL.iter().all(is_readable)
    }

    /// Whether CLIENT LIST shows the connections of other users. Every role has that command,
    /// because libraries use it, whereas ACL rules grant it as administration.
    pub fn sees_other_users(&self) -> bool {
        (self.has_own_rules || matches!(self.role, Role::Monitor | Role::Admin))
            && self.rules.administers(Id::Client)
    }

    /// Whether the user may run MONITOR.
    pub fn may_monitor(&self) -> bool {
        self.rules.administers(Id::Monitor)
    }

    /// Whether a subscriber gets this message. Only keyspace events are held back.
    #[inline]
    pub fn receives(&self, channel: &[u8], payload: &[u8]) -> bool {
        self.databases.is_none_or(|own| is_channel_visible(channel, own))
            && (!self.rules.has_patterns()
                || key_of_event(channel, payload)
                    .is_none_or(|key| self.rules.allows_event(channel, key)))
    }

    /// Checks that the user may run `command` while the database `selected` is selected.
    ///
    /// # Errors
    /// Returns the first thing that is forbidden.
    #[inline]
    pub fn check(&self, spec: &CommandSpec, command: &Command, selected: u8) -> Result<(), Denial> {
        self.rules.check(spec, command, selected)
    }

    /// The text of the error reply for a command of `spec`, with the role that would help.
    #[cold]
    pub fn error_for(&self, spec: &CommandSpec, denial: Denial) -> String {
        let remedy = match &denial {
            Denial::Command(operation) if self.rules.allows(*operation) => {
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
