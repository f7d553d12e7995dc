//! Pure. COMMAND, from which clients learn where a command's keys are and whether it writes.
//!
//! No command has a request or response policy, because a cluster client sees only one node.

mod key_specs;

use crate::commands::{
    COMMANDS, Caching, Category, CommandSpec, Id, KeyPermission, Kind, Operation, lookup,
};
use crate::{Command, is_keyword};

use super::arguments::arguments;
use super::modules::JSON_MODULE;
use super::subcommands::subcommand_error;
use super::{CommandResult, Glob, Reply, SYNTAX_ERROR};

/// Maximum size of a COMMAND INFO, DOCS or LIST, whose work grows with its names or its pattern.
pub(super) const MAX_QUERY_BYTES: usize = 16 << 10;

pub(super) fn execute(command: &Command, has_documents: bool) -> CommandResult {
    let visible = Visible { has_documents };
    let describe_all =
        || Reply::Array(visible.all().map(|spec| Entry::of(spec).describe()).collect());
    let Some(subcommand) = command.arg(1) else { return Ok(describe_all()) };
    let names = command.args().skip(2);
    match (subcommand.to_ascii_lowercase().as_slice(), command.len()) {
        (b"info" | b"docs" | b"list", _) if command.raw().len() > MAX_QUERY_BYTES => {
            Err(format!("ERR this command takes at most {MAX_QUERY_BYTES} bytes").into())
        }
        (b"count", 2) => Ok(Reply::count(visible.all().count())),
        (b"list", _) => list(command, visible),
        (b"info", 2) => Ok(describe_all()),
        (b"info", _) => {
            let describe =
                |name| Entry::named(name, visible).map_or(Reply::NullArray, Entry::describe);
            Ok(Reply::Array(names.map(describe).collect()))
        }
        (b"docs", 2) => Ok(Reply::Map(visible.all().map(document).collect())),
        (b"docs", _) => {
            Ok(Reply::Map(names.filter_map(|name| visible.lookup(name)).map(document).collect()))
        }
        (b"getkeys", 3..) => keys(command, visible, |key, _| key),
        (b"getkeysandflags", 3..) => {
            keys(command, visible, |key, needed| Reply::Array(vec![key, key_specs::flags(needed)]))
        }
        _ => Err(subcommand_error(Id::Command, command)),
    }
}

/// The commands that clients see. Those between routers and shards are hidden.
#[derive(Clone, Copy)]
struct Visible {
    has_documents: bool,
}

impl Visible {
    fn includes(self, spec: &CommandSpec) -> bool {
        spec.kind != Kind::Internal && (self.has_documents || !spec.is_json())
    }

    fn all(self) -> impl Iterator<Item = &'static CommandSpec> {
        COMMANDS.iter().filter(move |spec| self.includes(spec))
    }

    fn lookup(self, name: &[u8]) -> Option<&'static CommandSpec> {
        lookup(name).filter(|spec| self.includes(spec))
    }
}

fn list(command: &Command, visible: Visible) -> CommandResult {
    let all = visible.all().map(Entry::of).flat_map(|entry| entry.children().chain([entry]));
    let has_filter =
        |name| command.len() == 5 && command.arg_is(2, "FILTERBY") && command.arg_is(3, name);
    let value = command.arg(4).unwrap_or_default().to_ascii_lowercase();
    let entries: Vec<Entry> = if command.len() == 2 {
        all.collect()
    } else if has_filter("PATTERN") {
        let glob = Glob::new(&value);
        all.filter(|entry| glob.matches(entry.name().as_bytes()) == Ok(true)).collect()
    } else if has_filter("ACLCAT") {
        let category = [b"@", value.as_slice()].concat();
        all.filter(|entry| entry.categories().any(|name| name.as_bytes() == category)).collect()
    } else if has_filter("MODULE") {
        all.filter(|entry| entry.spec.is_json() && is_keyword(&value, JSON_MODULE)).collect()
    } else {
        return Err(SYNTAX_ERROR.into());
    };
    Ok(Reply::Array(entries.into_iter().map(|entry| Reply::text(entry.name())).collect()))
}

/// Lists the keys of the command that follows the subcommand.
fn keys(
    command: &Command,
    visible: Visible,
    element: impl Fn(Reply, KeyPermission) -> Reply,
) -> CommandResult {
    const NO_KEYS: &str = "ERR The command has no key arguments";
    let spec = command.arg(2).and_then(|name| visible.lookup(name));
    let spec = spec.ok_or("ERR Invalid command specified")?;
    if spec.keys.first == 0 {
        return Err(NO_KEYS.into());
    }
    let inner = command.slice(2..command.len()).filter(|inner| spec.has_arity(inner.len()));
    let inner = inner.ok_or("ERR Invalid number of arguments specified for command")?;
    let keys = spec.key_positions(&inner).map(|position| Reply::value(inner.arg_bytes(position)));
    let keys: Vec<_> = keys
        .enumerate()
        .map(|(index, key)| element(key, spec.key_permission_in(&inner, index)))
        .collect();
    if keys.is_empty() && !spec.is_script() {
        return Err(NO_KEYS.into());
    }
    Ok(Reply::Array(keys))
}

