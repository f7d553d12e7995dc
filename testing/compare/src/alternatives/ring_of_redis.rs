//! Pure. Makes redis-servers look like ringkv shards to a router.
//!
//! A router opens with `RINGKV.HELLO` and six arguments, then requests the shard's ranges with
//! `RINGKV.WATCH 0`. Here HELLO is an alias of MSET, which replies with a status. WATCH is an alias
//! of GETDEL, so it returns the ranges that the benchmark stored under the key 0. Later WATCH
//! requests fail, so the router keeps the ranges it received and retries once per second.

use ring::{Placement, RangeMap, Ring, RingDocument};
use serde_json::{Map, Value, json};

/// The redis-server flags that set up the aliases.
pub(crate) const FLAGS: &str =
    "--rename-command MSET RINGKV.HELLO --rename-command GETDEL RINGKV.WATCH";
/// An arbitrary cluster ID.
const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
const VIRTUAL_NODES: u16 = 100;

fn document(shards: usize) -> anyhow::Result<RingDocument> {
    let members: Vec<_> = (0..shards).map(|n| (format!("kv-{n}"), format!("{n:032x}"))).collect();
    let members = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
    let document = RingDocument::bootstrap(CLUSTER, Placement::Balanced, VIRTUAL_NODES, members)?;
    Ok(document.bootstrapped())
}

/// Returns the ownership view that each shard should report.
pub(crate) fn claims(shards: usize) -> anyhow::Result<Vec<Value>> {
    let document = document(shards)?;
    let ring = Ring::from_document(&document)?;
    let claims = document.members.iter().map(|member| {
        let claim = json!({ "epoch": 1, "frozen": false });
        let ranges = ring.assignment().ranges_where(|owner| *owner == member.name);
        let ranges: RangeMap<Value> = ranges.iter().map(|range| (range, claim.clone())).collect();
        let shard = json!({ "name": member.name, "incarnation": member.incarnation });
        json!({
            "server": shard,
            "view": 1,
            "ring_epoch": document.epoch,
            "admitted": true,
            "arcs": ranges,
        })
    });
    Ok(claims.collect())
}

/// Returns the coordinator's response for shards on these loopback ports. The HTTP and peer
/// addresses are placeholders, because a redis-server serves only RESP.
pub(crate) fn membership(ports: &[u16]) -> anyhow::Result<Value> {
    let document = document(ports.len())?;
    let shards = document.members.iter().zip(ports).map(|(member, port)| {
        let address = format!("127.0.0.1:{port}");
        (member.name.clone(), json!({ "resp": address, "http": address, "peer": address }))
    });
    let shards: Map<String, Value> = shards.collect();
    Ok(json!({ "generation": 1, "document": document, "servers": shards }))
}

#[cfg(test)]
mod tests {
    use shard_api::{RingMembership, ShardView};

    use super::*;

    #[test]
    fn the_documents_parse_and_cover_the_whole_ring() {
        let membership: RingMembership =
            serde_json::from_value(membership(&[7, 8]).unwrap()).expect("a membership");
        assert_eq!(membership.shards["kv-1"].resp, "127.0.0.1:8");
        let mut owned = ring::RangeSet::default();
        for claims in claims(2).unwrap() {
            let view: ShardView = serde_json::from_value(claims).expect("a view");
            assert!(membership.document.lists(&view.shard.name));
            owned = owned.union(&view.ranges.ranges());
        }
        assert_eq!(owned, ring::RangeSet::full());
    }
}
