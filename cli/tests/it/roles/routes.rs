//! Every HTTP route as each role, and the internal ports, which accept no user.

use std::thread;

use resp::commands::Role::{self, Admin, Monitor, Read, Write};

use super::{Client, Cluster, WRONGPASS, WireReplies as _, basic, request};

mod confined;
mod generated;

/// Each route, the role that it needs, and its status if it is allowed. The body is never valid
/// JSON, so the cluster stays as it is.
const ROUTES: [(&str, Role, u16); 31] = [
    ("PUT /kv/{*key}", Write, 201),
    ("DELETE /kv/{*key}", Write, 204),
    ("GET /kv/{*key}", Read, 404),
    ("POST /pipeline", Admin, 200),
    ("GET /status", Monitor, 200),
    ("GET /overview", Monitor, 200),
    ("GET /locate", Monitor, 400),
    ("GET /keys", Read, 200),
    ("GET /keys/prefixes", Read, 200),
    ("GET /keys/value", Read, 400),
    ("GET /keys/download", Read, 400),
    ("GET /plan", Read, 400),
    ("POST /add-shard", Admin, 400),
    ("POST /remove-shard", Admin, 400),
    ("POST /replication-factor", Admin, 400),
    ("POST /colocate", Admin, 400),
    ("POST /accept-lost-replicas", Admin, 400),
    ("POST /add-server", Admin, 400),
    ("POST /remove-server", Admin, 400),
    ("POST /scale", Admin, 400),
    ("POST /accept-data-loss", Admin, 400),
    ("POST /balance", Admin, 202),
    ("POST /cancel-balance", Admin, 202),
    ("POST /hash-tags", Admin, 202),
    ("POST /archive/cuts", Admin, 400),
    ("GET /archive/log/{shard}", Admin, 400),
    ("GET /archive/base/{shard}", Admin, 400),
    ("POST /snapshots", Admin, 400),
    ("DELETE /snapshots/{id}", Admin, 400),
    ("GET /snapshots/{id}/{shard}", Admin, 400),
    ("POST /snapshots/{id}/{shard}", Admin, 400),
];
const BODY: &str = "PING\r\n";

/// Turns the parameters of a route into plain words.
fn line_of(route: &str) -> String {
    route.replace(['{', '*', '}'], "")
}

#[test]
fn every_route_has_an_expected_role() {
    let served = router::route_list().into_iter().filter(|(_, _, needs_login)| *needs_login);
    let mut served = Vec::from_iter(served.map(|(method, path, _)| format!("{method} {path}")));
    let mut expected = ROUTES.map(|(route, _, _)| route);
    served.sort();
    expected.sort();
    assert_eq!(served, expected);
}

#[test]
fn each_role_reaches_exactly_its_routes() {
    let cluster = Cluster::start("");
    for role in Role::WITH_KEYS {
        let login = basic(&format!("{role}:pw-{role}"));
        for (route, needed, if_allowed) in ROUTES {
            let (status, body) = request(cluster.local.http, &login, &line_of(route), BODY);
            let expected = if role >= needed { if_allowed } else { 403 };
            assert_eq!(status, expected, "{role}: {route}: {body}");
            assert_eq!(body.contains(&format!("needs the role {needed}")), role < needed, "{body}");
        }
        assert_eq!(request(cluster.local.http, &login, "HEAD /status", "").0, 200);
    }
    let wrong = ["read:pw-admin", "nobody:pw-admin", "default:", "default:pw-admin"].map(basic);
    let port = cluster.local.http;
    let check = move |route: &str| {
        let send = |login: &str| request(port, login, &line_of(route), BODY);
        assert_eq!(send("").0, 401, "{route}");
        send("Bearer pw-admin")
    };
    // Repeated failures are slowed, so they wait side by side.
    thread::scope(|scope| {
        for (route, _, _) in ROUTES {
            scope.spawn(move || assert_eq!(check(route).0, 401, "{route}"));
        }
        for login in &wrong {
            // The response does not reveal whether the user exists.
            let send = move || request(port, login, "GET /status", "");
            scope.spawn(move || assert_eq!(send(), check("GET /status"), "{login}"));
        }
    });
    for open in ["GET /", "GET /console/main.js", "GET /healthz", "GET /readyz", "GET /metrics"] {
        assert_eq!(request(cluster.local.http, "", open, "").0, 200, "{open}");
    }
}

#[test]
fn without_a_password_file_no_port_is_open() {
    let cluster = Cluster::start("");
    let port = |name| crate::shard_port(cluster.dir.path(), name);
    for port in [cluster.local.resp, port("resp")] {
        Client::connect(port).check(&[
            ("AUTH pw-admin", WRONGPASS),
            ("AUTH default ", WRONGPASS),
            ("AUTH nobody pw-admin", WRONGPASS),
            ("HELLO 3", "-NOAUTH"),
            ("GET k", "-NOAUTH"),
        ]);
    }
    Client::connect(port("resp")).check(&[("AUTH read pw-read", WRONGPASS)]);
    for login in [String::new(), basic("admin:pw-admin"), "Bearer pw-admin".to_owned()] {
        assert_eq!(request(port("http"), &login, "GET /admin/v1/state", "").0, 401);
        for (route, _, _) in ROUTES {
            let status = request(cluster.local.coordinator, &login, &line_of(route), BODY).0;
            assert_eq!(status, 401, "{route}");
        }
    }
}

#[test]
fn the_audit_log_says_what_a_change_of_the_cluster_asked_for() {
    let cluster = Cluster::start("");
    for (line, body, entry) in [
        ("POST /scale?shards=1", r#"{"shards": 0}"#, r#"object="shards=0" outcome="40"#),
        ("POST /remove-shard", r#"{"name": "none"}"#, r#"object="name=none" outcome="40"#),
        ("POST /scale", r#"{"shards": 2}"#, r#"object="shards=2 joining=kv-1" outcome="ok""#),
    ] {
        request(cluster.local.http, &basic("admin:pw-admin"), line, body);
        testkit::until(entry, || cluster.local.output().contains(entry));
    }
}
