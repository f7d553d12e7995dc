//! Pure. The server commands: INFO, CONFIG, COMMAND, ACL, MODULE, TIME, ROLE, WAIT and WAITAOF.

use std::time::Duration;

use crate::Command;
use crate::commands::{
    COMMANDS, CommandSpec, Id, Kind, arity_error, lookup, unknown_subcommand_error,
};

use super::arguments::arguments;
use super::info::info;
use super::server_info::{InfoFields, ServerInfo};
use super::{
    CommandResult, DATABASES, DEFAULT_USER, Glob, MAX_SLOW_COMMANDS, NOT_AN_INTEGER, Reply,
    SLOW_THRESHOLD, parse_integer, parse_timeout_ms,
};

/// Maximum size of a CONFIG GET command, since each pattern is matched against every setting.
const MAX_CONFIG_GET_BYTES: usize = 16 << 10;
const NOT_SYNCED: &str = "ERR WAITAOF cannot confirm that writes are on disk; every shard must be \
    available, run this release, and have the durability `always`";

/// Executes a command of kind `Server`, or one that [`subcommand_help`] answers.
pub fn execute_server_command(
    id: Id,
    command: &Command,
    server_info: &ServerInfo,
) -> CommandResult {
    if let Some(help) = subcommand_help(id, command) {
        return Ok(help);
    }
    match id {
        Id::Info => Ok(info(command, server_info)),
        Id::Config => config(command, server_info),
        Id::Command => execute_command_introspection(command),
        Id::Acl => execute_acl(command, DEFAULT_USER),
        Id::Module => single_subcommand(command, "list", Reply::Array(Vec::new())),
        Id::Role => Ok(role()),
        Id::Wait => wait(command, server_info),
        Id::WaitAof => wait_for_fsync(command, server_info),
        Id::Time => Ok(time_reply(Duration::from_micros(server_info.unix_micros))),
        other => Err(format!("ERR {other:?} is not a server command").into()),
    }
}

/// The reply to TIME, given the time since the Unix epoch.
pub fn time_reply(now: Duration) -> Reply {
    let parts = [now.as_secs(), now.subsec_micros().into()];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).to_vec())
}

/// Executes an ACL command on a connection of the user with this name.
pub fn execute_acl(command: &Command, user: &str) -> CommandResult {
    let whoami = || single_subcommand(command, "whoami", Reply::text(user));
    subcommand_help(Id::Acl, command).map_or_else(whoami, Ok)
}

/// The reply to HELP, for the commands whose help only lists their subcommands. Returns `None` for
/// any other command or subcommand.
pub fn subcommand_help(id: Id, command: &Command) -> Option<Reply> {
    let text = match id {
        Id::Acl => "ACL subcommands: WHOAMI, HELP",
        Id::Command => "COMMAND subcommands: COUNT, DOCS, GETKEYS, INFO, LIST, HELP",
        Id::Config => "CONFIG subcommands: GET, RESETSTAT, HELP",
        Id::Memory => "MEMORY subcommands: USAGE, HELP",
        Id::Module => "MODULE subcommands: LIST, HELP",
        Id::Object => "OBJECT subcommands: ENCODING, IDLETIME, REFCOUNT, HELP",
        Id::XGroup => {
            "XGROUP subcommands: CREATE, CREATECONSUMER, DELCONSUMER, DESTROY, SETID, HELP"
        }
        Id::XInfo => "XINFO subcommands: CONSUMERS, GROUPS, STREAM, HELP",
        _ => return None,
    };
    command.arg_is(1, "help").then(|| Reply::Array(vec![Reply::text(text)]))
}

/// Handles a command that has a single subcommand besides HELP.
fn single_subcommand(command: &Command, subcommand: &str, reply: Reply) -> CommandResult {
    let name = String::from_utf8_lossy(command.name()).to_ascii_lowercase();
    let is_known = command.arg_is(1, subcommand);
    match command.len() {
        2 if is_known => Ok(reply),
        _ if is_known => Err(arity_error(&format!("{name}|{subcommand}")).into()),
        _ => Err(unknown_subcommand_error(&name, command.arg(1).unwrap_or_default()).into()),
    }
}

