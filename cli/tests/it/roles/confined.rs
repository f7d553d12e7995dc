//! Users who are confined to databases, in the features that take more than one command. The
//! modules `commands` and `routes` try every single command and route.

use testkit::until;

use super::{CANARY, CONFINED_USER, Client, Cluster, USERS, WireReplies as _, basic, request};

const NO_DATABASE: &str = "-NOPERM this user has no permissions to access database";
/// The commands after which a client hears the names of keys that others write.
const LISTENING: [&str; 3] =
    ["PSUBSCRIBE *", "PSUBSCRIBE __key*@?__:*", "CLIENT TRACKING ON BCAST"];

/// Connects with RESP3, and sends a command that starts push messages.
fn listen(cluster: &Cluster, user: &str, command: &str) -> Client {
    let mut client = cluster.client_in(user, 3);
    client.send_all(["HELLO 3", command]);
    pending_messages(&mut client);
    client
}

/// Returns what arrives before the reply to a PING.
fn pending_messages(client: &mut Client) -> String {
    client.send_all(["PING"]);
    let frames = std::iter::repeat_with(|| client.receive().expect("an open connection"));
    let frames = frames.inspect(|frame| assert!(!frame.starts_with('-'), "{frame}"));
    frames.take_while(|frame| frame != "+PONG").collect()
}

/// Whether a listener hears of a key in `database`. A later write to database 3 ends the wait,
/// because the messages of one shard arrive in order.
fn hears_of(cluster: &Cluster, listener: &mut Client, database: u8) -> bool {
    // This also waits until a new listener gets messages.
    let mut hear_marker = |name: &str| {
        let marker = format!("{name}-{database}");
        let mut writer = cluster.client_in("write", 3);
        let mut heard = String::new();
        until("the listener hears of its own key", || {
            writer.check(&[(&format!("SET {marker} 1"), "+OK")]);
            heard += &pending_messages(listener);
            heard.contains(&marker)
        });
        heard
    };
    hear_marker("before");
    cluster.client_in("write", database).check(&[("SET canary 1", "+OK")]);
    hear_marker("after").contains(CANARY)
}

fn block(cluster: &Cluster, database: u8) -> Client {
    let mut worker = cluster.client_in("shop", database);
    worker.send_all(["BLPOP jobs 0"]);
    let mut admin = cluster.client_in("admin", 0);
    until("the worker waits", || admin.call("INFO clients").contains("blocked_clients:1"));
    worker
}

#[test]
fn events_and_invalidations_name_only_keys_of_own_databases() {
    // With one worker, both listeners share a connection to the shard.
    let cluster = Cluster::with_confined_user(1, "--router-threads 1");
    cluster.client_in("admin", 0).check(&[("CONFIG SET notify-keyspace-events KEA", "+OK")]);
    for command in LISTENING {
        let mut unconfined = listen(&cluster, "read", command);
        assert!(hears_of(&cluster, &mut unconfined, 1), "{command}");
        let mut confined = listen(&cluster, "shop", command);
        let heard = [0, 1, 4].map(|database| hears_of(&cluster, &mut confined, database));
        assert_eq!(heard, [false, false, true], "{command}");
    }
}

#[test]
fn shared_channels_exclude_the_events_of_other_databases() {
    let cluster = Cluster::with_confined_user(1, "--private-channels false");
    let mut other = cluster.client_in("write", 1);
    let redirect = format!("CLIENT TRACKING ON REDIRECT {}", other.call("CLIENT ID"));
    other.check(&[("SUBSCRIBE __keyspace@1__:canary", "*3"), ("SUBSCRIBE news", "*3")]);
    assert!(cluster.client_in("read", 3).call("PUBSUB CHANNELS").contains(CANARY));
    cluster.client_in("shop", 3).check(&[
        ("PUBSUB CHANNELS", "*1 $4 news"),
        ("EVAL return(redis.call('PUBSUB','CHANNELS')) 0", "*1 $4 news"),
        ("MULTI", "+OK"),
        ("PUBSUB CHANNELS", "+QUEUED"),
        ("EXEC", "*1 *1 $4 news"),
        ("PUBSUB NUMSUB __keyspace@1__:canary", "-NOPERM"),
        ("SUBSCRIBE news __keyevent@1__:set", "-NOPERM"),
        ("PUBLISH __keyspace@1__:canary del", "-NOPERM"),
        ("EVAL return(redis.call('PUBLISH','__keyspace@1__:canary','del')) 0", "-"),
        ("PUBLISH __redis__:invalidate key", "-NOPERM"),
        (&redirect, "-ERR The client ID"),
        ("PUBLISH news hello", ":1"),
        ("SUBSCRIBE __keyevent@4__:set", "*3"),
    ]);
    other.expect(["[message news hello]"]);
}

