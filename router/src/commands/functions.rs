//! Pure. The FUNCTION command: its syntax, its replies, and how it changes the catalog.

use std::sync::Arc;

use bytes::Bytes;
use resp::Command;
use resp::commands::{arity_error, unknown_subcommand_error};
use resp::redis::{
    Catalog, Function, Glob, Library, MAX_CATALOG_BYTES, MAX_LIBRARY_BYTES, Refusal, Reply,
};

const _: () = assert!(rdb::functions::MAX_LIBRARY_BYTES == MAX_LIBRARY_BYTES);

/// What a function adds to the reply of FUNCTION LIST, besides its name and description, in bytes.
const LISTED_FUNCTION_BYTES: usize = 128;
const CONFINED_LOAD: &str = "NOPERM this user has no permissions to run the 'function|load' \
    command; it needs the role write for all databases, unless the same source is already loaded";
const ENGINE: &str = "LUA";
const HELP: &str = "\
FUNCTION <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
LOAD [REPLACE] <code>
    Add a library, or replace the one with the same name.
DELETE <library>
    Delete a library and its functions.
LIST [LIBRARYNAME <pattern>] [WITHCODE]
    Describe the libraries and their functions.
STATS
    Count the libraries and functions.
KILL
    Has no effect, because a function that runs for too long is aborted.
FLUSH [ASYNC|SYNC]
    Delete all libraries.
DUMP
    Serialize all libraries.
RESTORE <payload> [FLUSH|APPEND|REPLACE]
    Add the libraries that DUMP has serialized.
HELP
    Print this help.";

/// A valid FUNCTION command.
#[derive(Debug)]
pub(crate) enum FunctionCommand {
    /// Needs no catalog, and has this reply.
    Local(Reply),
    Query(Query),
    Change(Change),
}

#[derive(Debug)]
pub(crate) enum Query {
    List {
        pattern: Option<Bytes>,
        with_code: bool,
    },
    Stats,
    Dump,
    /// The FUNCTION LOAD of a confined user, which succeeds only if it changes nothing.
    Reload(Bytes, Policy),
}

#[derive(Clone, Debug)]
pub(crate) enum Change {
    Load(Bytes, Policy),
    Restore(Bytes, Policy),
    Delete(Bytes),
    Flush,
}

/// What happens to the existing libraries when others are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    Append,
    /// Those with the same names are removed.
    Replace,
    /// All are removed.
    Flush,
}

impl FunctionCommand {
    /// An error is the text of the reply.
    pub(crate) fn parse(command: &Command, is_confined: bool) -> Result<Self, String> {
        let word = |index| command.arg_bytes(index).unwrap_or_default();
        let subcommand = word(1).to_ascii_lowercase();
        Ok(match (subcommand.as_slice(), command.len()) {
            (b"load", length @ 3..) => {
                if let Some(index) = (2..length - 1).find(|it| !command.arg_is(*it, "REPLACE")) {
                    return Err(format!("ERR Unknown option given: {}", shown(&word(index))));
                }
                let policy = if length > 3 { Policy::Replace } else { Policy::Append };
                if is_confined {
                    Self::Query(Query::Reload(word(length - 1), policy))
                } else {
                    Self::Change(Change::Load(word(length - 1), policy))
                }
            }
            (b"restore", 3 | 4) => Self::Change(Change::Restore(word(2), parse_policy(command)?)),
            (b"delete", 3) => Self::Change(Change::Delete(word(2))),
            (b"flush", 3) if !command.arg_is(2, "ASYNC") && !command.arg_is(2, "SYNC") => {
                return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".to_owned());
            }
            (b"flush", 2 | 3) => Self::Change(Change::Flush),
            (b"list", _) => Self::Query(parse_list(command)?),
            (b"stats", 2) => Self::Query(Query::Stats),
            (b"dump", 2) => Self::Query(Query::Dump),
            (b"help", 2) => Self::Local(Reply::Array(HELP.lines().map(Reply::Simple).collect())),
            (b"flush" | b"restore", 4..) => {
                return Err(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION \
                     HELP.",
                    shown(&word(1))
                ));
            }
            (b"load" | b"restore" | b"delete" | b"stats" | b"dump" | b"kill" | b"help", _) => {
                return Err(arity_error(&format!("function|{}", shown(&subcommand))));
            }
            _ => return Err(unknown_subcommand_error("function", &word(1))),
        })
    }
}

fn parse_policy(command: &Command) -> Result<Policy, &'static str> {
    match command.arg(3).map(<[u8]>::to_ascii_lowercase).as_deref() {
        None | Some(b"append") => Ok(Policy::Append),
        Some(b"replace") => Ok(Policy::Replace),
        Some(b"flush") => Ok(Policy::Flush),
        Some(_) => {
            Err("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
        }
    }
}

fn parse_list(command: &Command) -> Result<Query, String> {
    let mut pattern = None;
    let mut with_code = false;
    let mut indexes = 2..command.len();
    while let Some(index) = indexes.next() {
        if !with_code && command.arg_is(index, "WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && command.arg_is(index, "LIBRARYNAME") {
            let index = indexes.next().ok_or("ERR library name argument was not given")?;
            pattern = command.arg_bytes(index);
        } else {
            let word = command.arg(index).unwrap_or_default();
            return Err(format!("ERR Unknown argument {}", shown(word)));
        }
    }
    Ok(Query::List { pattern, with_code })
}

/// The start of a client's argument, for an error message.
fn shown(word: &[u8]) -> String {
    word.get(..128).unwrap_or(word).escape_ascii().to_string()
}

