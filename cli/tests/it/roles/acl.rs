//! Users with ACL rules, from the users file and from ACL SETUSER, and the role `monitor`.

use resp::commands::Role;
use testkit::until;

use super::{CANARY, Client, Cluster, USERS, WRONGPASS, WireReplies as _, basic, request};

const SHOP: &str = "user shop on >pw-shop ~shop:* %R~catalog:* &shop.* +@all -@dangerous\n";
const NO_KEY: &str = "-NOPERM this user has no permissions to access the '";
const NO_COMMAND: &str = "-NOPERM this user has no permissions to run the '";

fn start(more_users: &str, options: &str) -> Cluster {
    let cluster = Cluster::with_users(&format!("{USERS}{SHOP}{more_users}"), 2, options);
    let write = format!("MSET shop:1 own catalog:1 listed billing:{CANARY} {CANARY}");
    cluster.client(Role::Admin).check(&[(&write, "+OK")]);
    cluster
}

#[test]
fn a_user_has_only_its_commands_keys_and_channels() {
    let cluster = start("user ingest on >pw-ingest %W~events:* +xadd +multi\n", "");
    cluster.client_in("shop", 0).check(&[
        ("MGET shop:1 catalog:1", "*2 $3 own $6 listed"),
        ("SET catalog:1 x", NO_KEY),
        ("MSET shop:2 x billing:2 x", NO_KEY),
        ("RENAME shop:1 billing:1", NO_KEY),
        ("BLPOP shop:queue billing:queue 0", NO_KEY),
        ("WATCH billing:1", NO_KEY),
        ("KEYS *", NO_COMMAND),
        ("PUBLISH billing.a x", NO_KEY),
        ("PSUBSCRIBE __keyspace@0__:*", NO_KEY),
        ("EVAL return(#ARGV) 0 a b", ":2"),
        ("EVAL return(1) 1", "-ERR Number of keys can't be greater"),
        ("EVAL return(redis.call('GET','billing:1')) 0", "-ERR ACL failure in script"),
        ("EVAL return(redis.call('KEYS','*')) 0", "-ERR ACL failure in script"),
        ("MULTI", "+OK"),
        ("DEL shop:1", "+QUEUED"),
        ("DEL billing:1", NO_KEY),
        ("EXEC", "-EXECABORT"),
        ("GET shop:1", "$3 own"),
    ]);
    let mut ingest = cluster.log_in("ingest pw-ingest").expect("a login");
    ingest.check(&[
        ("XADD events:a 1 f v", "$3 1-0"),
        ("XLEN events:a", NO_COMMAND),
        ("MULTI", "+OK"),
        ("EXEC", NO_COMMAND),
    ]);
    let mut admin = cluster.client(Role::Admin);
    let info = admin.call("INFO stats");
    for field in ["cmd:4\r", "key:7\r", "channel:2\r"] {
        assert!(info.contains(&format!("acl_access_denied_{field}")), "{field}: {info}");
    }
    let log = admin.call("ACL LOG 3");
    assert!(log.contains("reason key context multi object billing:1 username shop"), "{log}");
    admin.check(&[("ACL LOG RESET", "+OK"), ("ACL LOG", "*0")]);
}

#[test]
fn the_rules_that_accompany_scripts_count_towards_the_size_of_a_transaction() {
    let user = format!("user wordy on >pw-wordy ~{} +@all\n", "k".repeat(30_000));
    let cluster = start(&user, "--max-clients-bytes 256MiB");
    let mut client = cluster.client_in("wordy", 0);
    client.check(&[("MULTI", "+OK")]);
    for _ in 0..40 {
        client.send_all(["EVAL return 0"; 100]);
        client.expect(["QUEUED"; 100]);
    }
    client.check(&[("EXEC", "-EXECABORT Transaction discarded because it")]);
}

#[test]
fn http_applies_the_same_rules() {
    let users = "exporter monitor pw-exporter\n\
        user mixed on >pw-mixed (~shop:* db=0 +@all) (~* db=2 +@all)\n";
    let cluster = start(users, "");
    let foreign = format!("key=billing:{CANARY}");
    for (user, line, expected) in [
        ("shop", "GET /kv/catalog:1", 200),
        ("shop", "PUT /kv/shop:2", 201),
        ("shop", "PUT /kv/catalog:1", 403),
        ("shop", "DELETE /kv/catalog:1", 403),
        ("shop", "GET /kv/billing:1", 403),
        ("shop", "GET /keys", 200),
        ("shop", "GET /keys/value?key=shop:1", 200),
        ("shop", "GET /keys/prefixes", 403),
        ("shop", &format!("GET /keys/value?{foreign}"), 403),
        ("shop", &format!("GET /keys/download?{foreign}"), 403),
        ("mixed", "GET /keys", 200),
        ("mixed", "GET /locate?key=shop:1&inspect", 200),
        ("mixed", &format!("GET /locate?{foreign}&inspect"), 403),
        ("shop", "GET /status", 403),
        ("shop", "POST /pipeline", 403),
        ("shop", "POST /snapshots", 403),
        ("exporter", "GET /status", 200),
        ("exporter", "GET /overview", 200),
        ("exporter", "GET /kv/shop:1", 403),
        ("exporter", "GET /keys", 403),
    ] {
        let (status, body) =
            request(cluster.local.http, &basic(&format!("{user}:pw-{user}")), line, "");
        assert_eq!(status, expected, "{user}: {line}: {body}");
        assert!(!body.contains(CANARY) || line.contains(CANARY), "{user}: {line}: {body}");
    }
}

