//! Pure. One set of rules for commands, keys, channels and databases, which allows a command only
//! as a whole.

use std::cell::Cell;

use ring::DatabaseSet;

use super::denial::Denial;
use crate::commands::{
    COMMANDS, Category, CommandSpec, Id, KeyPermission, Kind, Operation, sorts_by_other_keys,
    unknown_subcommand_error,
};
use crate::{Command, glob};

/// The rules in one pair of parentheses, or those outside all of them. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// The last one that selects a command decides.
    pub(super) commands: Vec<CommandRule>,
    pub(super) keys: Vec<(KeyPermission, Pattern)>,
    pub(super) channels: Vec<Pattern>,
    pub(super) databases: Option<DatabaseSet>,
    /// The commands that are allowed in all their forms.
    pub(super) allowed: CommandSet,
    /// Whether every key and every channel is allowed.
    pub(super) has_all_names: bool,
    /// Whether some command with keys is allowed.
    pub(super) uses_keys: bool,
    /// Whether this has databases, but its user is not confined. FUNCTION LOAD and KILL are then
    /// forbidden, because they spare other users only if their caller is confined.
    is_confined_alone: bool,
}

/// A bit for each command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CommandSet([u64; COMMANDS.len().div_ceil(64)]);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandRule {
    pub(super) allows: bool,
    pub(super) selection: Selection,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    All,
    Category(Category),
    Command(Id),
    /// A subcommand or, as in `+select|1`, the first argument of another command.
    Argument(Id, String),
    /// A command or a category that only Redis has.
    Missing(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// Whether its only special character is a final `*`, as in nearly every pattern.
    is_prefix: bool,
}

impl CommandSet {
    pub(super) fn of(includes: impl Fn(&CommandSpec) -> bool) -> Self {
        let mut set = Self::default();
        for (word, specs) in set.0.iter_mut().zip(COMMANDS.chunks(64)) {
            for (bit, spec) in specs.iter().enumerate() {
                *word |= u64::from(includes(spec)) << bit;
            }
        }
        set
    }

    #[inline]
    pub(super) fn contains(&self, id: Id) -> bool {
        let index = id as usize;
        self.0.get(index / 64).is_some_and(|word| word >> (index % 64) & 1 != 0)
    }
}