/// A command, or one of its subcommands.
#[derive(Clone, Copy)]
struct Entry {
    spec: &'static CommandSpec,
    operation: Operation,
}

impl Entry {
    const fn of(spec: &'static CommandSpec) -> Self {
        Self { spec, operation: spec.operation() }
    }

    /// Looks up a name such as `get` or `client|id`, ignoring ASCII case.
    fn named(name: &[u8], visible: Visible) -> Option<Self> {
        let parent = Self::of(visible.lookup(name.split(|byte| *byte == b'|').next()?)?);
        let mut family = parent.children().chain([parent]);
        family.find(|entry| entry.name().as_bytes().eq_ignore_ascii_case(name))
    }

    fn children(self) -> impl Iterator<Item = Self> {
        let subcommands = self.spec.subcommands().filter(move |_| !self.is_subcommand());
        subcommands.map(move |operation| Self { operation, ..self })
    }

    const fn is_subcommand(self) -> bool {
        self.operation.subcommand.is_some()
    }

    fn name(self) -> String {
        self.operation.to_string()
    }

    /// Builds the ten elements of the reply to COMMAND INFO.
    fn describe(self) -> Reply {
        let children: Vec<_> = self.children().map(Self::describe).collect();
        // The keys of a container such as XINFO belong to its subcommands.
        let has_keys = children.is_empty() && self.operation.subcommand != Some("help");
        let key_specs = if has_keys { key_specs::of(self.spec) } else { Vec::new() };
        let [first, last, step] = key_specs::fixed_range(&key_specs).map(Reply::Integer);
        let arity = if self.is_subcommand() { -2 } else { self.spec.arity };
        Reply::Array(vec![
            Reply::text(self.name()),
            Reply::Integer(arity.into()),
            Reply::Set(self.flags().map(Reply::Simple).collect()),
            first,
            last,
            step,
            Reply::Set(self.categories().map(Reply::Simple).collect()),
            Reply::Array(tip(self.spec).into_iter().map(Reply::text).collect()),
            Reply::Array(
                key_specs
                    .iter()
                    .enumerate()
                    .map(|(index, it)| it.describe(self.spec.key_permission(index)))
                    .collect(),
            ),
            Reply::Array(children),
        ])
    }

    fn flags(self) -> impl Iterator<Item = &'static str> {
        let CommandSpec { id, kind, keys, .. } = *self.spec;
        let of_kind: &[&str] = match kind {
            _ if matches!(id, Id::FlushAll | Id::FlushDb) => &["write"],
            Kind::Read if id == Id::Watch => &["fast"],
            Kind::Read => &["readonly", "fast"],
            Kind::Write => &["write", "denyoom", "fast"],
            Kind::Range => &["readonly"],
            Kind::Connection | Kind::Server => &["loading", "stale", "fast"],
            Kind::PubSub => &["pubsub", "loading", "stale"],
            Kind::Internal => &["admin"],
        };
        of_kind.iter().copied().chain(those_that_apply([
            ("blocking", may_block(self.spec)),
            ("script_runner", self.spec.is_script()),
            ("movablekeys", keys.first > 0 && keys.last == 0),
        ]))
    }

    fn categories(self) -> impl Iterator<Item = &'static str> {
        self.operation.categories.iter().map(Category::as_str)
    }
}

fn those_that_apply<const N: usize>(
    names: [(&'static str, bool); N],
) -> impl Iterator<Item = &'static str> {
    names.into_iter().filter_map(|(name, applies)| applies.then_some(name))
}

const fn may_block(spec: &CommandSpec) -> bool {
    spec.categories.contains(Category::Blocking) && spec.keys.first > 0
}

/// Keeps a client from caching a read whose reply can change while its key does not.
const fn tip(spec: &CommandSpec) -> Option<&'static str> {
    match spec.caching() {
        Caching::Cacheable => None,
        Caching::Nondeterministic => Some("nondeterministic_output"),
        Caching::Uncacheable => Some("dont_cache"),
    }
}

fn document(spec: &CommandSpec) -> (Reply, Reply) {
    let group = match spec.kind {
        _ if spec.is_json() => "module",
        Kind::Connection => "connection",
        Kind::PubSub => "pubsub",
        Kind::Server | Kind::Internal => "server",
        Kind::Read | Kind::Write | Kind::Range => "generic",
    };
    let pair = |name: &str, value: &str| (Reply::text(name), Reply::text(value));
    let mut pairs =
        vec![pair("summary", spec.summary), pair("since", spec.since), pair("group", group)];
    let arguments = arguments(spec.syntax);
    if !arguments.is_empty() {
        pairs.push((Reply::text("arguments"), Reply::Array(arguments)));
    }
    (Reply::text(spec.name), Reply::Map(pairs))
}