#[test]
fn a_monitor_sees_statistics_but_no_values() {
    let cluster = start("exporter monitor pw-exporter\n", "--slowlog-log-slower-than 0");
    let _other = cluster.client(Role::Write);
    let mut monitor = cluster.client_in("exporter", 0);
    for (line, part) in [("SLOWLOG GET", "[MSET]"), ("CLIENT LIST", "user=write"), ("INFO", "db0")]
    {
        until(line, || monitor.call(line).contains(part));
        assert!(!monitor.call(line).contains(CANARY), "{line}");
    }
    monitor.check(&[("LATENCY LATEST", "*"), ("CONFIG GET *", "*"), ("DBSIZE", ":3")]);
    for line in ["GET shop:1", "SCAN 0", "EVAL_RO x 0", "MONITOR", "SUBSCRIBE a", "SLOWLOG RESET"] {
        monitor.check(&[(line, NO_COMMAND)]);
    }
}

#[test]
fn events_and_invalidations_name_only_the_keys_of_their_user() {
    let cluster = start("user wide on >pw-wide ~shop:* &* +@all\n", "");
    let mut admin = cluster.client(Role::Admin);
    admin.check(&[("CONFIG SET notify-keyspace-events EA", "+OK")]);
    let [mut subscriber, mut cache] = [(); 2].map(|()| cluster.client_in("wide", 0));
    subscriber.check(&[("SUBSCRIBE __keyevent@0__:set", "*3")]);
    cache.check(&[("HELLO 3", "%7"), ("CLIENT TRACKING ON BCAST", "+OK")]);
    admin.check(&[("SET billing:1 x", "+OK"), ("SET shop:1 x", "+OK")]);
    for client in [&mut subscriber, &mut cache] {
        let message = client.receive().expect("a message");
        assert!(message.ends_with(" shop:1") && !message.contains("billing"), "{message}");
    }
}

#[test]
fn stored_users_apply_at_once_and_survive_a_flush_and_a_restart() {
    let mut cluster = start("", "");
    let mut admin = cluster.client(Role::Admin);
    admin.check(&[
        ("ACL SETUSER vault ON >one ~* &news +@read +@pubsub", "+OK"),
        ("ACL SETUSER vault +set -flushal", "-ERR Error in ACL SETUSER modifier: Unknown"),
        ("ACL SETUSER vault nopass", "-ERR Error in ACL SETUSER modifier: nopass"),
        ("ACL SETUSER shop ~*", "-ERR The 'shop' user cannot be changed"),
        ("ACL SETUSER default on >x", "-ERR The 'default' user cannot be changed"),
        ("ACL DELUSER vault shop", "-ERR The 'shop' user cannot be removed"),
        ("ACL USERS", "*5 $5 admin $4 read $4 shop $5 vault $5 write"),
        ("FLUSHALL", "+OK"),
    ]);
    let described = admin.call("ACL GETUSER vault");
    assert!(described.contains("commands -@all +@read +@pubsub keys ~* channels &news"));
    cluster.local.restart().expect("a restart");

    let mut admin = cluster.client(Role::Admin);
    let [mut user, mut subscriber] =
        [(); 2].map(|()| cluster.log_in("vault one").expect("a login"));
    subscriber.check(&[("SUBSCRIBE news", "*3")]);
    user.check(&[("SET k v", NO_COMMAND)]);
    admin.check(&[("ACL SETUSER vault resetpass >two +set resetchannels", "+OK")]);
    user.check(&[("SET k v", "+OK"), ("AUTH vault one", WRONGPASS), ("AUTH vault two", "+OK")]);
    subscriber.expect_closed();
    admin.check(&[("ACL DELUSER vault nobody", ":1"), ("ACL GETUSER vault", "$-1")]);
    user.expect_closed();
    assert!(cluster.log_in("vault two").is_none());
}

#[test]
fn a_slowed_login_keeps_its_place_and_its_protocol() {
    let cluster = start("", "");
    let mut client = Client::connect(cluster.local.resp);
    client.send_all(["AUTH shop wrong"; 6].into_iter().chain(["HELLO 3 AUTH shop pw-shop"]));
    client.send_all(["GET shop:none"]);
    let replies = [(); 8].map(|()| client.receive().expect("a reply"));
    assert!(replies[5] == WRONGPASS && replies[6].starts_with("%7") && replies[7] == "_");
}

