//! CLIENT LIST, KILL, UNBLOCK and REPLY, MONITOR, and the statistics of commands.

use std::time::Duration;

use ring::RingRange;
use router::{Config, Router};
use router_protocol::{Hello, feed};
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, until};

use crate::world::{World, part};

/// Starts a cluster whose feeds work.
fn start(shard_count: usize) -> World {
    let world = World::start(shard_count);
    world.bypass_proxies();
    world
}

fn add_router(world: &World, configure: impl FnOnce(&mut Config)) -> Router {
    let mut config = Config { joins_relay: true, ..world.config.clone() };
    configure(&mut config);
    Router::start(config).expect("the router starts")
}

/// Starts two routers, and waits until they know each other.
fn two_routers(world: &World) -> [Router; 2] {
    let routers = [(); 2].map(|()| add_router(world, |_| {}));
    let mut clients = routers.each_ref().map(connect);
    until("the routers have joined", || {
        clients.iter_mut().all(|client| client.call("CLIENT LIST").lines().count() == 2)
    });
    clients.iter_mut().for_each(|client| assert_eq!(client.call("QUIT"), "OK"));
    clients.iter_mut().for_each(Client::expect_closed);
    routers
}

fn connect(router: &Router) -> Client {
    Client::connect(router.resp_address.port())
}

/// The values of one field in the lines of CLIENT LIST, sorted.
fn column(list: &str, name: &str) -> Vec<String> {
    let fields = list.split_whitespace().filter_map(|field| field.split_once('='));
    let mut values: Vec<_> = fields.filter(|it| it.0 == name).map(|it| it.1.to_owned()).collect();
    values.sort();
    values
}

/// The next line of a monitor, from the command's name on.
fn next_command(monitor: &mut Client) -> String {
    monitor.reply().split_once("] ").expect("a line of MONITOR").1.to_owned()
}

#[test]
fn clients_of_all_routers_are_listed_unblocked_and_killed() {
    let world = start(2);
    let [near, far] = two_routers(&world);
    let mut admin = connect(&near);
    let mut blocked = connect(&far);
    let mut subscriber = connect(&far);
    let id = blocked.call("CLIENT ID");
    blocked.send_all(["BLPOP jobs 0"]);
    subscriber.send_all(["CLIENT SETNAME listener", "SUBSCRIBE news"]);
    subscriber.expect(["OK", "[subscribe news 1]"]);
    until("the client is blocked", || connect(&far).call("INFO").contains("blocked_clients:1"));
    until("only three are left", || admin.call("CLIENT LIST").lines().count() == 3);
    let list = admin.call("CLIENT LIST");
    assert_eq!(column(&list, "flags"), ["N", "P", "b"]);
    assert_eq!(column(&list, "cmd"), ["blpop", "client|list", "subscribe"]);
    assert_eq!(column(&admin.call("CLIENT LIST TYPE pubsub"), "name"), ["listener"]);

    admin.send_all([format!("CLIENT UNBLOCK {id} ERROR"), "SET a 1".to_owned()]);
    admin.expect(["1", "OK"]);
    blocked.expect(["-UNBLOCKED client unblocked via CLIENT UNBLOCK"]);
    assert_eq!(admin.call(&format!("CLIENT UNBLOCK {id}")), "0");

    let address = column(&admin.call(&format!("CLIENT LIST ID {id}")), "addr").concat();
    assert_eq!(admin.call(&format!("CLIENT KILL {address}")), "OK");
    blocked.expect_closed();
    assert_eq!(admin.call(&format!("CLIENT KILL {address}")), "-ERR No such client");
    assert_eq!(admin.call("CLIENT KILL USER nobody"), "-ERR No such user 'nobody'");
    admin.send_all(["GET a", "CLIENT KILL USER default SKIPME no", "SET a 2"]);
    admin.expect(["1", "2"]);
    admin.expect_closed();
    subscriber.expect_closed();
    assert_eq!(connect(&far).call("GET a"), "1");
}

