//! Leaders whose Raft term is below the highest that the router has seen.

use resp::commands::Id;
use testkit::{Client, until};

use crate::proxy::Proxy;
use crate::servers::any_port;
use crate::world::World;

/// A router's watch, and its two workers.
const N_CONNECTIONS: usize = 3;

/// Routes to a leader of this term.
fn elect(world: &World, term: u64) -> Proxy {
    let leader = Proxy::start(&world.shards[0].shard, any_port());
    leader.state().term = term;
    world.announce(std::slice::from_ref(&leader));
    until("the router has connected", || leader.state().sessions >= world.config.threads);
    until("the router watches", || leader.state().handshakes >= N_CONNECTIONS);
    leader
}

#[test]
fn every_connection_offers_the_highest_term_until_a_leader_disproves_it() {
    let world = World::start(1);
    elect(&world, 5);
    let former = Proxy::start(&world.shards[0].shard, any_port());
    former.state().term = 4;
    former.hold(true);
    world.announce(std::slice::from_ref(&former));
    until("all handshakes wait", || former.state().held >= N_CONNECTIONS);
    assert!(former.state().offered_terms.iter().all(|term| *term == 5));

    // A shard answers such a handshake once a quorum has confirmed it, as after a forced recovery.
    former.hold(false);
    assert_eq!(world.client().call("SET k v"), "OK");
    assert_eq!(elect(&world, 0).state().offered_terms[0], 4);
    assert_eq!(world.client().call("GET k"), "v", "a shard without terms serves as before");
}

#[test]
fn no_command_goes_to_a_leader_once_a_follower_has_reported_a_higher_term() {
    let world = World::start(1);
    let leader = elect(&world, 4);
    let (mut reader, mut other) = (world.client(), world.client());
    assert_eq!(reader.call("SET k old"), "OK");
    leader.hold_only(|spec| spec.id == Id::RingkvHello);

    // The ring's epoch shows when the router has this membership.
    world.memberships.send_modify(|membership| {
        membership.generation += 1;
        membership.document.epoch += 1;
        membership.terms.insert("kv-0".to_owned(), 5);
    });
    let epoch = format!("ringkv_ring_epoch:{}", world.memberships.borrow().document.epoch);
    until("the router knows", || other.call("INFO cluster").contains(&epoch));
    reader.send_all(["GET k"]);
    until("the leader is told", || leader.state().offered_terms.contains(&5));

    let mut direct = Client::connect(leader.shard.addresses.resp.port());
    assert_eq!(direct.call("SET k new"), "OK");
    leader.hold(false);
    assert_eq!(reader.reply(), "new");
}