/// Replies to WAIT immediately, with the number of followers in a quorum. A write is acknowledged
/// only after a quorum has it, and replies stay in order, so that many followers have every earlier
/// write by the time the client sees this reply. Nothing beyond a quorum is ever guaranteed, so
/// waiting would not raise the count.
fn wait(command: &Command, server_info: &ServerInfo) -> CommandResult {
    let integer = |position| command.arg(position).and_then(parse_integer);
    integer(1).ok_or(NOT_AN_INTEGER)?;
    if integer(2).ok_or("ERR timeout is not an integer or out of range")? < 0 {
        return Err("ERR timeout is negative".into());
    }
    Ok(Reply::Integer(server_info.quorum_followers.into()))
}

/// Replies to WAITAOF immediately, like [`wait`]. If a write is acknowledged only after its fsync,
/// the leader and the followers in its quorum have all earlier writes on disk.
fn wait_for_fsync(command: &Command, server_info: &ServerInfo) -> CommandResult {
    let integer = |position| command.arg(position).and_then(parse_integer);
    let n_local = integer(1).ok_or(NOT_AN_INTEGER)?;
    if !(0..=1).contains(&n_local) {
        return Err("ERR value is out of range, value must between 0 and 1".into());
    }
    integer(2).filter(|n| *n >= 0).ok_or("ERR value is out of range, must be positive")?;
    parse_timeout_ms(command.arg(3).unwrap_or_default())?;
    let counts = match server_info.syncs_writes {
        true => [1, server_info.quorum_followers.into()],
        false if n_local == 0 => [0, 0],
        false => return Err(NOT_SYNCED.into()),
    };
    Ok(Reply::Array(counts.map(Reply::Integer).to_vec()))
}

/// Followers are not listed, because clients would try to read from them.
fn role() -> Reply {
    Reply::Array(vec![Reply::text("master"), Reply::Integer(0), Reply::Array(Vec::new())])
}

fn config(command: &Command, server_info: &ServerInfo) -> CommandResult {
    let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
    match (subcommand.as_slice(), command.len()) {
        (b"get", 3..) if command.raw().len() > MAX_CONFIG_GET_BYTES => {
            Err(format!("ERR CONFIG GET takes at most {MAX_CONFIG_GET_BYTES} bytes").into())
        }
        (b"get", 3..) => {
            let patterns: Vec<_> =
                command.args().skip(2).map(|word| Glob::new(&word.to_ascii_lowercase())).collect();
            let settings = settings(server_info).into_iter();
            let chosen = settings.filter(|(name, _)| {
                patterns.iter().any(|glob| glob.matches(name.as_bytes()) == Ok(true))
            });
            Ok(Reply::Map(chosen.map(|(name, v)| (Reply::text(name), Reply::text(v))).collect()))
        }
        (b"resetstat", 2) => Ok(Reply::Ok),
        (b"set", _) if command.arg_is(2, "maxmemory") || command.arg_is(2, "maxmemory-policy") => {
            Err("ERR the configuration is fixed, and ringkv never evicts keys; give them a TTL"
                .into())
        }
        (b"set" | b"rewrite", _) => {
            Err("ERR the configuration is fixed; restart with different options to change it"
                .into())
        }
        (b"get" | b"resetstat", words) => {
            let name = if words == 2 { "config|get" } else { "config|resetstat" };
            Err(arity_error(name).into())
        }
        _ => Err(unknown_subcommand_error("config", command.arg(1).unwrap_or_default()).into()),
    }
}