#[test]
fn routers_follow_the_relay_and_notice_when_one_stops() {
    let world = start(2);
    let [near, far] = two_routers(&world);
    let mut admin = connect(&near);
    let mut other = connect(&far);
    assert_eq!(other.call("CLIENT SETNAME other"), "OK");
    let range = RingRange::new(ring::Point::MIN, part(0, 4).last()).expect("a range");
    world.hand_off(0, 1, range, 2);
    let mut direct = Client::connect(world.shards[1].shard.addresses.resp.port());
    join_relay(&world, 1, &mut direct);
    until("both routers have joined the new relay", || direct.reply().split(' ').count() == 4);
    drop(direct);
    until("they see each other", || admin.call("CLIENT LIST").contains("name=other"));
    far.stop().expect("the router stops");
    until("the router is gone", || admin.call("CLIENT KILL TYPE normal") == "0");
}

/// Joins the relay of a shard as a router that never responds.
fn join_relay(world: &World, shard: usize, connection: &mut Client) {
    let cluster = world.memberships.borrow().document.cluster.clone();
    let incarnation = world.shards[shard].shard.id.incarnation.to_string();
    let hello = Hello {
        max_value_bytes: usize::MAX,
        max_reply_bytes: None,
        numbers_replies: true,
        term: 0,
        audited_keys: None,
        cluster: cluster.as_bytes(),
        incarnation: incarnation.as_bytes(),
        token: None,
    };
    connection.send_raw(hello.command().raw());
    connection.value();
    connection.send_raw(feed::open(1).raw());
    connection.send_raw(&feed::Request::Start(None).encode());
    connection.expect(["[STARTED 0]"]);
    connection.send_raw(&feed::Request::Join(1).encode());
}

#[test]
fn a_silent_router_is_left_out_of_the_list_and_fails_a_kill() {
    let world = start(1);
    let mut silent = Client::connect(world.shards[0].shard.addresses.resp.port());
    join_relay(&world, 0, &mut silent);
    silent.expect(["[ROUTERS 1]"]);
    let router = add_router(&world, |config| config.shard_timeout = Duration::from_millis(400));
    let mut admin = connect(&router);
    until("the caller is listed", || admin.call("CLIENT LIST").lines().count() == 1);
    let reply = admin.call("CLIENT KILL TYPE pubsub");
    assert!(reply.starts_with("-TRYAGAIN killed at least 0 clients"), "{reply}");
}

