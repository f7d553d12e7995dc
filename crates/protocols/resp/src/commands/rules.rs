//! Pure. Redis' ACL rules for commands, keys and channels, and the check of a command against them.

mod syntax;

use std::cell::Cell;

use ring::DatabaseSet;

pub use self::syntax::{MAX_RULES_BYTES, RuleError, RulesBuilder};
use super::{
    COMMANDS, Category, CommandSpec, Id, KeyPermission, Kind, Operation, printable,
    sorts_by_other_keys, unknown_subcommand_error,
};
use crate::{Command, glob};

/// A denial shows this many bytes of a key or a channel.
const MAX_SHOWN_BYTES: usize = 128;

/// The commands, keys and channels that a user may use. The default allows none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The last one that selects a command decides.
    commands: Vec<CommandRule>,
    keys: Vec<(KeyPermission, Pattern)>,
    channels: Vec<Pattern>,
    databases: Option<DatabaseSet>,
    /// A bit for each command that is allowed in all its forms.
    allowed: [u64; COMMANDS.len().div_ceil(64)],
    /// Whether every key and every channel is allowed.
    has_all_names: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CommandRule {
    allows: bool,
    selection: Selection,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Selection {
    All,
    Category(Category),
    Command(Id),
    /// A subcommand or, as in `+select|1`, the first argument of another command.
    Argument(Id, String),
    /// A command or a category that only Redis has.
    Missing(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    text: String,
    /// Whether its only special character is a final `*`, as in nearly every pattern.
    is_prefix: bool,
}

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

    pub(super) fn channel(name: &[u8]) -> Self {
        Self::Channel(printable(name, MAX_SHOWN_BYTES))
    }
}

impl Pattern {
    fn new(text: &str) -> Self {
        let is_literal = |prefix: &str| !prefix.contains(['*', '?', '[', '\\']);
        Self { text: text.to_owned(), is_prefix: text.strip_suffix('*').is_some_and(is_literal) }
    }

    /// A name that takes too long to match does not match.
    #[inline]
    fn matches(&self, name: &[u8]) -> bool {
        match self.text.as_bytes() {
            // The first byte usually decides, which is cheaper than a call of `memcmp`.
            [prefix @ .., _] if self.is_prefix => {
                (prefix.is_empty() || prefix.first() == name.first()) && name.starts_with(prefix)
            }
            pattern => glob::matches(pattern, name, &Cell::new(glob::MAX_STEPS)) == Ok(true),
        }
    }

    fn matches_all(&self) -> bool {
        self.text == "*"
    }
}

impl Selection {
    fn includes(&self, operation: Operation, argument: Option<&[u8]>) -> bool {
        match self {
            Self::All => true,
            Self::Category(category) => operation.categories.contains(*category),
            Self::Command(id) => *id == operation.id,
            Self::Argument(id, word) => {
                *id == operation.id && argument.is_some_and(|it| crate::is_keyword(it, word))
            }
            Self::Missing(_) => false,
        }
    }
}

impl Rules {
    /// Derives the fields that speed up [`Self::check`].
    fn index(mut self) -> Self {
        let mut allowed = Self::default().allowed;
        for (word, specs) in allowed.iter_mut().zip(COMMANDS.chunks(64)) {
            for (bit, spec) in specs.iter().enumerate() {
                *word |= u64::from(spec.operations().all(|it| self.allows(it))) << bit;
            }
        }
        self.allowed = allowed;
        self.has_all_names = self.has_all_keys(KeyPermission::RW) && self.has_all_channels();
        self
    }

    /// Checks that the user may run `command`, apart from its database.
    ///
    /// # Errors
    /// Returns the first thing that is forbidden.
    #[inline]
    pub fn check(&self, spec: &CommandSpec, command: &Command) -> Result<(), Denial> {
        if !self.allows_every_form(spec.id) {
            self.check_form(spec, command)?;
        }
        if self.has_all_names { Ok(()) } else { self.check_names(spec, command) }
    }

    /// Whether the command is allowed with any subcommand or argument.
    #[inline]
    pub fn allows_every_form(&self, id: Id) -> bool {
        let index = id as usize;
        self.allowed.get(index / 64).is_some_and(|word| word >> (index % 64) & 1 != 0)
    }

    /// Whether the command or subcommand is allowed, whatever its arguments.
    pub fn allows(&self, operation: Operation) -> bool {
        self.decide(operation, operation.subcommand.map(str::as_bytes))
    }

    fn decide(&self, operation: Operation, argument: Option<&[u8]>) -> bool {
        let rule = self.commands.iter().rfind(|it| it.selection.includes(operation, argument));
        // As in Redis, no rule keeps a client from changing its login.
        rule.is_some_and(|rule| rule.allows)
            || matches!(operation.id, Id::Auth | Id::Hello | Id::Quit | Id::Reset)
    }

    #[cold]
    fn check_form(&self, spec: &CommandSpec, command: &Command) -> Result<(), Denial> {
        let argument = command.arg(1);
        match spec.operation_in(command) {
            Some(operation) if self.decide(operation, argument) => Ok(()),
            Some(operation) => Err(Denial::Command(operation)),
            None => Err(Denial::UnknownSubcommand(unknown_subcommand_error(
                spec.name,
                argument.unwrap_or_default(),
            ))),
        }
    }

    fn check_names(&self, spec: &CommandSpec, command: &Command) -> Result<(), Denial> {
        let check_key = |index, position| {
            let key = command.arg(position).unwrap_or_default();
            match self.allows_key(key, spec.key_permission_in(command, index)) {
                true => Ok(()),
                false => Err(Denial::Key(printable(key, MAX_SHOWN_BYTES))),
            }
        };
        if spec.kind == Kind::PubSub {
            return self.check_channels(spec, command);
        } else if spec.has_one_key() {
            check_key(0, 1)?;
        } else {
            spec.key_positions(command).enumerate().try_for_each(|(at, key)| check_key(at, key))?;
        }
        let is_sort = matches!(spec.id, Id::Sort | Id::SortRo);
        if is_sort && sorts_by_other_keys(command) && !self.has_all_keys(KeyPermission::R) {
            return Err(Denial::SortPattern);
        }
        Ok(())
    }

    fn check_channels(&self, spec: &CommandSpec, command: &Command) -> Result<(), Denial> {
        let n_channels = match spec.id {
            Id::Publish | Id::SPublish => 1,
            Id::Subscribe | Id::SSubscribe | Id::PSubscribe => command.len(),
            _ => 0,
        };
        let mut names = command.args().skip(1).take(n_channels);
        let denied = names.find(|name| !self.allows_channel(name, spec.id == Id::PSubscribe));
        denied.map_or(Ok(()), |name| Err(Denial::channel(name)))
    }

    /// Whether one pattern gives this permission for the key.
    #[inline]
    pub fn allows_key(&self, key: &[u8], needed: KeyPermission) -> bool {
        self.keys.iter().any(|(granted, it)| granted.includes(needed) && it.matches(key))
    }

    /// Whether the user may use a channel. A pattern of PSUBSCRIBE must equal one of the user's.
    pub fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.channels.iter().any(|it| match is_pattern {
            true => it.matches_all() || it.text.as_bytes() == name,
            false => it.matches(name),
        })
    }

    /// Whether the user has this permission for every key.
    pub fn has_all_keys(&self, needed: KeyPermission) -> bool {
        self.keys.iter().any(|(granted, it)| granted.includes(needed) && it.matches_all())
    }

    fn has_all_channels(&self) -> bool {
        self.channels.iter().any(Pattern::matches_all)
    }

    /// Whether a subscriber may receive the keyspace event about `key`. `&*` is rarely meant to
    /// reveal other applications' keys, so key patterns limit it. A rule for certain channels is
    /// deliberate, and so is a user without any keys, who can only be a listener.
    pub fn allows_event(&self, key: &[u8]) -> bool {
        self.keys.is_empty() || !self.has_all_channels() || self.allows_key(key, KeyPermission::Any)
    }

    /// Whether some key or channel is forbidden.
    #[inline]
    pub const fn has_patterns(&self) -> bool {
        !self.has_all_names
    }

    /// Whether nothing is forbidden.
    pub fn allow_everything(&self) -> bool {
        let mut public = COMMANDS.iter().filter(|spec| spec.kind != Kind::Internal);
        self.has_all_names
            && self.databases.is_none()
            && public.all(|spec| self.allows_every_form(spec.id))
    }

    /// The databases that a rule such as `db=1,2` names.
    pub const fn databases(&self) -> Option<DatabaseSet> {
        self.databases
    }
}

#[cfg(test)]
mod tests;
