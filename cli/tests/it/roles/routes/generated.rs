//! Whatever an HTTP route reveals or changes, its user can also reveal or change over RESP.

use std::collections::BTreeSet;

use shell::rng::SplitMix64;
use testkit::until;

use super::line_of;
use crate::roles::{Client, Cluster, USERS, WireReplies as _, basic, request};

const SEED: u64 = 124;
const N_GENERATED_USERS: usize = 24;
const DATABASES: [u8; 3] = [0, 1, 2];
/// Users with roles, who can do over HTTP all that they can do over RESP.
const ROLES: [&str; 6] = ["monitor", "read", "write", "admin", "read:1", "write:0,2"];
/// The choices for each part of a user's rules.
const RULES: [&[&str]; 7] = [
    &["~*", "~*", "~a:*", "%R~* %W~a:*", "%W~* %R~b:*", ""],
    &["&*", ""],
    &["+@all", "+@all", "+@all -@dangerous", "+@read +@write +info", "+info +type +get +set"],
    &["", "", "-scan -keys", "-type", "-@string", "-@write", "-@hash", "-memory|usage"],
    &["", "+select", "-select", "-select +select|1"],
    &["", "", "", "db=0,1", "db=2"],
    &["", "", "(~b:* +@read)", "(%W~b:* +set +del)", "(+select|2)", "(~* +@read +select db=1)"],
];
/// The routes that take a database, and the rest of their query. `KEY` stands for each key.
const QUERIES: [(&str, &str); 5] = [
    ("/keys", "pattern=*"),
    ("/keys/prefixes", "delimiter=."),
    ("/keys/value", "key=KEY"),
    ("/keys/download", "key=KEY"),
    ("/locate", "key=KEY&inspect"),
];
/// The routes that show statistics. Any that this file does not list counts as administration.
const STATISTICS: [(&str, &str); 3] =
    [("/status", "count=false"), ("/overview", ""), ("/plan", "shards=2")];
/// The keys in database 0 that users try to change.
const TARGETS: [&str; 2] = ["a:target", "b:target"];
/// The statistics name keys of this size, and report a problem with the largest.
const LARGE_BYTES: usize = 95_000;