#[test]
fn no_user_can_send_the_mark_of_a_confined_command() {
    let cluster = Cluster::with_confined_user(1, "");
    for user in ["shop", "admin"] {
        cluster.client_in(user, 3).check(&[
            ("EVAL return(1) 0@1", "-ERR value is not an integer"),
            ("EVAL return(1) 2@1 a b", "-ERR value is not an integer"),
            ("PUBSUB CHANNELS@1", "-ERR unknown subcommand"),
            ("EVAL return(ARGV[1]) 0 0@1", "$3 0@1"),
        ]);
    }
}

#[test]
fn blocking_pops_and_flushes_affect_only_the_selected_database() {
    let cluster = Cluster::with_confined_user(2, "");
    let mut worker = block(&cluster, 3);
    let mut others = [0, 4].map(|database| cluster.client_in("write", database));
    for other in &mut others {
        other.check(&[("RPUSH jobs foreign", ":1")]);
    }
    cluster.client_in("shop", 3).check(&[("RPUSH jobs own next", ":2")]);
    worker.expect(["[jobs own]"]);
    worker.check(&[("FLUSHALL", "-NOPERM"), ("FLUSHDB ASYNC", "+OK"), ("LLEN jobs", ":0")]);
    for other in &mut others {
        other.check(&[("FLUSHDB", "-NOPERM"), ("LLEN jobs", ":1")]);
    }
}

#[test]
fn a_login_does_not_inherit_access_to_the_selected_database() {
    let cluster = Cluster::with_confined_user(1, "");
    cluster.client_in("admin", 1).check(&[
        ("AUTH shop pw-shop", "+OK"),
        ("GET key", NO_DATABASE),
        ("SELECT 3", "+OK"),
        ("SET key 1", "+OK"),
        ("RESET", "+RESET"),
        ("HELLO 3 AUTH shop pw-shop", "%7"),
        ("FLUSHDB", NO_DATABASE),
    ]);
}

#[test]
fn functions_can_be_called_but_not_replaced() {
    const LIBRARY: &str = "#!lua name=l\nredis.register_function('f', function() return 1 end)";
    let cluster = Cluster::with_confined_user(1, "");
    let mut owner = cluster.client_in("write", 0);
    let mut confined = cluster.client_in("shop", 3);
    let load =
        |client: &mut Client, code: &str| client.send(&["FUNCTION", "LOAD", "REPLACE", code]);
    assert!(load(&mut confined, LIBRARY).starts_with("-NOPERM"));
    assert_eq!(load(&mut owner, LIBRARY), "$1 l");
    assert_eq!(load(&mut confined, LIBRARY), "$1 l", "the same source changes nothing");
    assert!(load(&mut confined, &LIBRARY.replace('1', "2")).starts_with("-NOPERM"));
    confined.check(&[
        ("FUNCTION DELETE l", "-NOPERM"),
        ("FUNCTION RESTORE payload FLUSH", "-NOPERM"),
        ("FUNCTION KILL", "-NOTBUSY"),
        ("FCALL f 0", ":1"),
    ]);
    owner.check(&[("FCALL f 0", ":1")]);
}

