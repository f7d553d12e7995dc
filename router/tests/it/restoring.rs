use testkit::until;

use crate::world::World;

/// Starts a router with one data thread, so that INFO speaks for every connection.
fn restoring_world() -> World {
    let world = World::start_with(2, |config| config.threads = 1);
    set_restoring(&world, true);
    world
}

fn set_restoring(world: &World, is_restoring: bool) {
    world.memberships.send_modify(|known| {
        known.generation += 1;
        known.document.epoch += 1;
        known.document.restoring = is_restoring;
    });
    let (mut client, field) = (world.client(), format!("\nloading:{}", u8::from(is_restoring)));
    until("the router has the document", || client.call("INFO persistence").contains(&field));
}

#[test]
fn clients_reach_no_shard_until_the_restore_has_finished() {
    let world = restoring_world();
    let mut client = world.client();
    let by_hash = format!("EVALSHA {} 1 a", "0".repeat(40));
    let commands = [
        "PING",
        "GET a",
        "SET a 1",
        "MGET a b c",
        "MSET a 1 b 2 c 3",
        "RENAME a b",
        "DBSIZE",
        "SCAN 0",
        "FLUSHALL",
        &by_hash,
    ];
    client.send_all(commands);
    for command in commands {
        let reply = client.reply();
        assert!(reply.starts_with("-LOADING the cluster is being restored"), "{command}: {reply}");
    }
    client.send_all(["MULTI", "SET a 1", "EXEC"]);
    client.expect(["OK", "QUEUED"]);
    assert!(client.reply().starts_with("-LOADING"));
    for method in ["GET", "PUT", "DELETE"] {
        assert_eq!(world.http(method, "/kv/a", &[], b"").status, 503, "{method}");
    }
    assert_eq!(world.get("/readyz").status, 200, "the restore needs the Service");
    assert!(world.shards.iter().all(|shard| shard.executed().is_empty()));

    let set = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n";
    assert_eq!(world.http("POST", "/pipeline", &[], set).body, "+OK\r\n");
    set_restoring(&world, false);
    assert_eq!(client.call("GET a"), "1");
    assert_eq!(world.get("/kv/a").body, "1");
}
