//! Clients that move between the workers of a router.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use router::ThreadUse;
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, TIMEOUT, until};

use crate::world::World;

/// With this many clients, some are almost certainly accepted by a worker other than the first.
pub(crate) const N_CLIENTS: usize = 16;

fn start(thread_use: ThreadUse) -> World {
    World::start_with(2, |config| {
        config.threads = 4;
        config.options.thread_use = thread_use;
        config.drain_timeout = Duration::from_secs(3_600);
    })
}

fn connect(world: &World) -> Vec<Client> {
    (0..N_CLIENTS).map(|_| world.client()).collect()
}

/// Repeats `step` until there have been this many more moves.
pub(crate) fn until_moved(world: &World, n_moves: usize, mut step: impl FnMut()) {
    let count = || {
        let metrics = world.get("/metrics").body;
        let prefix = "ringkv_router_clients_moved_total ";
        let count = metrics.lines().find_map(|line| line.strip_prefix(prefix));
        count.expect("the metric").parse::<usize>().expect("a number")
    };
    let goal = count() + n_moves;
    until("clients have moved", || {
        step();
        count() >= goal
    });
}

fn ping(clients: &mut [Client]) {
    clients.iter_mut().for_each(|client| assert_eq!(client.call("PING"), "PONG"));
}

#[test]
fn a_light_load_gathers_on_one_worker_where_clients_are_still_found() {
    let world = start(ThreadUse::Adaptive);
    let mut clients = connect(&world);
    let ids = Vec::from_iter(clients.iter_mut().map(|client| client.call("CLIENT ID")));
    until_moved(&world, 1, || ping(&mut clients));
    world.until_metrics("active_workers 1");
    let mut admin = world.client();
    for (client, id) in clients.iter_mut().zip(ids) {
        client.send_all(["CLIENT ID"]);
        client.expect([&id]);
        assert_eq!(admin.call(&format!("CLIENT KILL ID {id}")), "1");
        client.expect_closed();
    }
    world.until_metrics("clients 1");
}

#[test]
fn a_session_survives_moves_and_is_always_listed_once() {
    let world = start(ThreadUse::Cycle);
    let mut clients = connect(&world);
    for (n, client) in clients.iter_mut().enumerate() {
        client.send_all(["SELECT 3".to_owned(), format!("CLIENT SETNAME c{n}")]);
        client.expect(["OK", "OK"]);
    }
    // No client leaves a worker while a listing waits there, so only one client lists the others.
    let mut admin = world.client();
    until_moved(&world, 2 * N_CLIENTS, || {
        clients.iter_mut().for_each(|client| client.send_all(["CLIENT GETNAME"]));
        for (n, client) in clients.iter_mut().enumerate() {
            assert_eq!(admin.call("CLIENT LIST").matches(" db=3 ").count(), N_CLIENTS);
            assert_eq!(client.reply(), format!("c{n}"));
        }
    });
    world.until_metrics(&format!("clients {}", N_CLIENTS + 1));
    world.router.stop().expect("the router stopped cleanly");
    clients.iter_mut().for_each(Client::expect_closed);
}

#[test]
fn clients_that_always_have_requests_in_flight_move_and_keep_their_order() {
    keep_counting_until_moved("PING");
}

#[test]
fn clients_that_always_wait_for_an_exclusive_request_move_too() {
    keep_counting_until_moved("SCAN 0");
}

/// Each client alternates between INCR and `other`, and replaces every pair that is answered.
fn keep_counting_until_moved(other: &str) {
    // A client moves only if its pipeline drains within a short pause, also on a slow machine.
    const DEPTH: usize = 2;
    let world = start(ThreadUse::Cycle);
    let is_over = AtomicBool::new(false);
    let deadline = Instant::now() + TIMEOUT;
    let count = |key: usize, mut client: Client| {
        let command = format!("INCR k{key}");
        let pair = [command.as_str(), other];
        client.send_all(pair.repeat(DEPTH));
        for value in (1_u64..).take_while(|_| !is_over.load(Relaxed) && Instant::now() < deadline) {
            assert_eq!(client.reply(), value.to_string());
            assert!(!client.reply().starts_with('-'));
            client.send_all(pair);
        }
    };
    // More clients would delay each other. Of two with different workers, at least one moves.
    let by_worker = BTreeMap::from_iter(connect(&world).into_iter().map(|mut client| {
        let id: usize = client.call("CLIENT ID").parse().expect("a number");
        (id % world.config.threads, client)
    }));
    thread::scope(|scope| {
        for (key, client) in by_worker.into_iter().take(2) {
            scope.spawn(move || count(key, client));
        }
        until_moved(&world, 4, || {});
        is_over.store(true, Relaxed);
    });
}

