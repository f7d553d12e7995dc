//! The console's files and data, and the statistics behind them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::{fs, thread};

use axum::routing::get;
use ring::{HashTags, KeyHash};
use router::Source;
use serde_json::{Value, json};
use testkit::until;

use crate::servers::{self, any_port};
use crate::world::{World, key_in, keys_in, part};

impl World {
    fn until_overview(&self, what: &str, mut condition: impl FnMut(&Value) -> bool) -> Value {
        let mut overview = Value::Null;
        until(what, || {
            overview = self.get("/overview").json();
            condition(&overview)
        });
        overview
    }

    fn until_event(&self, index: usize, text: &str) {
        let overview = self.until_overview(text, |it| it["events"][index].is_object());
        assert_eq!(overview["events"][index]["text"], text, "{}", overview["events"]);
    }
}

#[test]
fn every_file_of_the_page_is_served_with_its_policy() {
    let world = World::start(1);
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/console");
    for entry in fs::read_dir(directory).expect("the directory") {
        let name = entry.expect("an entry").file_name().into_string().expect("a name");
        let (path, content_type) = match name.rsplit_once('.') {
            Some(("index", "html")) => ("/".to_owned(), "text/html"),
            Some((_, "css")) => (format!("/console/{name}"), "text/css"),
            Some((_, "js")) => (format!("/console/{name}"), "text/javascript"),
            Some((_, "svg")) => (format!("/console/{name}"), "image/svg+xml"),
            _ => continue,
        };
        let file = world.get(&path);
        let header = |name| file.header(name).unwrap_or_default();
        assert_eq!(file.status, 200, "{name} is missing from the router's table of files");
        assert_eq!(file.body, fs::read_to_string(format!("{directory}/{name}")).expect("the file"));
        assert!(header("content-type").starts_with(content_type), "{name}");
        assert!(header("content-security-policy").starts_with("default-src 'none'; script-src"));
        let others = ["x-content-type-options", "referrer-policy", "cache-control"].map(header);
        assert_eq!(others, ["nosniff", "no-referrer", "no-cache"]);
    }
    let missing = world.get("/console/tsconfig.json");
    assert!(missing.status == 404 && missing.body.contains("the console is at /"));
    for path in ["/overview", "/locate?key=a", "/status"] {
        assert_eq!(world.get(path).header("cache-control"), Some("no-store"), "{path}");
    }
}

#[test]
fn the_overview_omits_the_ring_and_the_samples_that_the_page_has() {
    let world = World::start(2);
    for shard in &world.shards {
        shard.edit_view(|view| view.activity.commands_per_second = 21);
    }
    let mut client = world.client();
    let has_load = |it: &Value| it["commands_per_second"] == 42 && it["p99_ms"].is_f64();
    let first = world.until_overview("the history shows the load", |overview| {
        assert_eq!(client.call("GET a"), "nil");
        overview["history"].as_array().expect("a history").iter().any(has_load)
    });
    let login = json!({
        "required": false, "role": "admin", "databases": null, "user": "default",
        "sees_other_users": true,
    });
    assert_eq!(first["login"], login);
    assert_eq!((&first["kubernetes"], &first["events"]), (&Value::Null, &json!([])));
    assert_eq!(first["ring"]["shards"], json!(["kv-0", "kv-1"]));

    let version = first["ring"]["version"].as_str().expect("a version");
    let since = &first["history"][0]["at_ms"];
    let path = format!("/overview?ring={version}&since={since}");
    let second = world.get(&path).json();
    assert_eq!((&second["ring"], &second["router"]["id"]), (&Value::Null, &first["router"]["id"]));
    assert_ne!(&second["history"][0]["at_ms"], since);
    world.hand_off(0, 1, part(0, 4), 2);
    until("the ring changes", || world.get(&path).json()["ring"]["ranges"][0][1] == 1);
    assert_eq!(world.get("/overview?since=yesterday").status, 400);
}

#[test]
fn consoles_share_one_request_to_a_coordinator_that_does_not_respond() {
    const CONSOLES: usize = 8;
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let hang = move || {
        counted.fetch_add(1, Relaxed);
        std::future::pending::<()>()
    };
    let background = servers::background();
    let coordinator = servers::serve(&background, axum::Router::new().route("/status", get(hang)));
    let source = Source::Coordinator(format!("http://{coordinator}"));
    let world = World::with_source(&background, &[any_port()], source);
    thread::scope(|scope| {
        for _ in 0..CONSOLES {
            scope.spawn(|| {
                let overview = world.get("/overview").json();
                assert!(overview["status"].is_null(), "{overview}");
                assert!(overview["ring"].is_object(), "{overview}");
            });
        }
    });
    assert!((1..CONSOLES).contains(&requests.load(Relaxed)), "{requests:?}");
    assert_eq!(world.get("/locate?key=a").status, 503);
}

