use crate::Protocol;
use crate::commands::{Id, lookup};
use crate::redis::{
    Announcement, Discovery, DiscoveryConfig, DiscoveryMode, Endpoint, InvalidEndpoint, key_slot,
};

use super::{command, encoded};

/// A connection to a router.
struct Client(Discovery, DiscoveryConfig);

impl Client {
    fn at(local_address: &str, announcement: Announcement) -> Self {
        Self(Discovery::new(local_address.parse().ok()), DiscoveryConfig::new(announcement))
    }

    fn new() -> Self {
        Self::at("10.0.0.7:7000", Announcement::LocalAddress)
    }

    /// Returns the reply in RESP2 without the lengths of strings, or the text of the error.
    fn send(&self, line: &str) -> String {
        let command = command(line);
        let id = lookup(command.name()).expect("a command").id;
        let text = match self.0.execute(id, &command, &self.1) {
            Ok(reply) => encoded(&reply, Protocol::Resp2),
            Err(error) => error.into_owned(),
        };
        text.split(' ').filter(|word| !word.starts_with('$')).collect::<Vec<_>>().join(" ")
    }

    /// Whether CLUSTER and SENTINEL succeed.
    fn sees(&self) -> [bool; 2] {
        ["CLUSTER SLOTS", "SENTINEL MASTERS"].map(|line| !self.send(line).starts_with("ERR"))
    }
}

fn service() -> Endpoint {
    "demo.shop.svc:6379".parse().expect("an endpoint")
}

