//! Command execution in the fake shard.

use bytes::Bytes;
use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{Reply, SYNTAX_ERROR};
use ring::Point;
use shard_api::router_protocol::{next_reply, parse_chunk, parse_exec};

use super::State;

pub(super) fn run(state: &mut State, spec: &CommandSpec, command: &Command) -> Reply {
    let word = |position: usize| command.arg_bytes(position).unwrap_or_default();
    let key = |position| (Point::of(&word(position)), word(position));
    let keys: Vec<(Point, Bytes)> = spec.key_positions(command).map(key).collect();
    let records = &mut state.records;
    match (spec.id, &keys[..]) {
        (Id::Get, [key]) => Reply::value(records.get(key).cloned()),
        (Id::MGet, keys) => {
            Reply::Array(keys.iter().map(|key| Reply::value(records.get(key).cloned())).collect())
        }
        (Id::Set | Id::MSet, _) => {
            records.extend(keys.into_iter().zip((2..).step_by(2).map(word)));
            Reply::Ok
        }
        (Id::Append, [key]) => {
            let value = records.entry(key.clone()).or_default();
            *value = [&value[..], &word(2)].concat().into();
            Reply::count(value.len())
        }
        (Id::Del | Id::Unlink, keys) => {
            Reply::count(keys.iter().filter(|key| records.remove(key).is_some()).count())
        }
        (Id::Exists | Id::Touch, keys) => {
            Reply::count(keys.iter().filter(|key| records.contains_key(key)).count())
        }
        (Id::Watch, keys) => {
            let version = |key| Reply::count(records.get(key).map_or(0, Bytes::len));
            Reply::Array(keys.iter().map(version).collect())
        }
        (Id::Ping, _) => Reply::Simple("PONG"),
        (Id::RingkvExec, _) => run_transaction(state, command),
        (Id::RingkvScan | Id::RingkvCount | Id::RingkvFlush, _) => {
            let (range, limit) = parse_chunk(command).expect("a chunk");
            let mut inside = records.keys().filter(|(point, _)| range.contains(*point)).cloned();
            let found: Vec<(Point, Bytes)> = inside.by_ref().take(limit).collect();
            let next = next_reply(inside.next().map(|(point, _)| point));
            let result = match spec.id {
                Id::RingkvScan => {
                    Reply::Array(found.into_iter().map(|(_, key)| Reply::Bulk(key)).collect())
                }
                Id::RingkvFlush => {
                    Reply::count(found.iter().filter(|key| records.remove(key).is_some()).count())
                }
                _ => Reply::count(found.len()),
            };
            Reply::Array(vec![next, result])
        }
        (Id::RingkvGet | Id::RingkvPut | Id::RingkvRemove, [key]) => {
            run_versioned(state, spec.id, key, command)
        }
        (id, _) => Reply::Error(format!("ERR {id:?} is not scripted").into()),
    }
}

fn run_transaction(state: &mut State, command: &Command) -> Reply {
    let transaction = parse_exec(command).expect("a transaction");
    let has_changed = transaction.watched.iter().any(|watched| {
        let value = state.records.get(&(Point::of(&watched.key), watched.key.clone()));
        Reply::count(value.map_or(0, Bytes::len)) != Reply::Integer(watched.version)
    });
    if has_changed {
        return Reply::NullArray;
    }
    let commands = transaction.commands.iter();
    let reply = |command: &Command| run(state, lookup(command.name()).expect("known"), command);
    Reply::Array(commands.map(reply).collect())
}

/// Executes a versioned command, using a value's length as its version.
fn run_versioned(state: &mut State, id: Id, key: &(Point, Bytes), command: &Command) -> Reply {
    let old = state.records.get(key).cloned();
    let current = old.as_ref().map_or(Reply::Null, |value| Reply::count(value.len()));
    let position = |word: &str| (2..command.len()).find(|position| command.arg_is(*position, word));
    let matches = match (position("IFMATCH"), position("IFNONE"), &old) {
        (Some(at), _, Some(old)) => command.arg_is(at + 1, &old.len().to_string()),
        (Some(_), _, None) | (_, Some(_), Some(_)) => false,
        _ => true,
    };
    match (id, old) {
        (Id::RingkvGet, None) => Reply::Null,
        (Id::RingkvGet, Some(old)) => {
            Reply::Array(vec![Reply::Bulk(old), current, Reply::Integer(1_500)])
        }
        (Id::RingkvPut, _) if position("OLD").is_some() && state.is_old_release => {
            Reply::Error(SYNTAX_ERROR.into())
        }
        (Id::RingkvPut, _) if matches => {
            let value = command.arg_bytes(2).unwrap_or_default();
            let mut result = vec![Reply::Integer(1), Reply::count(value.len())];
            result.extend(position("OLD").map(|_| current));
            state.records.insert(key.clone(), value);
            Reply::Array(result)
        }
        (Id::RingkvRemove, Some(_)) if matches => {
            state.records.remove(key);
            Reply::Array(vec![Reply::Integer(1), current])
        }
        _ => Reply::Array(vec![Reply::Integer(0), current]),
    }
}
