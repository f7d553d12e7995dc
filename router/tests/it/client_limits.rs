//! Tests of the limits on connections, in a cluster with users.

use router::Config;
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, until};

use crate::world::World;

const TOO_MANY_CLIENTS: &str = "-ERR max number of clients reached";

fn configure_users(config: &mut Config, dir: &TempDir) {
    let path = dir.path().join("users");
    std::fs::write(&path, "ops admin pw\nroot admin pw\nshop write pw\nblog read pw\n")
        .expect("written");
    config.users = Some(UsersFile::open(path, NoPassword::Refused).expect("users"));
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
    admin.expect(["OK"]);
    // The router has no relay, so it cannot rule out clients of other routers.
    for n_killed in [2, 4] {
        assert!(admin.reply().contains(&format!("killed at least {n_killed} ")));
    }
    until("there is room again", || world.client().call("AUTH blog pw") == "OK");
}

#[test]
fn a_user_at_the_limit_is_refused_and_disconnected_while_others_log_in() {
    let dir = TempDir::new().expect("a directory");
    let world = World::start_with(1, |config| {
        configure_users(config, &dir);
        config.options.max_user_clients = "1,shop=2".parse().expect("limits");
    });
    let _others = ["shop", "ops", "ops", "ops"].map(|user| log_in(&world, user));
    let mut shop = log_in(&world, "shop");
    let mut refused = world.client();
    let error = refused.call("HELLO 3 AUTH shop pw");
    assert!(error.starts_with("-ERR too many connections: user shop may have 2"), "{error}");
    refused.expect_closed();

    let mut blog = log_in(&world, "blog");
    assert_eq!(blog.call("AUTH shop pw"), error);
    blog.send_all(["PING", "RESET", "AUTH blog pw"]);
    blog.expect(["PONG", "RESET", "OK"]);
    assert_eq!(shop.call("QUIT"), "OK");
    until("the user has room again", || blog.call("AUTH shop pw") == "OK");
    log_in(&world, "blog");
}