#[test]
fn one_primary_owns_all_slots() {
    let client = Client::new();
    let id = client.send("CLUSTER MYID");
    assert!(id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{id}");
    assert_eq!(client.send("cluster slots"), format!("*1 *3 :0 :16383 *4 10.0.0.7 :7000 {id} *0"));
    let nodes = format!("{id} 10.0.0.7:7000@0 myself,master - 0 0 1 connected 0-16383");
    assert_eq!(client.send("CLUSTER NODES"), nodes);
    let shards = format!(
        "*1 *4 slots *2 :0 :16383 nodes *1 *14 id {id} port :7000 ip 10.0.0.7 endpoint 10.0.0.7 \
         role master replication-offset :0 health online"
    );
    assert_eq!(client.send("CLUSTER SHARDS"), shards);
    assert!(
        client.send("CLUSTER INFO").starts_with("cluster_state:ok cluster_slots_assigned:16384")
    );
    assert_eq!(client.send(&format!("CLUSTER REPLICAS {id}")), "*0");
    assert_eq!(client.send("CLUSTER KEYSLOT foo"), ":12182");
}

#[test]
fn slots_follow_the_rules_of_redis_cluster() {
    assert_eq!(key_slot(b"123456789"), 0x31C3);
    assert_eq!(key_slot(b"a{foo}{b}"), key_slot(b"foo"));
    assert_eq!(key_slot(b"foo{{bar}}"), key_slot(b"{bar"));
    assert_ne!(key_slot(b"{}{foo}"), key_slot(b"foo"));
    assert_eq!(key_slot(b""), 0);
}

#[test]
fn sentinel_lists_the_configured_names_and_accepts_any() {
    let mut client = Client::new();
    assert!(client.send("SENTINEL MASTERS").starts_with("*1 *20 name mymaster ip 10.0.0.7 port"));
    client.1.sentinel_names = vec!["cache".into(), "jobs".into()];
    assert!(client.send("SENTINEL MASTERS").starts_with("*2 *20 name cache "));
    assert!(client.send("SENTINEL MASTER other").starts_with("*20 name other ip 10.0.0.7 port"));
    assert_eq!(client.send("SENTINEL get-master-addr-by-name other"), "*2 10.0.0.7 7000");
    for line in ["SENTINEL REPLICAS a", "SENTINEL SLAVES a", "SENTINEL SENTINELS a"] {
        assert_eq!(client.send(line), "*0", "{line}");
    }
}

#[test]
fn invalid_and_administrative_subcommands_fail() {
    for (line, error) in [
        ("CLUSTER KEYSLOT", "ERR wrong number of arguments for 'cluster|keyslot' command"),
        ("CLUSTER REPLICAS other", "ERR Unknown node"),
        ("CLUSTER COUNTKEYSINSLOT 1", "ERR ringkv does not store keys by hash slot"),
        ("CLUSTER FAILOVER", "ERR unknown subcommand 'FAILOVER'. Try CLUSTER HELP."),
        ("SENTINEL MASTER", "ERR wrong number of arguments for 'sentinel|master' command"),
        ("SENTINEL FAILOVER a", "ERR unknown subcommand 'FAILOVER'. Try SENTINEL HELP."),
    ] {
        let reply = Client::new().send(line);
        assert!(reply.starts_with(error), "{line}: {reply}");
    }
}

#[test]
fn the_announced_address_depends_on_how_the_client_has_connected() {
    for (local_address, announcement, expected) in [
        ("[fd00::7]:7000", Announcement::LocalAddress, "*2 fd00::7 7000"),
        ("", Announcement::LocalAddress, "ERR this connection has no address; use the Redis port"),
        ("10.0.0.7:7000", Announcement::Service(service()), "*2 demo.shop.svc 6379"),
        ("127.0.0.1:7000", Announcement::Service(service()), "*2 127.0.0.1 7000"),
        ("127.0.0.1:7000", Announcement::Fixed(service()), "*2 demo.shop.svc 6379"),
    ] {
        let client = Client::at(local_address, announcement);
        assert_eq!(client.send("SENTINEL GET-MASTER-ADDR-BY-NAME a"), expected);
    }
}

#[test]
fn the_routers_behind_a_service_look_like_one_node() {
    let nodes = |pod| Client::at(pod, Announcement::Service(service())).send("CLUSTER NODES");
    assert_eq!(nodes("10.0.0.7:6379"), nodes("10.0.0.8:6379"));
}

#[test]
fn clients_that_detect_the_mode_see_a_standalone_server() {
    for (handshake, sees) in [
        ("CLIENT SETINFO LIB-NAME redis-py", [true, true]),
        ("CLIENT SETINFO LIB-NAME valkey-py", [true, true]),
        ("CLIENT SETNAME rueidis", [true, true]),
        ("CONFIG GET *", [true, true]),
        ("CLIENT SETINFO LIB-NAME rueidis", [false, true]),
        ("client setinfo lib-name valkey", [false, true]),
        ("CLIENT SETINFO lib-name SE.Redis-suffix", [false, false]),
        ("CONFIG GET slave-read-only", [false, false]),
        ("CLIENT SETNAME redisinsight-common-1", [false, false]),
    ] {
        let mut client = Client::new();
        let handshake = command(handshake);
        client.0.observe(lookup(handshake.name()).expect("a command").id, &handshake);
        client.0.observe(Id::Ping, &command("PING"));
        assert_eq!(client.sees(), sees, "{handshake:?}");
        client.1.mode = DiscoveryMode::Cluster;
        assert_eq!(client.sees(), [true, sees[1]], "{handshake:?}");
        client.1.mode = DiscoveryMode::Off;
        assert_eq!(client.sees(), [false, false], "{handshake:?}");
    }
}

#[test]
fn an_endpoint_is_an_address_that_clients_can_connect_to() {
    let longest = format!("{}:1", "a".repeat(253));
    for text in ["my_cache.example:6379", "10.0.0.7:1", "[fd00::7]:65535", &longest] {
        assert_eq!(text.parse::<Endpoint>().map(|it| it.to_string()).as_deref(), Ok(text));
    }
    let too_long = format!("a{longest}");
    for text in ["a", ":1", "a:0", "a:65536", "a b:1", "::1:1", "0.0.0.0:1", "[::]:1", &too_long] {
        assert_eq!(text.parse::<Endpoint>(), Err(InvalidEndpoint), "{text}");
    }
}
