//! Pure. How redis-servers pass for servers of ringkv towards a router.
//!
//! A router greets its servers by `RINGKV.HELLO` with six arguments, and asks by `RINGKV.WATCH 0`
//! what they own. Here these are other names of MSET, which answers with a status, and of GETDEL,
//! which answers with what is stored under the key 0. Later questions are errors; then the router
//! keeps to what it was told, and asks again once a second.

use ring::{Placement, RangeMap, Ring, RingDocument};
use serde_json::{Map, Value, json};

/// Flags of a redis-server that answers like this.
pub(crate) const FLAGS: &str =
    "--rename-command MSET RINGKV.HELLO --rename-command GETDEL RINGKV.WATCH";
/// Any cluster's name would do.
const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
const VIRTUAL_NODES: u16 = 100;

fn document(servers: usize) -> anyhow::Result<RingDocument> {
    let members: Vec<_> = (0..servers).map(|n| (format!("kv-{n}"), format!("{n:032x}"))).collect();
    let members = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
    let document = RingDocument::bootstrap(CLUSTER, Placement::Balanced, VIRTUAL_NODES, members)?;
    Ok(document.bootstrapped())
}

/// What each of so many servers says that it owns.
pub(crate) fn claims(servers: usize) -> anyhow::Result<Vec<Value>> {
    let document = document(servers)?;
    let ring = Ring::from_document(&document)?;
    let claims = document.members.iter().map(|member| {
        let claim = json!({ "epoch": 1, "frozen": false });
        let ranges = ring.assignment().ranges_where(|owner| *owner == member.name);
        let ranges: RangeMap<Value> = ranges.iter().map(|range| (range, claim.clone())).collect();
        let server = json!({ "name": member.name, "incarnation": member.incarnation });
        json!({
            "server": server,
            "view": 1,
            "ring_epoch": document.epoch,
            "admitted": true,
            "arcs": ranges,
        })
    });
    Ok(claims.collect())
}

/// What a coordinator says of servers on these ports of this machine. They have nothing but RESP.
pub(crate) fn membership(ports: &[u16]) -> anyhow::Result<Value> {
    let document = document(ports.len())?;
    let servers = document.members.iter().zip(ports).map(|(member, port)| {
        let address = format!("127.0.0.1:{port}");
        (member.name.clone(), json!({ "resp": address, "http": address, "peer": address }))
    });
    let servers: Map<String, Value> = servers.collect();
    Ok(json!({ "generation": 1, "document": document, "servers": servers }))
}

#[cfg(test)]
mod tests {
    use shard_api::{Membership, NodeView};

    use super::*;

    #[test]
    fn a_router_understands_it_and_every_key_has_an_owner() {
        let membership: Membership =
            serde_json::from_value(membership(&[7, 8]).unwrap()).expect("a membership");
        assert_eq!(membership.servers["kv-1"].resp, "127.0.0.1:8");
        let mut owned = ring::RangeSet::default();
        for claims in claims(2).unwrap() {
            let view: NodeView = serde_json::from_value(claims).expect("a view");
            assert!(membership.document.lists(&view.server.name));
            owned = owned.union(&view.ranges.ranges());
        }
        assert_eq!(owned, ring::RangeSet::full());
    }
}
