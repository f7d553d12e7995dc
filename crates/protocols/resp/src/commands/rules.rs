//! Pure. Redis' ACL rules for commands, keys and channels, and the check of a command against them.

mod denial;
mod previous;
mod selector;
mod syntax;

use ring::DatabaseSet;

pub use self::denial::Denial;
use self::selector::CommandSet;
pub use self::selector::Selector;
pub use self::syntax::{MAX_RULES_BYTES, RuleError, RulesBuilder};
use super::{COMMANDS, Category, CommandSpec, Id, KeyPermission, Operation, is_channel_visible};
use crate::Command;

/// What a user may do: whatever its root rules allow, or any one of its selectors. The default
/// allows nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    root: Selector,
    selectors: Vec<Selector>,
    /// The commands that the root or a selector allows in all their forms.
    allowed: CommandSet,
    has_patterns: bool,
    databases: Option<DatabaseSet>,
    /// Those of the user's databases that a new connection can get into, or `None` for all.
    reachable: Option<DatabaseSet>,
}

impl Default for Rules {
    fn default() -> Self {
        Self::new(Selector::default(), Vec::new())
    }
}

impl Rules {
    fn new(root: Selector, selectors: Vec<Selector>) -> Self {
        let allowed = CommandSet::default();
        let mut rules =
            Self { root, selectors, allowed, has_patterns: true, databases: None, reachable: None };
        let databases = rules
            .effective()
            .try_fold(DatabaseSet::EMPTY, |all, selector| selector.databases.map(|own| all | own));
        for selector in [&mut rules.root].into_iter().chain(&mut rules.selectors) {
            selector.index(databases.is_some());
        }
        rules.allowed = CommandSet::of(|spec| rules.all().any(|it| it.allowed.contains(spec.id)));
        rules.has_patterns = !rules.root.has_all_names || !rules.selectors.is_empty();
        // Every connection starts in database 0.
        let selectable = (0..DatabaseSet::CAPACITY).filter(|it| *it == 0 || rules.may_select(*it));
        let reachable = selectable.collect::<DatabaseSet>() & databases.unwrap_or(DatabaseSet::ALL);
        let is_limited = databases.is_some() || reachable != DatabaseSet::ALL;
        Self { databases, reachable: is_limited.then_some(reachable), ..rules }
    }

    fn may_select(&self, database: u8) -> bool {
        let number = database.to_string();
        operations_of(Id::Select).any(|select| {
            self.all()
                .any(|it| it.has_database(database) && it.decide(select, Some(number.as_ref())))
        })
    }

    /// The rules outside parentheses.
    pub const fn root(&self) -> &Selector {
        &self.root
    }

    /// The rules in parentheses.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// The root and the selectors.
    pub fn all(&self) -> impl Iterator<Item = &Selector> {
        [&self.root].into_iter().chain(&self.selectors)
    }

    /// Leaves out those without commands, such as the root of a user who only has Valkey's roles.
    fn effective(&self) -> impl Iterator<Item = &Selector> {
        self.all().filter(|it| self.selectors.is_empty() || it.has_commands())
    }

    /// Leaves out those whose key patterns apply to no command.
    fn with_keys(&self) -> impl Iterator<Item = &Selector> {
        self.all().filter(|it| self.selectors.is_empty() || it.uses_keys)
    }

    /// Checks that the user may run `command` while the database `selected` is selected.
    ///
    /// # Errors
    /// Returns the first thing that is forbidden, by the selector that allows most of the command.
    #[inline]
    pub fn check(&self, spec: &CommandSpec, command: &Command, selected: u8) -> Result<(), Denial> {
        match self.root.check(spec, command, selected) {
            Ok(()) => Ok(()),
            Err(denial) => self.check_selectors(spec, command, selected, denial),
        }
    }

    #[cold]
    #[inline(never)]
    fn check_selectors(
        &self,
        spec: &CommandSpec,
        command: &Command,
        selected: u8,
        mut denial: Denial,
    ) -> Result<(), Denial> {
        for selector in &self.selectors {
            match selector.check(spec, command, selected) {
                Ok(()) => return Ok(()),
                Err(other) if other.progress(command) > denial.progress(command) => denial = other,
                Err(_) => {}
            }
        }
        Err(denial)
    }

