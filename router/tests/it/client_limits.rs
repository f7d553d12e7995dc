//! Tests of the limits on connections, in a cluster with users.

use router::Config;
use shard_api::UsersFile;
use tempfile::TempDir;
use testkit::{Client, until};

use crate::world::World;

const TOO_MANY_CLIENTS: &str = "-ERR max number of clients reached";

fn configure_users(config: &mut Config, dir: &TempDir) {
    let path = dir.path().join("users");
    std::fs::write(&path, "ops admin pw\nroot admin pw\nshop write pw\nblog read pw\n")
        .expect("written");
    config.users = Some(UsersFile::open(path).expect("users"));
}

fn log_in(world: &World, user: &str) -> Client {
    let mut client = world.client();
    assert_eq!(client.call(&format!("AUTH {user} pw")), "OK", "{user}");
    client
}

#[test]
fn only_admins_get_in_beyond_the_client_limit() {
    let dir = TempDir::new().expect("a directory");
    let world = World::start_with(1, |config| {
        configure_users(config, &dir);
        config.clients_max = 2;
    });
    let _leaked = [log_in(&world, "shop"), log_in(&world, "shop")];
    for command in ["AUTH shop pw", "AUTH ops wrong", "HELLO 3", "PING"] {
        let mut refused = world.client();
        assert_eq!(refused.call(command), TOO_MANY_CLIENTS, "{command}");
        refused.expect_closed();
    }
    world.client().expect([TOO_MANY_CLIENTS]);

    let _silent: Vec<_> = (0..100).map(|_| world.client()).collect();
    let _reserved = [(); 4].map(|()| log_in(&world, "root"));
    assert_eq!(world.client().call("AUTH root pw"), TOO_MANY_CLIENTS);
    assert!(world.client().call("HELLO 3 AUTH ops pw").contains("proto"));
    let mut admin = world.client();
    admin.send_all(["AUTH ops pw", "CLIENT KILL USER shop", "CLIENT KILL USER root"]);
    admin.expect(["OK", "2", "4"]);
    until("there is room again", || world.client().call("AUTH blog pw") == "OK");
}
