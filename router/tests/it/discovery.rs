//! Tests of CLUSTER, SENTINEL and the probes for JSON.

use resp::redis::DiscoveryMode;
use router::Source;

use crate::servers::{any_port, background};
use crate::world::World;

#[test]
fn the_router_announces_the_address_that_accepted_the_connection() {
    let world = World::start(2);
    let mut client = world.client();
    let port = world.router.resp_address.port();
    let id = client.call("CLUSTER MYID");
    assert_eq!(client.call("CLUSTER SLOTS"), format!("[[0 16383 [127.0.0.1 {port} {id} []]]]"));
    assert_eq!(client.call("SENTINEL GET-MASTER-ADDR-BY-NAME any"), format!("[127.0.0.1 {port}]"));
    assert_eq!(client.call("ASKING"), "OK");
    assert!(client.call("INFO").contains("cluster_enabled:0"));
}

/// The client libraries of .NET are not in the application suite, so this is their handshake.
#[test]
fn stackexchange_redis_sees_a_standalone_server() {
    let world = World::start(1);
    for introduction in ["CLIENT SETINFO lib-name SE.Redis", "CONFIG GET slave-read-only"] {
        let mut client = world.client();
        assert!(!client.call(introduction).starts_with('-'), "{introduction}");
        assert!(client.call("SENTINEL MASTERS").starts_with("-ERR unknown command"));
        assert!(client.call("CLUSTER NODES").contains("cluster support disabled"));
    }
    assert!(world.client().call("CLUSTER NODES").contains("myself,master"));
}

#[test]
fn every_client_can_be_shown_a_cluster() {
    let world = World::start_with(1, |config| config.discovery.mode = DiscoveryMode::Cluster);
    let mut client = world.client();
    assert_eq!(client.call("CLIENT SETINFO LIB-NAME rueidis"), "OK");
    assert!(client.call("CLUSTER SLOTS").starts_with("[[0 16383 "));
    assert!(client.call("INFO").contains("cluster_enabled:1"));
}

#[test]
fn no_client_can_publish_a_failover() {
    let world = World::start(2);
    let mut client = world.client();
    for command in [
        "PUBLISH +switch-master message",
        "EVAL redis.call('PUBLISH','+switch-master','message') 0",
        "EVAL redis.call('PUBLISH','+sentinel','message') 4 a b c d",
    ] {
        let reply = client.call(command);
        assert!(reply.contains("reserved for Sentinel's events"), "{command}: {reply}");
    }
    assert_eq!(client.call("PUBLISH +other message"), "0");
}

#[test]
fn a_router_that_knows_nothing_of_its_cluster_denies_having_json() {
    let closed = testkit::free_address().expect("an address");
    let source = Source::Coordinator(format!("http://{closed}"));
    let world = World::with_source(&background(), &[any_port()], source);
    let mut client = world.client();
    let reply = client.call("JSON.GET");
    assert!(reply.starts_with("-ERR unknown command"), "{reply}");
    assert_eq!(client.call("MODULE LIST"), "[]");
}