#[test]
fn narrowing_a_role_applies_to_open_connections() {
    for role in ["write", "write:3,4"] {
        let users = |role| format!("{USERS}shop {role} pw-shop\n");
        // With one worker, all connections change at once. Private channels would disconnect the
        // subscribers.
        let options = "--router-threads 1 --private-channels false";
        let cluster = Cluster::with_users(&users(role), 1, options);
        let mut admin = cluster.client_in("admin", 4);
        admin.check(&[("CONFIG SET notify-keyspace-events KEA", "+OK")]);
        let mut listeners = LISTENING.map(|command| listen(&cluster, "shop", command));
        let mut worker = block(&cluster, 4);
        let mut idle = cluster.client_in("shop", 4);
        let mut in_multi = cluster.client_in("shop", 3);
        in_multi.check(&[("SET key 1", "+OK"), ("MULTI", "+OK"), ("MOVE key 4", "+QUEUED")]);

        cluster.write("users", &users("write:3"));
        until("the database is refused", || idle.call("GET key").starts_with(NO_DATABASE));
        admin.check(&[("RPUSH jobs job", ":1")]);
        let reply = worker.reply();
        assert!(reply.starts_with(NO_DATABASE), "{role}: {reply}");
        in_multi.check(&[("EXEC", "-")]);
        admin.check(&[("LLEN jobs", ":1"), ("EXISTS key", ":0")]);
        for (listener, command) in listeners.iter_mut().zip(LISTENING) {
            assert!(!hears_of(&cluster, listener, 4), "{role}: {command}");
        }
    }
}

#[test]
fn a_mistyped_line_is_refused_with_its_number_and_its_user_stays_as_it_was() {
    let cluster = Cluster::with_users(&format!("{CONFINED_USER}audit read:3 pw-audit"), 1, "");
    cluster.write("users", "audit write pw-audit\nshop write:3, 1 pw-shop\n");
    until("the error is logged", || cluster.local.output().contains("line 2: "));
    cluster.client_in("shop", 3).check(&[("SET key 1", "+OK"), ("SELECT 1", NO_DATABASE)]);
    cluster.client_in("audit", 3).check(&[("DEL key", ":1"), ("SELECT 4", "+OK")]);
    assert!(cluster.log_in("shop 1").is_none());

    cluster.write("users", "audit read pw-audit\nshop write 3 pw-shop\n");
    until("the missing colon is logged", || cluster.local.output().contains("line 2: a password"));
    cluster.client_in("shop", 3).check(&[("SELECT 1", NO_DATABASE)]);
}

#[test]
fn a_limit_of_an_unknown_user_is_a_problem_that_follows_the_file() {
    let cluster = Cluster::with_confined_user(1, "--max-user-clients shop=9,mail=2");
    let get = |user: &str, line| {
        request(cluster.local.http, &basic(&format!("{user}:pw-{user}")), line, "").1
    };
    until("the name is reported", || get("admin", "GET /status").contains("the user mail in"));
    let health = get("nobody", "GET /health");
    assert!(health.contains("LimitIgnored") && !health.contains("mail"), "{health}");
    assert!(!get("read", "GET /status").contains("mail"));

    cluster.write("users", &format!("{USERS}{CONFINED_USER}mail read pw-mail"));
    until("the problem ends", || !get("admin", "GET /status").contains("LimitIgnored"));
    cluster.write("users", &format!("{USERS}mail read pw-mail"));
    until("a removal is reported", || get("admin", "GET /status").contains("the user shop in"));
}

#[test]
fn an_empty_users_file_is_a_problem_that_shows_without_a_login() {
    let cluster = Cluster::with_confined_user(1, "");
    let is_reported = || {
        let (_, health) = request(cluster.local.http, "", "GET /health", "");
        health.contains("The users file is empty")
    };
    for (contents, expected) in [("", true), ("ann read a\n", false), ("# nobody\n", true)] {
        cluster.write("users", contents);
        until("the problem follows the file", || is_reported() == expected);
    }
}

#[test]
fn a_confined_user_changes_the_settings_of_no_database() {
    let cluster = Cluster::with_confined_user(1, "");
    let mut shop = cluster.client_in("shop", 4);
    for change in ["json-documents@1 no", "json-documents@4 no", "notify-keyspace-events@1 KEA"] {
        shop.check(&[(&format!("CONFIG SET {change}"), "-NOPERM")]);
    }
}