#[test]
fn restarts_failovers_and_scaling_become_events() {
    let mut world = World::start(2);
    world.shards[1] = world.restart(1);
    world.until_event(0, "Shard kv-1 restarted");

    world.shards[0].edit_view(|view| {
        view.activity.leader = Some("kv-0".to_owned());
        view.stored.bytes = 77;
    });
    let mut client = world.client();
    until("the leader is known", || client.call("INFO memory").contains(":77\r\n"));
    world.shards[0] = world.shards[0].restart_at(any_port());
    world.shards[0].edit_view(|view| view.activity.leader = Some("kv-1".to_owned()));
    world.announce(&world.shards);
    world.until_event(1, "Shard kv-0 failed over to its replica on kv-1");

    world.memberships.send_modify(|membership| {
        membership.generation += 1;
        membership.document = membership.document.with_member_removed("kv-1").expect("removed");
    });
    world.until_event(2, "Scaling from 2 to 1 shard");
    world.hand_off(1, 0, part(1, 2), 2);
    world.until_event(3, "Scaled to 1 shard");
}

#[test]
fn info_counts_the_keys_of_the_current_shards() {
    let world = World::start(2);
    let mut client = world.client();
    let keys = keys_in(part(0, 2)).take(3).chain(keys_in(part(1, 2)).take(40));
    client.send_all(keys.map(|key| format!("SET {key} x")));
    client.expect(["OK"; 43]);
    until("both shards count", || client.call("INFO keyspace").contains("db0:keys=43,"));
    world.announce(&world.shards[..1]);
    until("one shard counts", || client.call("INFO keyspace").contains("db0:keys=3,"));
}

#[test]
fn keys_are_located_without_being_read() {
    let world = World::start(2);
    let document = world.memberships.borrow().document.clone();
    let ring = ring::Ring::from_document(&document).expect("a ring");
    for (query, key, database, tag) in [
        ("key=a+b%2B%ff", &b"a b+\xff"[..], 0, None),
        ("database=15&key=%7Bu%0A%7D=1", b"{u\n}=1", 15, Some("u\\n")),
        ("key=", b"", 0, None),
    ] {
        let point = KeyHash { hash_tags: HashTags::On, database, ..KeyHash::default() }.point(key);
        let shard = if part(0, 2).contains(point) { "kv-0" } else { "kv-1" };
        let mut found = world.get(&format!("/locate?{query}")).json();
        let position = found["position"].take().as_f64().expect("a position");
        assert_eq!((position * 256.0) as u8, point.to_be_bytes()[0]);
        let target = Some(ring.owner(point)).filter(|target| *target != shard);
        let expected = json!({
            "point": point, "position": null, "hash_tag": tag, "shard": shard, "target": target,
        });
        assert_eq!(found, expected, "{query}");
    }
    for query in ["", "database=0", "key=%f", "key=a&database=16", "key=a&db=1"] {
        assert_eq!(world.get(&format!("/locate?{query}")).status, 400, "{query}");
    }
    assert!(world.shards.iter().all(|shard| shard.executed().is_empty()));
}

#[test]
fn each_forwarded_command_is_timed_once() {
    let world = World::start(2);
    let (a, b) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let (get, mget) = (format!("GET {a}"), format!("MGET {a} {b}"));
    let mut client = world.client();
    for command in [&get, &get, &mget, "DBSIZE", "MULTI", "SET a 1", "EXEC", "PING", "NO", "GET"] {
        client.call(command);
    }
    assert_eq!(world.http("PUT", "/kv/http", &[], b"1").status, 201);
    // This reads the record of the last backup, which is not a client's command.
    assert_eq!(world.get("/overview").status, 200);
    let metrics = world.get("/metrics").body;
    let prefix = "ringkv_router_command_duration_seconds";
    let counts = metrics.lines().filter_map(|line| line.strip_prefix(&format!("{prefix}_count")));
    let expected = [("dbsize", 1), ("exec", 1), ("get", 2), ("mget", 1), ("ringkv.put", 1)];
    let expected = expected.map(|(name, count)| format!("{{command=\"{name}\"}} {count}"));
    assert_eq!(counts.collect::<Vec<_>>(), expected);
    let all = format!("{prefix}_bucket{{le=\"+Inf\",command=\"get\"}} 2\n");
    assert!(metrics.contains(&all), "{metrics}");
}