#[test]
fn moving_clients_keep_their_logins_and_follow_the_users_file() {
    let dir = TempDir::new().expect("a directory");
    let write_users = |role: &str, name: &str| {
        let new = dir.path().join("new");
        std::fs::write(&new, format!("{name} {role} pw\n")).expect("written");
        std::fs::rename(new, dir.path().join("users")).expect("renamed");
    };
    write_users("write", "app");
    let world = World::start_with(1, |config| {
        config.threads = 4;
        config.options.thread_use = ThreadUse::Cycle;
        config.users = Some(
            UsersFile::open(dir.path().join("users"), NoPassword::Refused).expect("valid users"),
        );
        config.options.max_user_clients = N_CLIENTS.to_string().parse().expect("a limit");
    });
    let mut clients = connect(&world);
    for client in &mut clients {
        assert_eq!(client.call("AUTH app pw"), "OK");
    }
    until_moved(&world, 2 * N_CLIENTS, || ping(&mut clients));
    assert!(world.client().call("AUTH app pw").contains("too many connections"));

    write_users("read", "app");
    until("no client may write", || {
        let replies = Vec::from_iter(clients.iter_mut().map(|client| client.call("SET a 1")));
        replies.iter().all(|reply| reply.starts_with("-NOPERM"))
    });
    until_moved(&world, N_CLIENTS, || {
        for client in &mut clients {
            assert!(client.call("SET a 1").starts_with("-NOPERM"));
        }
    });

    write_users("read", "other");
    clients.iter_mut().for_each(Client::expect_closed);
    world.until_metrics("clients 0");
}

#[test]
fn a_client_that_has_moved_gets_invalidations_and_can_be_unblocked() {
    let world = start(ThreadUse::Cycle);
    world.bypass_proxies();
    let mut clients = connect(&world);
    until_moved(&world, 2 * N_CLIENTS, || ping(&mut clients));
    for (n, client) in clients.iter_mut().enumerate() {
        let id = client.call("CLIENT ID");
        let mut other = world.client();
        client.send_all(["BLPOP list 0"]);
        until("the client is blocked", || other.call(&format!("CLIENT UNBLOCK {id} ERROR")) == "1");
        assert!(client.reply().starts_with("-UNBLOCKED"));

        client.call("SUBSCRIBE __redis__:invalidate");
        assert_eq!(other.call(&format!("CLIENT TRACKING ON REDIRECT {id}")), "OK");
        assert_eq!(other.call(&format!("GET k{n}")), "nil");
        assert_eq!(other.call(&format!("SET k{n} 1")), "OK");
        // A worker's first tracking client may also be told to drop its whole cache.
        assert!(client.reply().starts_with("[message __redis__:invalidate "));
    }
}

#[test]
fn subscribers_miss_nothing_while_others_move() {
    let world = start(ThreadUse::Cycle);
    world.bypass_proxies();
    let mut publishers = connect(&world);
    let mut subscribers = connect(&world);
    for subscriber in &mut subscribers {
        assert_eq!(subscriber.call("SUBSCRIBE news"), "[subscribe news 1]");
    }
    until_moved(&world, 2 * N_CLIENTS, || {
        for publisher in &mut publishers {
            publisher.call("PUBLISH news hello");
            for subscriber in &mut subscribers {
                subscriber.expect(["[message news hello]"]);
                assert_eq!(subscriber.call("PING x"), "[pong x]");
            }
        }
    });
}
