//! The private channels of confined users.

use testkit::until;

use super::{CONFINED_USER, Client, Cluster, USERS, WireReplies as _};

/// With one worker, all subscribers share a connection to each shard.
const OPTIONS: &str = "--router-threads 1";
/// `mail` has the databases of `shop`, and `blog` only one of them.
const TEAMS: &str = "mail write:4,3 pw-mail\nblog write:3 pw-blog\n";
/// One user of each namespace.
const STRANGERS: [&str; 3] = ["shop", "blog", "write"];
const SCRIPT: &str = "return(redis.call('PUBLISH','news',ARGV[1]))";
/// Enough keys to span two shards.
const KEYS: &str = "a b c d e f g h i j k l m n o p";

fn start(n_shards: usize) -> Cluster {
    Cluster::with_users(&format!("{USERS}{CONFINED_USER}{TEAMS}"), n_shards, OPTIONS)
}

fn subscriber(cluster: &Cluster, user: &str, verb: &str, name: &str) -> Client {
    let mut client = cluster.client_in(user, 3);
    assert_eq!(client.call(&format!("{verb} {name}")), format!("[{verb} {name} 1]"));
    client
}

#[test]
fn a_message_stays_in_its_namespace_however_it_is_published() {
    let cluster = start(2);
    let library = "#!lua name=l\nredis.register_function('f', function(_, args) \
        return redis.call('PUBLISH', 'news', args[1]) end)";
    assert_eq!(cluster.client_in("write", 0).call_with(&["FUNCTION", "LOAD", library]), "l");
    let mut teams = STRANGERS.map(|user| {
        let subscribers = [("subscribe", "news"), ("psubscribe", "*"), ("ssubscribe", "news")];
        let subscribers = subscribers.map(|(verb, name)| subscriber(&cluster, user, verb, name));
        (user, cluster.client_in(user, 3), subscribers)
    });
    for (commands, reply) in [
        ("PUBLISH news USER".to_owned(), "2"),
        ("MULTI; PUBLISH news USER; EXEC".to_owned(), "[2]"),
        (format!("MULTI; DEL {KEYS}; PUBLISH news USER; EXEC"), "[0 2]"),
        (format!("EVAL {SCRIPT} 1 a USER"), "2"),
        (format!("EVAL {SCRIPT} 16 {KEYS} USER"), "2"),
        ("FCALL f 1 a USER".to_owned(), "2"),
        (format!("FCALL f 16 {KEYS} USER"), "2"),
    ] {
        for (user, publisher, [channel, pattern, _]) in &mut teams {
            let commands = commands.replace("USER", user);
            let replies = Vec::from_iter(commands.split("; ").map(|line| publisher.call(line)));
            assert_eq!(replies.last().unwrap(), reply, "{commands}");
            channel.expect([format!("[message news {user}]")]);
            pattern.expect([format!("[pmessage * news {user}]")]);
        }
    }
    for (user, publisher, [.., sharded]) in &mut teams {
        assert_eq!(publisher.call(&format!("SPUBLISH news {user}")), "1");
        sharded.expect([format!("[smessage news {user}]")]);
        assert_eq!(sharded.call("SUNSUBSCRIBE"), "[sunsubscribe news 0]");
        assert_eq!(publisher.call("SPUBLISH news late"), "0");
    }
}

#[test]
fn only_users_with_the_same_databases_see_a_subscription() {
    let cluster = start(2);
    let _subscribers = ["subscribe", "psubscribe", "ssubscribe"]
        .map(|verb| subscriber(&cluster, "mail", verb, "news"));
    let spanning = format!("EVAL return(redis.call('PUBSUB','NUMPAT')) 16 {KEYS}");
    for (command, own, foreign) in [
        ("PUBSUB CHANNELS", "[news]", "[]"),
        ("PUBSUB SHARDCHANNELS n*", "[news]", "[]"),
        ("PUBSUB NUMSUB news", "[news 1]", "[news 0]"),
        ("PUBSUB SHARDNUMSUB news", "[news 1]", "[news 0]"),
        ("PUBSUB NUMPAT", "1", "0"),
        (spanning.as_str(), "1", "0"),
        ("PUBLISH news hello", "2", "0"),
    ] {
        let replies = STRANGERS.map(|user| cluster.client_in(user, 3).call(command));
        assert_eq!(replies, [own, foreign, foreign], "{command}");
    }
    cluster.client_in("admin", 3).check(&[
        ("PUBLISH news hello @3,4P", "-ERR wrong number"),
        ("PUBSUB CHANNELS@3,4P", "-ERR unknown subcommand"),
    ]);
}

