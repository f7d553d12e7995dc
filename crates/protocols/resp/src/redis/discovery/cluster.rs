//! Pure. CLUSTER, as a cluster answers it whose only node owns all slots.

use crate::Command;
use crate::commands::Id;
use crate::redis::subcommands::subcommand_error;
use crate::redis::{CommandResult, Reply};

use super::endpoint::Endpoint;

/// The number of hash slots in Redis Cluster.
const SLOTS: u16 = 16_384;
const LAST_SLOT: u16 = SLOTS - 1;
const SLOT_CRC: crc::Crc<u16> = crc::Crc::<u16>::new(&crc::CRC_16_XMODEM);

/// The hash slot that Redis Cluster gives a key. It has no bearing on where ringkv stores the key.
pub fn key_slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = key.get(open + 1..)?;
        rest.get(..rest.iter().position(|byte| *byte == b'}')?).filter(|tag| !tag.is_empty())
    });
    SLOT_CRC.checksum(tag.unwrap_or(key)) % SLOTS
}

pub(super) fn execute(command: &Command, node: &Endpoint) -> CommandResult {
    let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
    let argument = command.arg(2).unwrap_or_default();
    match (subcommand.as_slice(), command.len()) {
        (b"info", 2) => Ok(info()),
        (b"nodes", 2) => Ok(nodes(node)),
        (b"slots", 2) => Ok(slots(node)),
        (b"shards", 2) => Ok(shards(node)),
        (b"myid" | b"myshardid", 2) => Ok(Reply::text(node.node_id())),
        (b"keyslot", 3) => Ok(Reply::count(key_slot(argument).into())),
        (b"replicas" | b"slaves" | b"count-failure-reports", 3)
            if argument != node.node_id().as_bytes() =>
        {
            Err("ERR Unknown node; CLUSTER MYID returns the only one".into())
        }
        (b"links", 2) | (b"replicas" | b"slaves", 3) => Ok(Reply::Array(Vec::new())),
        (b"count-failure-reports", 3) => Ok(Reply::Integer(0)),
        (b"countkeysinslot" | b"getkeysinslot", _) => {
            Err("ERR ringkv does not store keys by hash slot; use DBSIZE or SCAN".into())
        }
        _ => Err(subcommand_error(Id::Cluster, command)),
    }
}

/// The state is always `ok`, or clients would also stop using the shards that are available.
fn info() -> Reply {
    Reply::Verbatim(format!(
        "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:1\r\n\
         cluster_size:1\r\ncluster_current_epoch:1\r\ncluster_my_epoch:1\r\n\
         cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n"
    ))
}

/// As in Redis, an IPv6 address has no brackets. There is no cluster bus, so its port is 0.
fn nodes(node: &Endpoint) -> Reply {
    let Endpoint { host, port } = node;
    let id = node.node_id();
    Reply::Verbatim(format!("{id} {host}:{port}@0 myself,master - 0 0 1 connected 0-{LAST_SLOT}\n"))
}

fn slots(node: &Endpoint) -> Reply {
    let primary = Reply::Array(vec![
        Reply::text(&node.host),
        Reply::count(node.port.into()),
        Reply::text(node.node_id()),
        Reply::Map(Vec::new()),
    ]);
    let range = Reply::Array(vec![Reply::Integer(0), Reply::count(LAST_SLOT.into()), primary]);
    Reply::Array(vec![range])
}

fn shards(node: &Endpoint) -> Reply {
    let primary = Reply::fields([
        ("id", Reply::text(node.node_id())),
        ("port", Reply::count(node.port.into())),
        ("ip", Reply::text(&node.host)),
        ("endpoint", Reply::text(&node.host)),
        ("role", Reply::text("master")),
        ("replication-offset", Reply::Integer(0)),
        ("health", Reply::text("online")),
    ]);
    let range = Reply::Array(vec![Reply::Integer(0), Reply::count(LAST_SLOT.into())]);
    Reply::Array(vec![Reply::fields([("slots", range), ("nodes", Reply::Array(vec![primary]))])])
}