impl Query {
    /// About the size of the reply, in bytes, if it covers all libraries.
    pub(crate) fn reply_bytes(&self, catalog: &Catalog) -> usize {
        let sources = catalog.libraries().map(|library| library.source.len()).sum();
        let functions = catalog.libraries().flat_map(|library| library.functions());
        let listing = functions.map(|Function { name, description, .. }| {
            LISTED_FUNCTION_BYTES + name.len() + description.as_ref().map_or(0, Bytes::len)
        });
        match self {
            Self::List { with_code: true, .. } => listing.sum::<usize>() + sources,
            Self::List { with_code: false, .. } => listing.sum(),
            Self::Stats | Self::Reload(..) => 0,
            Self::Dump => sources,
        }
    }

    /// An error is the text of the reply.
    pub(crate) fn answer(&self, catalog: &Catalog) -> Result<Reply, String> {
        match self {
            Self::List { pattern, with_code } => {
                // Unlike other patterns, this one ignores case.
                let glob = Glob::new(&pattern.as_deref().unwrap_or(b"*").to_ascii_lowercase());
                let mut listed = Vec::new();
                for library in catalog.libraries() {
                    if glob.matches(library.name.to_ascii_lowercase().as_bytes())? {
                        listed.push(describe(library, *with_code));
                    }
                }
                Ok(Reply::Array(listed))
            }
            Self::Stats => {
                let n_functions = catalog.libraries().map(|it| it.functions().len()).sum();
                let counts = map([
                    ("libraries_count", Reply::count(catalog.libraries().len())),
                    ("functions_count", Reply::count(n_functions)),
                ]);
                Ok(map([("running_script", Reply::Null), ("engines", map([(ENGINE, counts)]))]))
            }
            Self::Reload(source, policy) => {
                let same = catalog.libraries().find(|library| library.source == *source);
                let same = std::slice::from_ref(same.ok_or(CONFINED_LOAD)?);
                Change::Load(source.clone(), *policy).apply(catalog, same).map(|(_, reply)| reply)
            }
            Self::Dump => {
                Ok(Reply::Bulk(rdb::functions::encode(catalog.libraries().map(|it| &it.source))))
            }
        }
    }
}

fn describe(library: &Library, with_code: bool) -> Reply {
    let functions = library.functions().map(|function| {
        map([
            ("name", Reply::text(&function.name)),
            ("description", Reply::value(function.description.clone())),
            ("flags", Reply::Set(function.flag_names().map(Reply::Simple).collect())),
        ])
    });
    let fields = [
        ("library_name", Reply::text(&library.name)),
        ("engine", Reply::text(ENGINE)),
        ("functions", Reply::Array(functions.collect())),
    ];
    let code = with_code.then(|| ("library_code", Reply::Bulk(library.source.clone())));
    map(fields.into_iter().chain(code))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}

impl Change {
    /// The sources of the libraries to add. An error is the text of the reply.
    pub(crate) fn sources(&self) -> Result<Vec<Bytes>, String> {
        let payload = match self {
            Self::Load(source, _) => return Ok(vec![source.clone()]),
            Self::Restore(payload, _) => payload,
            Self::Delete(_) | Self::Flush => return Ok(Vec::new()),
        };
        rdb::functions::decode(payload, MAX_CATALOG_BYTES).map_err(|error| match error.kind {
            rdb::ErrorKind::Checksum => "ERR DUMP payload version or checksum are wrong".to_owned(),
            rdb::ErrorKind::UnknownType(_) => "ERR given type is not a function".to_owned(),
            rdb::ErrorKind::Unsupported(_) => Refusal(format!(
                "ERR all libraries together are limited to {MAX_CATALOG_BYTES} bytes; load fewer"
            ))
            .to_string(),
            _ => "ERR failed loading the given functions payload".to_owned(),
        })
    }

    /// Returns the next catalog and the reply, given the libraries from [`Self::sources`]. An error
    /// is the text of the reply.
    pub(crate) fn apply(
        &self,
        catalog: &Catalog,
        added: &[Arc<Library>],
    ) -> Result<(Catalog, Reply), String> {
        let mut next = catalog.clone();
        let mut reply = Reply::Ok;
        match self {
            Self::Flush | Self::Restore(_, Policy::Flush) => next = Catalog::default(),
            Self::Delete(name) => {
                let removed = str::from_utf8(name).ok().and_then(|name| next.remove(name));
                removed.ok_or("ERR Library not found")?;
            }
            Self::Load(_, policy) | Self::Restore(_, policy) => {
                for Library { name, .. } in added.iter().map(Arc::as_ref) {
                    if *policy == Policy::Replace {
                        next.remove(name);
                    }
                    if let Self::Load(..) = self {
                        if next.library(name).is_some() {
                            return Err(format!("ERR Library '{name}' already exists"));
                        }
                        reply = Reply::text(name);
                    }
                }
            }
        }
        for library in added {
            // Many applications load their library whenever they start. That must not be a write.
            let same = catalog.library(&library.name).filter(|old| old.source == library.source);
            next.insert(same.unwrap_or(library))?;
        }
        Ok((next, reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confined_user_loads_only_what_is_already_loaded() {
        let mut catalog = Catalog::default();
        catalog.insert(&Arc::new(Library::new(1, "l".into(), "old".into(), Vec::new()))).unwrap();
        let load = |source: &str| {
            let command = Command::new(&["FUNCTION", "LOAD", "REPLACE", source]);
            match FunctionCommand::parse(&command, true) {
                Ok(FunctionCommand::Query(query)) => query.answer(&catalog),
                other => panic!("{other:?} is not a query"),
            }
        };
        assert_eq!(load("old"), Ok(Reply::text("l")));
        assert_eq!(load("new"), Err(CONFINED_LOAD.to_owned()));
    }
}
