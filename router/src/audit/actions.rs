//! Pure. Which commands the audit log records, and which of their arguments it may show.

use bytes::Bytes;
use resp::Command;
use resp::commands::{CommandSpec, Id, KeyPermission, Kind, Role};
use resp::redis::{Glob, script_sha};
use router_protocol::script_report::WrittenKeys;
use router_protocol::settings::Setting;
use shard_api::{KeyName, is_password_rule};

/// An entry shows further arguments until it has this many bytes of them.
const MAX_OBJECT_BYTES: usize = 4 << 10;

/// What a caller has asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Action {
    /// A command such as `config|set`, or a route such as `POST /scale`.
    pub(crate) name: String,
    /// The keys, users or settings that it names.
    pub(crate) object: String,
    pub(crate) database: Option<u8>,
}

/// The pattern of the keys whose writes are recorded.
pub(crate) struct KeyFilter(Bytes);

impl Action {
    pub(crate) const LOGIN: &str = "login";

    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// Describes what a script has written besides its declared keys.
    pub(super) fn of_script(WrittenKeys { call, keys, n_more }: &WrittenKeys) -> Self {
        let object = join_some(keys.iter().map(Vec::as_slice), *n_more);
        Self { name: call.command.clone(), object, database: Some(call.database) }
    }

    /// Describes an administrative command: one without keys or channels that neither a reader nor
    /// a monitor may run. So a new one is recorded without being listed here.
    pub(crate) fn administrative(
        spec: &CommandSpec,
        command: &Command,
        database: u8,
    ) -> Option<Self> {
        let observers = [Role::Read, Role::Monitor].map(Role::rules);
        if observers.iter().any(|rules| rules.allows_every_form(spec.id))
            || !matches!(spec.kind, Kind::Connection | Kind::Server | Kind::Range)
        {
            return None;
        }
        let operation = spec.operation_in(command)?;
        if observers.iter().any(|rules| rules.allows(operation)) {
            return None;
        }
        // Any other argument may be a password, a value or a library's source.
        let n_shown = match (spec.id, operation.subcommand.unwrap_or_default()) {
            (Id::Acl, "deluser") | (Id::Client, _) => usize::MAX,
            (Id::Config, "set") if command.arg(2).and_then(Setting::named_by).is_some() => 2,
            (Id::Acl, _) | (Id::Config, "set") | (Id::Function, "delete") => 1,
            _ => 0,
        };
        let library = command.args().last().and_then(library_name);
        let library = library.filter(|_| spec.id == Id::Function && command.arg_is(1, "LOAD"));
        // If the user's name has been forgotten, a password stands in its place.
        let shown = command.args().skip(2).take(n_shown).filter(|word| !is_password_rule(word));
        let object = join(shown.chain(library));
        Some(Self { name: operation.to_string(), object, database: Some(database) })
    }
}

impl KeyFilter {
    /// Returns `None` for the empty pattern.
    pub(crate) fn new(pattern: &str) -> Option<Self> {
        (!pattern.is_empty()).then(|| Self(pattern.to_owned().into()))
    }

    pub(crate) const fn pattern(&self) -> &Bytes {
        &self.0
    }

    /// Describes a command that may write matching keys. A script appears with its digest or the
    /// name of its function, and with the keys that it declares.
    pub(crate) fn action(
        &self,
        spec: &CommandSpec,
        command: &Command,
        database: u8,
    ) -> Option<Action> {
        if spec.kind != Kind::Write {
            return None;
        }
        let glob = Glob::new(&self.0);
        let written = spec.key_positions(command).enumerate().filter_map(|(index, position)| {
            let is_source = spec.key_permission_in(command, index) == KeyPermission::R;
            command.arg(position).filter(|key| !is_source && glob.matches(key) != Ok(false))
        });
        let object = Some(join(written)).filter(|keys| !keys.is_empty())?;
        let name = match (spec.id, command.arg(1).unwrap_or_default()) {
            (Id::Eval, text) => format!("eval {}", script_sha(text)),
            (Id::EvalSha | Id::FCall, script) => format!("{} {}", spec.name, join([script])),
            _ => spec.operation_in(command)?.to_string(),
        };
        Some(Action { name, object, database: Some(database) })
    }
}

