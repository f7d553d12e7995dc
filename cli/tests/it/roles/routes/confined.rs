//! Every HTTP route, as a user who is confined to databases 3 and 4, while others hold canaries.

use testkit::until;

use super::{BODY, line_of};
use crate::roles::{CANARY, Cluster, WireReplies as _, basic, request};

/// The routes that take a database, each with a valid query and with what that reveals about a
/// foreign database. Every route that is neither here nor in [`FILTERED`] must refuse the user.
const BY_DATABASE: [(&str, &str, &str); 5] = [
    ("GET /locate", "key=key&inspect", "string"),
    ("GET /keys", "pattern=*", CANARY),
    ("GET /keys/prefixes", "delimiter=:", CANARY),
    ("GET /keys/value", "key=key", CANARY),
    ("GET /keys/download", "key=text", CANARY),
];
/// The routes that leave out the names of foreign keys.
const FILTERED: [&str; 2] = ["GET /status", "GET /overview"];
/// Starts of queries that select a foreign database. The default is database 0.
const FOREIGN: [&str; 3] = ["", "database=0&", "database=1&"];
/// Starts of queries that two parsers might disagree on.
const AMBIGUOUS: [&str; 4] =
    ["database=3&database=1&", "database=1&database=3&", "database=%31&", "database=257&"];

fn send(cluster: &Cluster, user: &str, line: &str) -> (u16, String) {
    request(cluster.local.http, &basic(&format!("{user}:pw-{user}")), line, BODY)
}

#[test]
fn no_route_reaches_another_database() {
    let cluster = Cluster::with_confined_user(1, "");
    let mut owners = [0, 1].map(|database| cluster.client_in("write", database));
    for owner in &mut owners {
        owner.check(&[("MSET key canary canary:1 1 canary:2 2 canary:3 3 canary:4 4", "+OK")]);
        owner.check(&[("SET text canary", "+OK")]);
    }
    cluster.client_in("shop", 3).check(&[("RPUSH key own", ":1"), ("SET text own", "+OK")]);
    assert_eq!(send(&cluster, "read", "GET /kv/key"), (200, CANARY.to_owned()));

    for (method, path, _) in router::route_list().into_iter().filter(|route| route.2) {
        let route = line_of(&format!("{method} {path}"));
        let rule = BY_DATABASE.into_iter().find(|(listed, _, _)| *listed == route);
        let (_, query, revealed) = rule.unwrap_or(("", "key=key", CANARY));
        let attempt = |user, start| match path.starts_with("/kv/") {
            true => send(&cluster, user, &route),
            false => send(&cluster, user, &format!("{route}?{start}{query}")),
        };
        let expected = if FILTERED.contains(&route.as_str()) { 200 } else { 403 };
        for start in FOREIGN {
            let (status, body) = attempt("shop", start);
            assert!(status == expected && !body.contains(CANARY), "{route}?{start}: {body}");
            // The positive control: the same request reveals the key to an unconfined user.
            assert!(rule.is_none() || attempt("read", start).1.contains(revealed), "{route}");
        }
        for start in AMBIGUOUS {
            let (_, body) = attempt("shop", start);
            assert!(!body.contains(revealed), "{route}?{start}: {body}");
        }
        let (status, body) = attempt("shop", "database=3&");
        assert_eq!(status, if rule.is_some() { 200 } else { expected }, "{route}: {body}");
        assert!(!body.contains(revealed), "{route}: {body}");
        for owner in &mut owners {
            owner.check(&[("GET key", "$6 canary"), ("DBSIZE", ":6")]);
        }
    }
}

#[test]
fn only_the_hot_and_large_keys_of_own_databases_are_named() {
    let cluster = Cluster::with_confined_user(1, "--max-value-bytes 100000");
    let mut owner = cluster.client_in("write", 1);
    owner.check(&[(&format!("SET canary-large {}", "x".repeat(95_000)), "+OK")]);
    cluster
        .client_in("shop", 3)
        .check(&[(&format!("SET own-large {}", "x".repeat(70_000)), "+OK")]);
    for route in FILTERED {
        until("each user sees the keys that it may read", || {
            owner.send_all(["GET canary-hot"; 200]);
            owner.expect(["nil"; 200]);
            let [all, own] = ["read", "shop"].map(|user| send(&cluster, user, route).1);
            assert!(!own.contains(CANARY), "{route}: {own}");
            all.contains("canary-hot") && all.contains("canary-large") && own.contains("own-large")
        });
    }
    for public in ["GET /health", "GET /metrics"] {
        let (_, body) = send(&cluster, "shop", public);
        assert!(!body.contains(CANARY), "{public}: {body}");
    }
}
