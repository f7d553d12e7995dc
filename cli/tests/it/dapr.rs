//! The calls of Dapr's Redis lock. The component itself is not among the tested applications,
//! because it needs some thirty more Go modules, including Azure's SDK.

use testkit::until;

use crate::local::Cluster;

/// Returns 1 if it has released the lock, and 0 if the caller is not the owner.
const UNLOCK: &str =
    "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('DEL', KEYS[1])";

#[test]
fn the_lock_finds_no_replicas_in_a_replicated_cluster_and_works() {
    let cluster = Cluster::start("--shards 3 --replication-factor 3");
    let mut info = String::new();
    until("the followers are in sync", || {
        info = cluster.send_commands("INFO replication");
        info.contains("\r\nringkv_followers_in_sync:2\r\n")
    });
    // The lock refuses to start otherwise.
    assert!(info.contains("\r\nconnected_slaves:0\r\n"), "{info}");
    for (command, reply) in [
        ("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*0"),
        ("SET job first EX 60 NX", "+OK"),
        // A client that confirms its writes still finds the follower that has them.
        ("WAIT 1 1000", ":1"),
        ("SET job second EX 60 NX", "$-1"),
        (&format!("EVAL \"{UNLOCK}\" 1 job second"), ":0"),
        (&format!("EVAL \"{UNLOCK}\" 1 job first"), ":1"),
        ("SET job second EX 60 NX", "+OK"),
    ] {
        assert_eq!(cluster.send_commands(command), format!("{reply}\r\n"), "{command}");
    }
    cluster.stop();
}