/// Something that a user has learned or done.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Name(String),
    Type(String),
    Value(String),
    Set(&'static str),
    Deleted(&'static str),
    Administered,
}

/// The keys of a database: a large string and a hash.
fn keys_of(database: u8) -> [String; 2] {
    [format!("a:text{database}"), format!("b:hash{database}")]
}

fn value_of(key: &str) -> String {
    format!("secret-{}", key.replace(':', "-"))
}

/// What a response tells that its request has not.
fn facts_in(request: &str, response: &str) -> Vec<Fact> {
    let mut facts = Vec::new();
    for key in DATABASES.into_iter().flat_map(keys_of) {
        if response.contains(&value_of(&key)) {
            facts.push(Fact::Value(key.clone()));
        }
        let types = ["+string", "+hash", r#""type":"string""#, r#""type":"hash""#];
        if !request.contains(&key) {
            facts.extend(response.contains(&key).then_some(Fact::Name(key)));
        } else if types.iter().any(|it| response.contains(it)) {
            facts.push(Fact::Type(key));
        }
    }
    facts
}

/// Resets the targets, and returns how they had been changed.
fn take_changes(admin: &mut Client) -> Vec<Fact> {
    let changes = TARGETS.into_iter().filter_map(|key| {
        match admin.call(&format!("SET {key} original GET")).as_str() {
            "original" => None,
            "nil" => Some(Fact::Deleted(key)),
            _ => Some(Fact::Set(key)),
        }
    });
    changes.collect()
}

fn over_resp(cluster: &Cluster, admin: &mut Client, user: &str) -> BTreeSet<Fact> {
    let mut facts = BTreeSet::new();
    let mut client = cluster.log_in(&format!("{user} pw-{user}")).expect("a valid login");
    let mut send = |line: &str| client.send(&Vec::from_iter(line.split(' ')));
    for write in ["SET KEY changed", "DEL KEY"] {
        for key in TARGETS {
            send(&write.replace("KEY", key));
        }
        facts.extend(take_changes(admin));
    }
    // Whoever may create users can become an admin.
    facts.extend((send("ACL SETUSER probe") == "+OK").then_some(Fact::Administered));
    for database in DATABASES {
        if database != 0 {
            send(&format!("SELECT {database}"));
        }
        let [text, hash] = keys_of(database);
        for line in [
            "SCAN 0 COUNT 100".to_owned(),
            format!("TYPE {text}"),
            format!("TYPE {hash}"),
            format!("GET {text}"),
            format!("GETRANGE {text} 0 99"),
            format!("HSCAN {hash} 0"),
        ] {
            facts.extend(facts_in(&line, &send(&line)));
        }
    }
    facts
}

/// The requests that exercise a route, and whether it is for administration.
fn requests_for(method: &str, path: &str) -> (Vec<String>, bool) {
    let query =
        |routes: &[(&str, &'static str)]| routes.iter().find(|it| it.0 == path).map(|it| it.1);
    let mut targets = BTreeSet::new();
    if path == "/kv/{*key}" && method == "GET" {
        targets.extend(DATABASES.into_iter().flat_map(keys_of).map(|key| format!("/kv/{key}")));
    } else if path == "/kv/{*key}" {
        targets.extend(TARGETS.map(|key| format!("/kv/{key}")));
    } else if let Some(query) = query(&STATISTICS) {
        targets.insert(format!("{path}?{query}"));
    } else if let Some(query) = query(&QUERIES) {
        for database in DATABASES {
            let target = format!("{path}?database={database}&{query}");
            targets.extend(keys_of(database).map(|key| target.replace("KEY", &key)));
        }
    } else {
        return (vec![line_of(&format!("{method} {path}"))], true);
    }
    (targets.iter().map(|target| format!("{method} {target}")).collect(), false)
}

/// Returns each fact with the request that has yielded it.
fn over_http(cluster: &Cluster, admin: &mut Client, user: &str) -> Vec<(Fact, String)> {
    let (mut facts, login) = (Vec::new(), basic(&format!("{user}:pw-{user}")));
    for (method, path, _) in router::route_list().into_iter().filter(|route| route.2) {
        let (lines, is_administration) = requests_for(method.as_str(), path);
        for line in lines {
            let body = if method == "GET" { "" } else { "PING\r\n" };
            let (status, response) = request(cluster.local.http, &login, &line, body);
            assert_ne!(status, 401, "{user}: {line}");
            let mut found = facts_in(&line, &response);
            found.extend((is_administration && status != 403).then_some(Fact::Administered));
            if method != "GET" && !is_administration {
                found.extend(take_changes(admin));
            }
            facts.extend(found.into_iter().map(|fact| (fact, line.clone())));
        }
    }
    facts.extend(take_changes(admin).into_iter().map(|fact| (fact, "another route".to_owned())));
    facts
}

/// Plants the keys, and waits until the statistics name them.
fn plant(cluster: &Cluster) {
    for database in DATABASES {
        let [text, hash] = keys_of(database);
        let value = value_of(&text) + &"x".repeat(LARGE_BYTES);
        cluster.client_in("admin", database).check(&[
            (&format!("SET {text} {value}"), "+OK"),
            (&format!("HSET {hash} field {}", value_of(&hash)), ":1"),
        ]);
    }
    for line in ["GET /status", "GET /overview"] {
        until(line, || {
            let (_, body) = request(cluster.local.http, &basic("read:pw-read"), line, "");
            DATABASES.into_iter().all(|database| body.contains(&keys_of(database)[0]))
        });
    }
}

#[test]
fn http_gives_no_user_more_than_resp() {
    let mut random = SplitMix64::new(SEED);
    let mut users = Vec::from_iter(ROLES.iter().enumerate().map(|(index, role)| {
        (format!("role{index}"), format!("role{index} {role} pw-role{index}\n"))
    }));
    users.extend((0..N_GENERATED_USERS).map(|index| {
        let rules = RULES.map(|choices| choices[random.below(choices.len() as u64) as usize]);
        (format!("u{index}"), format!("user u{index} on >pw-u{index} {}\n", rules.join(" ")))
    }));
    let file = String::from_iter(users.iter().map(|(_, line)| line.as_str())) + USERS;
    let options = "--max-value-bytes 100000 --slowlog-log-slower-than 0 --audit-keys *";
    let cluster = Cluster::with_users(&file, 1, options);
    let mut admin = cluster.client_in("admin", 0);
    plant(&cluster);
    take_changes(&mut admin);

    let mut outcomes = BTreeSet::new();
    for (user, line) in &users {
        let allowed = over_resp(&cluster, &mut admin, user);
        let mut facts = BTreeSet::new();
        for (fact, request) in over_http(&cluster, &mut admin, user) {
            assert!(allowed.contains(&fact), "{request} yields {fact:?} for {line}");
            facts.insert(fact);
        }
        if user.starts_with("role") {
            assert_eq!(facts, allowed, "{line}");
        }
        outcomes.insert(facts);
    }
    assert!(outcomes.len() > 2 * ROLES.len(), "the users are too alike: {outcomes:?}");
    for (_, path, _) in router::route_list().into_iter().filter(|route| !route.2) {
        let (_, response) = request(cluster.local.http, "", &format!("GET {path}"), "");
        assert_eq!(facts_in(path, &response), [], "{path}");
    }
}