impl Pattern {
    pub(super) fn new(text: &str) -> Self {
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

    pub(super) fn matches_all(&self) -> bool {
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

impl Selector {
    /// Derives the fields that speed up [`Self::check`].
    pub(super) fn index(&mut self, is_user_confined: bool) {
        self.is_confined_alone = self.databases.is_some() && !is_user_confined;
        self.allowed = CommandSet::of(|spec| spec.operations().all(|it| self.allows(it)));
        self.has_all_names = self.has_all_keys(KeyPermission::RW) && self.has_all_channels();
        self.uses_keys = public_commands()
            .any(|spec| spec.keys.first > 0 && self.possible_operations(spec).next().is_some());
    }

    #[inline]
    pub(super) fn check(
        &self,
        spec: &CommandSpec,
        command: &Command,
        selected: u8,
    ) -> Result<(), Denial> {
        self.check_command(spec, command)?;
        self.databases.map_or(Ok(()), |own| spec.check_confinement(command, own, selected))
    }

    /// Checks everything but the databases.
    #[inline]
    pub(in crate::commands) fn check_command(
        &self,
        spec: &CommandSpec,
        command: &Command,
    ) -> Result<(), Denial> {
        if !self.allowed.contains(spec.id) {
            self.check_form(spec, command)?;
        }
        if self.has_all_names { Ok(()) } else { self.check_names(spec, command) }
    }

    /// Whether the command or subcommand is allowed, whatever its arguments.
    pub fn allows(&self, operation: Operation) -> bool {
        self.decide(operation, operation.subcommand.map(str::as_bytes))
    }

    pub(super) fn decide(&self, operation: Operation, argument: Option<&[u8]>) -> bool {
        if self.is_confined_alone
            && matches!((operation.id, operation.subcommand), (Id::Function, Some("load" | "kill")))
        {
            return false;
        }
        let rule = self.commands.iter().rfind(|it| it.selection.includes(operation, argument));
        // As in Redis, no rule keeps a client from changing its login.
        rule.is_some_and(|rule| rule.allows)
            || matches!(operation.id, Id::Auth | Id::Hello | Id::Quit | Id::Reset)
    }

    /// The operations of a command that are allowed, at least with some first argument.
    fn possible_operations(&self, spec: &CommandSpec) -> impl Iterator<Item = Operation> {
        let allows_argument = |rule: &CommandRule| {
            matches!(&rule.selection, Selection::Argument(id, word)
                if *id == spec.id && self.decide(spec.operation(), Some(word.as_bytes())))
        };
        let has_argument = !spec.is_container() && self.commands.iter().any(allows_argument);
        spec.operations().filter(move |it| has_argument || self.allows(*it))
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
                false => Err(Denial::key(key)),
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
    pub(super) fn allows_key(&self, key: &[u8], needed: KeyPermission) -> bool {
        self.keys.iter().any(|(granted, it)| granted.includes(needed) && it.matches(key))
    }

    /// Whether the user may use a channel. A pattern of PSUBSCRIBE must equal one of the user's.
    pub(super) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.channels.iter().any(|it| match is_pattern {
            true => it.matches_all() || it.text.as_bytes() == name,
            false => it.matches(name),
        })
    }

    /// Whether the user has this permission for every key.
    pub(super) fn has_all_keys(&self, needed: KeyPermission) -> bool {
        self.keys.iter().any(|(granted, it)| granted.includes(needed) && it.matches_all())
    }

    pub(super) fn has_all_channels(&self) -> bool {
        self.channels.iter().any(Pattern::matches_all)
    }

    /// The databases that a rule such as `db=1,2` names.
    pub const fn databases(&self) -> Option<DatabaseSet> {
        self.databases
    }

    pub(super) fn has_database(&self, database: u8) -> bool {
        self.databases.is_none_or(|own| own.contains(database))
    }

    /// Whether any rule allows commands.
    pub(super) fn has_commands(&self) -> bool {
        self.commands.iter().any(|rule| rule.allows)
    }

    /// Whether nothing that ringkv has is forbidden.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.has_all_names
            && self.databases.is_none()
            && public_commands().all(|spec| self.allowed.contains(spec.id))
    }

    /// Whether the rules for commands are `+@all`, without an exception.
    pub(super) fn has_all_commands(&self) -> bool {
        self.commands.first().is_some_and(|rule| rule.selection == Selection::All)
            && self.commands.iter().all(|rule| rule.allows)
    }

    /// Whether this lets a client see or change anything but its own connection.
    pub(super) fn has_access(&self) -> bool {
        !self.keys.is_empty()
            || !self.channels.is_empty()
            || public_commands()
                .any(|spec| self.possible_operations(spec).any(|it| !is_harmless(spec, it)))
    }
}

fn public_commands() -> impl Iterator<Item = &'static CommandSpec> {
    COMMANDS.iter().filter(|spec| spec.kind != Kind::Internal)
}

/// Whether an operation reveals and changes nothing if its user has no keys and no channels. A new
/// command without keys does not count until it is listed here.
fn is_harmless(spec: &CommandSpec, operation: Operation) -> bool {
    match (operation.id, operation.subcommand) {
        (_, Some("help"))
        | (Id::Acl, Some("cat" | "genpass" | "whoami"))
        | (Id::Client, Some("capa" | "getname" | "id" | "info" | "setinfo" | "setname"))
        | (Id::Client, Some("caching" | "getredir" | "no-touch" | "reply" | "trackinginfo"))
        | (Id::Cluster, Some("info" | "keyslot"))
        | (Id::Auth | Id::Hello | Id::Quit | Id::Reset | Id::Select | Id::Command, _)
        | (Id::Ping | Id::Echo | Id::Time | Id::Wait | Id::WaitAof, _)
        | (Id::Asking | Id::ReadOnly | Id::ReadWrite, _)
        | (Id::Multi | Id::Exec | Id::Discard | Id::Unwatch, _)
        | (Id::Publish | Id::Subscribe | Id::PSubscribe | Id::Unsubscribe | Id::PUnsubscribe, _)
        | (Id::SPublish | Id::SSubscribe | Id::SUnsubscribe, _) => true,
        // A script needs no key to keep a shard busy.
        _ => spec.keys.first > 0 && !spec.is_script(),
    }
}