#[test]
fn nopass_works_only_if_the_owner_has_opted_out_of_logins() {
    let cluster = start("user default on nopass %R~catalog:* +get\n", "--no-password");
    assert_eq!(request(cluster.local.http, &basic("admin:guess"), "GET /kv/catalog:1", "").0, 401);
    Client::connect(cluster.local.resp).check(&[
        ("GET catalog:1", "$6 listed"),
        ("GET shop:1", NO_KEY),
        ("AUTH shop pw-shop", "+OK"),
        ("GET shop:1", "$3 own"),
        ("RESET", "+RESET"),
        ("GET shop:1", NO_KEY),
    ]);
    assert_eq!(request(cluster.local.http, "", "GET /kv/catalog:1", "").0, 200);
    assert_eq!(request(cluster.local.http, "", "GET /kv/shop:1", "").0, 403);
}

#[test]
fn a_user_for_health_checks_needs_no_password() {
    let cluster = start("user health on nopass -@all +ping\nuser default on nopass +ping\n", "");
    Client::connect(cluster.local.resp).check(&[("PING", "+PONG"), ("GET shop:1", NO_COMMAND)]);
    for authorization in [String::new(), basic("shop:wrong")] {
        assert_eq!(request(cluster.local.http, &authorization, "GET /status", "").0, 401);
    }
    let mut probe = cluster.log_in("health anything").expect("a login");
    probe.check(&[("PING", "+PONG"), ("DBSIZE", NO_COMMAND)]);
    assert_eq!(request(cluster.local.http, &basic("health:x"), "GET /status", "").0, 403);
    let mut stranger = cluster.log_in("default anything").expect("a login");
    let users = "user health on nopass +ping\ndefault admin pw-new\n";
    cluster.write("users", &format!("{USERS}{users}"));
    stranger.expect_closed();
    let refused = "-ERR Error in ACL SETUSER modifier: nopass";
    cluster.client(Role::Admin).check(&[
        ("ACL SETUSER probe on nopass +ping", "+OK"),
        ("ACL SETUSER probe +flushall", refused),
        ("ACL SETUSER probe (+keys|*)", refused),
    ]);
    assert!(cluster.log_in("probe anything").is_some());
}

#[test]
fn selectors_and_the_roles_of_valkey_apply_in_each_database() {
    let users = "role first ~a* db=1 +@all\nrole second ~b* db=2 +@all\n\
        user member on >pw-member resetchannels -@all role=first,second\n";
    let mut cluster = start(users, "");
    let rules = "(~a* db=1 +@all) (~b* db=2 +@all)";
    cluster
        .client(Role::Admin)
        .check(&[(&format!("ACL SETUSER stored on >pw-stored {rules}"), "+OK")]);
    cluster.local.restart().expect("a restart");
    let mut admin = cluster.client(Role::Admin);
    let in_second =
        |key| format!("EVAL redis.call('SELECT',2);return(redis.call('GET','{key}')) 0");
    for user in ["member", "stored"] {
        cluster.client_in(user, 1).check(&[
            ("SET a 1", "+OK"),
            ("SET b 1", "-NOPERM"),
            ("MOVE a 2", "-NOPERM"),
            ("SELECT 0", "-NOPERM"),
            (&in_second("b"), "$-1"),
            (&in_second("a"), "-"),
            ("MULTI", "+OK"),
            ("SELECT 2", "+QUEUED"),
            ("GET b", "+QUEUED"),
            ("EXEC", "*2 +OK $-1"),
            ("GET a", "-NOPERM"),
        ]);
        admin.check(&[
            (&format!("ACL DRYRUN {user} GET b"), "+OK"),
            (&format!("ACL DRYRUN {user} GET c"), "$"),
        ]);
        let described = admin.call(&format!("ACL GETUSER {user}"));
        assert!(described.contains("keys ~b* channels  databases db=2"), "{described}");
    }
    let listed = "-@all (~a* resetchannels db=1 +@all) (~b* resetchannels db=2 +@all)";
    assert_eq!(admin.call("ACL LIST").matches(listed).count(), 2);
    let mut stored = cluster.client_in("stored", 1);
    admin.check(&[("ACL SETUSER stored clearselectors", "+OK")]);
    stored.check(&[("GET a", NO_COMMAND)]);
}

#[test]
fn a_rule_against_a_command_that_ringkv_lacks_forbids_only_administration_over_http() {
    let cluster = start("user oncall on >pw-oncall ~* &* +@all -bgsave -backup\n", "");
    assert_eq!(
        request(cluster.local.http, &basic("oncall:pw-oncall"), "POST /snapshots", "").0,
        403
    );
    cluster.client_in("oncall", 0).check(&[("ACL SETUSER other", "+OK"), ("FLUSHALL", "+OK")]);
}
