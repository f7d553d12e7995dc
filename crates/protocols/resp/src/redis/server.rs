//! Pure. The server commands: INFO, CONFIG, COMMAND, MODULE, TIME, ROLE, WAIT and WAITAOF.

use std::time::Duration;

use crate::Command;
use crate::commands::{Id, arity_error, unknown_subcommand_error};

use super::info::info;
use super::server_info::{InfoFields, ServerInfo};
use super::subcommands::{subcommand_error, subcommand_help};
use super::{
    CommandResult, DATABASES, DEFAULT_SLOW_THRESHOLD_MICROS, DEFAULT_USER, Glob, MAX_SLOW_COMMANDS,
    NOT_AN_INTEGER, NOTIFY_KEYSPACE_EVENTS, Reply, SLOW_THRESHOLD_SETTING, execute_acl,
    introspection, modules, parse_integer, parse_timeout_ms,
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
        Id::Command => introspection::execute(command, server_info.has_documents),
        Id::Cluster | Id::Sentinel => {
            Err("ERR a shard answers neither CLUSTER nor SENTINEL; connect to a router".into())
        }
        Id::Acl => execute_acl(command, DEFAULT_USER),
        Id::Module => {
            single_subcommand(id, command, "list", modules::list(server_info.has_documents))
        }
        Id::Function => Err("ERR a shard does not know the functions; connect to a router".into()),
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

/// Handles a command that has a single subcommand besides HELP.
fn single_subcommand(id: Id, command: &Command, subcommand: &str, reply: Reply) -> CommandResult {
    let is_valid = command.len() == 2 && command.arg_is(1, subcommand);
    if is_valid { Ok(reply) } else { Err(subcommand_error(id, command)) }
}

/// Replies to WAIT immediately, with the number of followers in a quorum. A write is acknowledged
/// only after a quorum has it, and replies stay in order, so that many followers have every earlier
/// write by the time the client sees this reply. Nothing beyond a quorum is ever guaranteed, so
/// waiting would not raise the count.
///
/// INFO and ROLE list no replicas, but this count is about durability: a client that waits for one
/// replica would take 0 for a failed write.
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
            Err("ERR eviction is set at startup, for each database; use --eviction 0=allkeys-lru \
                 and --eviction-bytes, or spec.eviction in a KvCluster"
                .into())
        }
        (b"set" | b"rewrite", _) => {
            Err("ERR the configuration is fixed; restart with different options to change it, or \
                 send CONFIG SET of a cluster setting to a router"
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
    let (max_bytes, policy) = server_info.eviction();
    let slow_threshold = server_info.slow_threshold_micros.unwrap_or(DEFAULT_SLOW_THRESHOLD_MICROS);
    let others = [
        ("appendonly", "yes".to_owned()),
        ("databases", DATABASES.to_string()),
        ("maxclients", server_info.max_clients.to_string()),
        ("maxmemory", max_bytes.to_string()),
        ("maxmemory-policy", policy.to_owned()),
        (NOTIFY_KEYSPACE_EVENTS, server_info.notified_classes.to_string()),
        ("port", server_info.port.to_string()),
        ("proto-max-bulk-len", server_info.max_value_bytes.to_string()),
        ("save", String::new()),
        (SLOW_THRESHOLD_SETTING, slow_threshold.to_string()),
        ("slowlog-max-len", MAX_SLOW_COMMANDS.to_string()),
        ("timeout", "0".to_owned()),
    ];
    fsync.into_iter().chain(others).collect()
}