#[test]
fn keyspace_events_reach_every_namespace_that_has_their_database() {
    let cluster = start(1);
    let mut admin = cluster.client_in("admin", 4);
    admin.check(&[("CONFIG SET notify-keyspace-events E$", "+OK")]);
    let [mut shop, mut blog, mut unconfined] =
        STRANGERS.map(|user| subscriber(&cluster, user, "psubscribe", "*"));
    let mut exact = subscriber(&cluster, "blog", "subscribe", "__keyevent@3__:set");
    admin.check(&[
        ("PUBLISH __keyevent@3__:set posing", ":1"),
        ("SET four 1", "+OK"),
        ("SELECT 3", "+OK"),
        ("SET three 1", "+OK"),
    ]);
    let [posing, four, three] = [(3, "posing"), (4, "four"), (3, "three")]
        .map(|(database, key)| format!("[pmessage * __keyevent@{database}__:set {key}]"));
    unconfined.expect([&posing, &four, &three]);
    shop.expect([&four, &three]);
    blog.expect([&three]);
    exact.expect(["[message __keyevent@3__:set three]"]);
}

#[test]
fn redirected_invalidations_still_arrive() {
    let cluster = start(1);
    let mut target = cluster.client_in("shop", 3);
    let redirect = format!("CLIENT TRACKING ON BCAST REDIRECT {}", target.call("CLIENT ID"));
    target.check(&[("SUBSCRIBE __redis__:invalidate", "*3")]);
    let mut reader = cluster.client_in("shop", 3);
    reader.check(&[(&redirect, "+OK")]);
    cluster.client_in("blog", 3).check(&[("SET cached 1", "+OK")]);
    until("the key is invalidated", || target.reply().contains("cached"));
}

#[test]
fn a_subscriber_is_disconnected_when_its_namespace_changes() {
    let cluster = start(1);
    let mut client = cluster.client_in("shop", 3);
    client.check(&[
        ("HELLO 3", "%7"),
        ("SUBSCRIBE news", ">3"),
        ("AUTH mail pw-mail", "+OK"),
        ("PING", "+PONG"),
        ("AUTH blog pw-blog", "+OK"),
    ]);
    client.expect_closed();

    let [mut shop, mut blog] =
        ["shop", "blog"].map(|user| subscriber(&cluster, user, "subscribe", "news"));
    cluster.write("users", &format!("{USERS}{TEAMS}shop write:3 pw-shop\n"));
    shop.expect_closed();
    cluster.client_in("shop", 3).check(&[("PUBLISH news moved", ":1")]);
    blog.expect(["[message news moved]"]);
}

#[test]
fn a_channel_that_a_rule_grants_is_the_shared_one() {
    let users = "user orders on >pw-orders ~* &news db=3 +@all\n\
        user mailer on >pw-mailer ~* &* db=3,4 +@all\n";
    let cluster = Cluster::with_users(&format!("{USERS}{CONFINED_USER}{users}"), 2, OPTIONS);
    let [mut mailer, mut writer, _private] =
        ["mailer", "write", "shop"].map(|user| subscriber(&cluster, user, "subscribe", "news"));
    let mut orders = cluster.client_in("orders", 3);
    for line in ["PUBLISH news paid".to_owned(), format!("EVAL {SCRIPT} 16 {KEYS} paid")] {
        assert_eq!(orders.call(&line), "2", "{line}");
        assert_eq!([mailer.reply(), writer.reply()], ["[message news paid]"; 2]);
    }

    let mut admin = cluster.client_in("admin", 0);
    admin.check(&[("CONFIG SET notify-keyspace-events EA", "+OK")]);
    let mut listener = subscriber(&cluster, "mailer", "psubscribe", "__keyevent@*");
    admin.check(&[("SET foreign x", "+OK"), ("SELECT 4", "+OK"), ("SET own x", "+OK")]);
    assert_eq!(listener.reply(), "[pmessage __keyevent@* __keyevent@4__:set own]");
}