    /// Checks that the user may run `command` in some database that it can reach.
    ///
    /// # Errors
    /// Returns what is forbidden in the first of those.
    pub fn check_anywhere(&self, spec: &CommandSpec, command: &Command) -> Result<(), Denial> {
        let mut databases = self.reachable.unwrap_or(DatabaseSet::ALL).iter();
        let first = self.check(spec, command, databases.next().unwrap_or(0));
        if first.is_err() && databases.any(|it| self.check(spec, command, it).is_ok()) {
            return Ok(());
        }
        first
    }

    /// Whether the command is allowed with any subcommand or argument.
    #[inline]
    pub fn allows_every_form(&self, id: Id) -> bool {
        self.allowed.contains(id)
    }

    /// Whether the command or subcommand is allowed, whatever its first argument.
    pub fn allows(&self, operation: Operation) -> bool {
        self.all().any(|it| it.allows(operation))
    }

    /// Whether a part of the command that needs `@admin` is allowed by rules without databases.
    pub(super) fn administers(&self, id: Id) -> bool {
        let mut operations = operations_of(id).filter(|it| it.categories.contains(Category::Admin));
        operations
            .any(|operation| self.all().any(|it| it.databases.is_none() && it.allows(operation)))
    }

    /// Whether one pattern gives this permission for a key of this database.
    pub fn allows_key(&self, database: u8, key: &[u8], needed: KeyPermission) -> bool {
        self.with_keys().any(|it| it.has_database(database) && it.allows_key(key, needed))
    }

    /// Whether the user has this permission for every key of this database.
    pub fn has_all_keys(&self, database: u8, needed: KeyPermission) -> bool {
        self.with_keys().any(|it| it.has_database(database) && it.has_all_keys(needed))
    }

    /// Whether the user may use a channel. A pattern of PSUBSCRIBE must equal one of the user's.
    pub fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.effective().any(|it| it.allows_channel(name, is_pattern))
    }

    /// Whether any rule grants channels.
    pub(super) fn has_channels(&self) -> bool {
        self.all().any(|it| !it.channels.is_empty())
    }

    /// Whether a subscriber may receive the keyspace event about `key`. `&*` is rarely meant to
    /// reveal other applications' keys, so key patterns limit it. A rule for certain channels is
    /// deliberate, and so is `&*` without any keys, which can only be for a listener.
    pub(super) fn allows_event(&self, channel: &[u8], key: &[u8]) -> bool {
        let allows_key = |it: &Selector| it.allows_key(key, KeyPermission::Any);
        let is_listener = || self.all().all(|it| it.keys.is_empty());
        let passes = |it: &Selector| !it.has_all_channels() || allows_key(it) || is_listener();
        if self.selectors.is_empty() {
            // The subscription has been checked against the same rules.
            return passes(&self.root);
        }
        self.effective()
            .filter(|it| it.databases.is_none_or(|own| is_channel_visible(channel, own)))
            .any(|it| {
                it.uses_keys && allows_key(it) || it.allows_channel(channel, false) && passes(it)
            })
    }

    /// Whether some key or channel may be forbidden in one of the user's databases.
    #[inline]
    pub const fn has_patterns(&self) -> bool {
        self.has_patterns
    }

    /// Whether no command that ringkv has, no key, no channel and no database is forbidden.
    pub(super) fn are_unrestricted(&self) -> bool {
        self.all().any(Selector::is_unrestricted)
    }

    /// Whether nothing is forbidden. Commands that ringkv lacks count too, because a rule such as
    /// `-bgsave` or `-cluster|meet` is meant to forbid what the HTTP API does in their place.
    pub fn allow_everything(&self) -> bool {
        self.all().any(|it| it.has_all_commands() && it.is_unrestricted())
    }

    /// Whether the user can see or change anything but its own connection.
    pub fn have_access(&self) -> bool {
        self.all().any(Selector::has_access)
    }

    /// The databases to which the user is confined: those of the root and the selectors, if each of
    /// them that allows commands has a rule such as `db=1,2`.
    pub const fn databases(&self) -> Option<DatabaseSet> {
        self.databases
    }

    /// Whether the user can get into this database, which for any but 0 takes SELECT.
    pub(super) fn reaches(&self, database: u8) -> bool {
        self.reachable.is_none_or(|own| own.contains(database))
    }
}

fn operations_of(id: Id) -> impl Iterator<Item = Operation> {
    COMMANDS.get(id as usize).into_iter().flat_map(CommandSpec::operations)
}

#[cfg(test)]
mod tests;