#[test]
fn only_admins_see_other_users_and_a_demoted_monitor_is_disconnected() {
    let dir = TempDir::new().expect("a directory");
    let write_users = |role: &str| {
        let new = dir.path().join("new");
        std::fs::write(&new, format!("app write pw\nops {role} pw\n")).expect("written");
        std::fs::rename(new, dir.path().join("users")).expect("renamed");
    };
    write_users("admin");
    let users =
        UsersFile::open(dir.path().join("users"), NoPassword::Refused).expect("valid users");
    let world = World::start_with(1, |config| config.users = Some(users));
    let [mut app, _worker, mut ops] = ["app", "app", "ops"].map(|user| {
        let mut client = world.client();
        assert_eq!(client.call(&format!("AUTH {user} pw")), "OK");
        client
    });
    assert_eq!(column(&app.call("CLIENT LIST"), "user"), ["app", "app"]);
    assert_eq!(column(&ops.call("CLIENT LIST"), "user"), ["app", "app", "ops"]);
    for command in ["CLIENT KILL USER ops", "MONITOR"] {
        assert!(app.call(command).starts_with("-NOPERM"), "{command}");
    }
    assert_eq!(ops.call("MONITOR"), "OK");
    assert_eq!(app.call("AUTH app pw"), "OK");
    assert_eq!(next_command(&mut ops), r#""AUTH" "(redacted)" "(redacted)""#);
    write_users("read");
    ops.expect_closed();
}

#[test]
fn a_monitor_sees_the_commands_of_all_routers_until_it_resets() {
    let world = start(2);
    let [near, far] = two_routers(&world);
    let mut monitor = connect(&near);
    assert_eq!(monitor.call("MONITOR"), "OK");
    for router in [&near, &far] {
        let mut client = connect(router);
        client.send_all(["SET a 1", "MULTI", "INCR a", "EXEC"]);
        client.expect(["OK", "OK", "QUEUED", "[2]"]);
        let lines = [(); 4].map(|()| next_command(&mut monitor));
        assert_eq!(lines, [r#""SET" "a" "1""#, r#""MULTI""#, r#""INCR" "a""#, r#""EXEC""#]);
    }
    let late = add_router(&world, |_| {});
    let mut client = connect(&late);
    let mut admin = connect(&far);
    let flags = column(&admin.call("CLIENT LIST"), "flags");
    assert!(flags.contains(&"O".to_owned()), "{flags:?}");
    until("a router that has started later is monitored", || {
        assert_eq!(client.call("ECHO late"), "late");
        assert_eq!(admin.call("PING"), "PONG");
        next_command(&mut monitor) == r#""ECHO" "late""#
    });
    monitor.send_all(["RESET"]);
    while monitor.reply() != "RESET" {}
    assert_eq!(admin.call("PING"), "PONG");
    assert_eq!(monitor.call("GET a"), "2");
}

#[test]
fn monitors_are_limited_and_one_that_does_not_read_is_disconnected() {
    let world = World::start_with(1, |config| {
        config.clients_bytes_max = 8 << 20;
        config.slow_client_grace = Duration::from_millis(500);
    });
    let mut monitors = [(); 8].map(|()| world.client());
    monitors.iter_mut().for_each(|monitor| assert_eq!(monitor.call("MONITOR"), "OK"));
    let mut client = world.client();
    assert_eq!(client.call("MONITOR"), "-ERR a cluster is limited to 8 monitors; close one");
    let echo = format!("ECHO {}", "\x01".repeat(4_000));
    let [_unread, others @ ..] = monitors;
    drop(others);
    let mut is_disconnected_by_more_lines = || {
        (0..50).for_each(|_| assert_eq!(client.call(&echo).len(), 4_000));
        client.call("CLIENT LIST").lines().count() == 1
    };
    // On a busy machine, filling the socket's buffers can take longer than a wait may.
    if !(0..20).any(|_| is_disconnected_by_more_lines()) {
        until("the monitor is disconnected", is_disconnected_by_more_lines);
    }
}

#[test]
fn replies_can_be_skipped_or_turned_off() {
    let world = World::start(2);
    let mut client = world.client();
    client.send_all(["INCR a", "CLIENT REPLY SKIP", "INCR a", "INCR a", "CLIENT REPLY OFF"]);
    client.send_all(["INCR a", "MGET a b", "NONSENSE", "CLIENT REPLY SKIP", "PING", "PING"]);
    client.send_all(["CLIENT REPLY ON", "GET a", "CLIENT REPLY OFF", "INCR a"]);
    client.end();
    client.expect(["1", "3", "OK", "4"]);
    client.expect_closed();
    assert_eq!(world.client().call("GET a"), "5");
}

#[test]
fn info_counts_commands_since_the_last_reset_and_metrics_since_the_start() {
    let world = World::start(1);
    let mut client = world.client();
    for command in ["SET a x", "INCR a", "GET", "GET a", "MULTI", "GET a", "EXEC", "SELECT x"] {
        client.call(command);
    }
    let info = client.call("INFO commandstats latencystats");
    for (start, end) in [
        ("cmdstat_get:calls=2,", "rejected_calls=1,failed_calls=0"),
        ("cmdstat_incr:calls=1,", "rejected_calls=0,failed_calls=1"),
        ("cmdstat_select:calls=1,usec=0,", "rejected_calls=0,failed_calls=1"),
        ("latency_percentiles_usec_set:p50=", ""),
    ] {
        assert!(
            info.lines().any(|it| it.starts_with(start) && it.ends_with(end)),
            "{start} {info}"
        );
    }
    let histogram = client.call("LATENCY HISTOGRAM set ping");
    assert!(histogram.starts_with("[set [calls 1 histogram_usec ["), "{histogram}");
    assert_eq!(client.call("CONFIG RESETSTAT"), "OK");
    let info = client.call("INFO all");
    assert_eq!(info.matches("cmdstat_").count(), 1, "only CONFIG has run: {info}");
    assert!(info.contains("total_error_replies:0\r\n") && !info.contains("errorstat_"), "{info}");
    assert!(info.contains("total_commands_processed:1\r\n"), "{info}");
    world.until_metrics("commands_total 12");
}

#[test]
fn script_flush_empties_the_cache_of_every_router() {
    let world = start(1);
    let routers = two_routers(&world);
    let [mut near, mut far] = routers.each_ref().map(connect);
    let sha = far.call("SCRIPT LOAD return(1)");
    assert_eq!(near.call("SCRIPT FLUSH"), "OK");
    assert_eq!(far.call(&format!("SCRIPT EXISTS {sha}")), "[0]");
    let without_relay = world.client().call("SCRIPT FLUSH");
    assert!(without_relay.starts_with("-TRYAGAIN flushed the scripts of some"), "{without_relay}");
}