/// The name in the first line of a library's source.
fn library_name(source: &[u8]) -> Option<&[u8]> {
    let line = source.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    line.split(u8::is_ascii_whitespace).find_map(|word| word.strip_prefix(b"name="))
}

/// Makes arguments printable, and separates them with spaces.
fn join<'a>(words: impl IntoIterator<Item = &'a [u8]>) -> String {
    join_some(words, 0)
}

/// Like [`join`], if `n_omitted` further arguments are not known.
fn join_some<'a>(words: impl IntoIterator<Item = &'a [u8]>, n_omitted: usize) -> String {
    let mut words = words.into_iter();
    let mut shown = Vec::new();
    let mut n_bytes = 0;
    while n_bytes < MAX_OBJECT_BYTES
        && let Some(word) = words.next()
    {
        let KeyName { key, truncated, .. } = KeyName::new(0, word);
        n_bytes += key.len() + 1;
        shown.push(if truncated { key + "…" } else { key });
    }
    let n_more = words.count().saturating_add(n_omitted);
    shown.extend(Some(n_more).filter(|n| *n > 0).map(|n| format!("… ({n} more)")));
    shown.join(" ")
}

#[cfg(test)]
mod tests {
    use resp::commands::lookup;

    use super::*;

    fn describe(line: &str) -> Option<String> {
        let command = Command::new(&Vec::from_iter(line.split(',')));
        let spec = lookup(command.name()).unwrap();
        let written = KeyFilter::new("pay:*").unwrap().action(spec, &command, 0);
        let action = Action::administrative(spec, &command, 0).or(written)?;
        Some(format!("{}: {}", action.name, action.object))
    }

    #[test]
    fn changes_are_described_without_values_or_passwords() {
        for (line, expected) in [
            ("FLUSHALL,ASYNC", "flushall: "),
            ("MONITOR", "monitor: "),
            ("ACL,SETUSER,shop,on,>secret", "acl|setuser: shop"),
            ("ACL,SETUSER,>secret,on", "acl|setuser: "),
            ("ACL,DELUSER,a,b", "acl|deluser: a b"),
            ("ACL,DRYRUN,shop,SET,k,secret", "acl|dryrun: shop"),
            ("CONFIG,SET,requirepass,secret", "config|set: requirepass"),
            ("CONFIG,SET,json-documents,no", "config|set: json-documents no"),
            ("CLIENT,KILL,USER,a\nb", "client|kill: USER a\\nb"),
            ("FUNCTION,LOAD,REPLACE,#!lua name=cart\nsecret", "function|load: cart"),
            ("FUNCTION,RESTORE,secret", "function|restore: "),
            ("MSET,pay:1,pay:secret,other,x,pay:2,y", "mset: pay:1 pay:2"),
            ("FCALL,charge,1,pay:1,secret", "fcall charge: pay:1"),
            ("EVAL,,1,pay:1", "eval da39a3ee5e6b4b0d3255bfef95601890afd80709: pay:1"),
        ] {
            assert_eq!(describe(line).as_deref(), Some(expected));
        }
        for line in [
            "PING",
            "AUTH,a,b",
            "KEYS,*",
            "PUBLISH,pay:1,m",
            "CONFIG,GET,*",
            "CLIENT,LIST",
            "SLOWLOG,GET",
            "SCRIPT,LOAD,x",
            "GET,pay:1",
            "COPY,pay:1,other",
            "SET,other,pay:1",
        ] {
            assert_eq!(describe(line), None, "{line}");
        }
    }

    #[test]
    fn a_long_list_of_keys_is_cut() {
        let described = describe(&format!("DEL{}", ",pay:123".repeat(MAX_OBJECT_BYTES))).unwrap();
        assert!(described.len() < MAX_OBJECT_BYTES + 100 && described.ends_with("(3584 more)"));
    }
}