/// The settings that CONFIG GET reports, sorted by name.
fn settings(server_info: &ServerInfo) -> InfoFields {
    let fsync = server_info.appendfsync.map(|word| ("appendfsync", word.to_owned()));
    let others = [
        ("appendonly", "yes".to_owned()),
        ("databases", DATABASES.to_string()),
        ("maxclients", server_info.max_clients.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("port", server_info.port.to_string()),
        ("proto-max-bulk-len", server_info.max_value_bytes.to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", SLOW_THRESHOLD.as_micros().to_string()),
        ("slowlog-max-len", MAX_SLOW_COMMANDS.to_string()),
        ("timeout", "0".to_owned()),
    ];
    fsync.into_iter().chain(others).collect()
}

/// Internal commands between routers and shards are hidden from clients.
fn is_public(spec: &CommandSpec) -> bool {
    spec.kind != Kind::Internal
}

fn public() -> impl Iterator<Item = &'static CommandSpec> {
    COMMANDS.iter().filter(|spec| is_public(spec))
}

fn execute_command_introspection(command: &Command) -> CommandResult {
    let Some(word) = command.arg(1) else {
        return Ok(Reply::Array(public().map(describe).collect()));
    };
    let named = || command.args().skip(2).map(|name| lookup(name).filter(|spec| is_public(spec)));
    let subcommand = word.to_ascii_lowercase();
    match (subcommand.as_slice(), command.len()) {
        (b"count", 2) => Ok(Reply::count(public().count())),
        (b"list", 2..) => Ok(Reply::Array(public().map(|spec| Reply::text(spec.name)).collect())),
        (b"info", 2) => Ok(Reply::Array(public().map(describe).collect())),
        (b"info", _) => {
            Ok(Reply::Array(named().map(|spec| spec.map_or(Reply::NullArray, describe)).collect()))
        }
        (b"docs", 2) => Ok(Reply::Map(public().map(document).collect())),
        (b"docs", _) => Ok(Reply::Map(named().flatten().map(document).collect())),
        (b"getkeys", 4..) => keys_of(command),
        (b"count" | b"getkeys", _) => {
            let name = format!("command|{}", String::from_utf8_lossy(&subcommand));
            Err(arity_error(&name).into())
        }
        _ => Err(unknown_subcommand_error("command", word).into()),
    }
}

fn keys_of(command: &Command) -> CommandResult {
    let spec = command.arg(2).and_then(lookup).ok_or("ERR Invalid command specified")?;
    let inner = command.slice(2..command.len()).filter(|inner| spec.has_arity(inner.len()));
    let inner = inner.ok_or("ERR Invalid number of arguments specified for command")?;
    let keys: Vec<_> = spec
        .key_positions(&inner)
        .map(|position| Reply::value(inner.arg_bytes(position)))
        .collect();
    if keys.is_empty() {
        return Err("ERR The command has no key arguments".into());
    }
    Ok(Reply::Array(keys))
}

/// Builds the ten-element COMMAND INFO entry for a command.
fn describe(spec: &CommandSpec) -> Reply {
    let flags: &[&'static str] = match spec.kind {
        Kind::Read => &["readonly", "fast"],
        Kind::Write => &["write", "denyoom", "fast"],
        Kind::Range => &["readonly"],
        Kind::Connection | Kind::Server => &["loading", "stale", "fast"],
        Kind::PubSub => &["pubsub", "loading", "stale"],
        Kind::Internal => &["admin"],
    };
    let empty = || Reply::Array(Vec::new());
    Reply::Array(vec![
        Reply::text(spec.name),
        Reply::Integer(i64::from(spec.arity)),
        Reply::Set(flags.iter().map(|flag| Reply::Simple(flag)).collect()),
        Reply::count(spec.keys.first),
        Reply::Integer(i64::from(spec.keys.last)),
        Reply::count(spec.keys.step),
        Reply::Set(Vec::new()),
        empty(),
        empty(),
        empty(),
    ])
}

fn document(spec: &CommandSpec) -> (Reply, Reply) {
    let group = match spec.kind {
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
