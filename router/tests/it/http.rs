use std::io::{Read, Write};
use std::time::Duration;

use router::Source;
use testkit::until;

use crate::servers::{any_port, background};
use crate::world::{World, key_in, part};

pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines.find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

impl World {
    pub(crate) fn get(&self, path: &str) -> Response {
        self.http("GET", path, &[], b"")
    }

    /// Sends one request over a new connection.
    pub(crate) fn http(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        request(&self.router, method, path, headers, body)
    }
}

/// Like [`World::http`], for any router.
pub(crate) fn request(
    router: &router::Router,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response {
    let mut stream = testkit::connect(router.http_address.port()).expect("a connection");
    let length = body.len().to_string();
    let usual = [("Host", "router"), ("Connection", "close"), ("Content-Length", &length)];
    let headers = usual.iter().chain(headers).map(|(name, value)| format!("{name}: {value}\r\n"));
    let head = format!("{method} {path} HTTP/1.1\r\n{}\r\n", headers.collect::<String>());
    stream.write_all(head.as_bytes()).expect("the head is read");
    // The router may respond before it has read an oversized body.
    let _ = stream.write_all(body);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Response { status: status.expect("a status"), head: head.to_owned(), body: body.to_owned() }
}

/// The ETag for the key's current version, which is read over RESP.
fn stored_etag(world: &World, key: &str) -> Option<String> {
    let reply = world.client().try_request(&["RINGKV.GET", key]).expect("a reply");
    reply.as_slice().map(|parts| format!("\"{}\"", testkit::show(&parts[1])))
}

#[test]
fn values_are_put_read_and_deleted() {
    let world = World::start(3);
    let put = world.http("PUT", "/kv/a%2Fb%00c", &[("Ringkv-Ttl", "1000")], b"value");
    assert_eq!(put.status, 201, "{}", put.body);
    let owner = world.shards.iter().find(|shard| !shard.executed().is_empty()).expect("an owner");
    assert_eq!(owner.executed(), ["RINGKV.PUT a/b\0c value PX 1000000 OLD"]);
    let etag = stored_etag(&world, "a/b\0c").expect("a version");
    assert_eq!(put.header("etag"), Some(&*etag));

    let got = world.get("/kv/a/b%00c");
    assert_eq!((got.status, &*got.body), (200, "value"));
    assert_eq!(got.header("cache-control"), Some("no-cache"));
    assert_eq!(got.header("etag"), Some(&*etag));
    let seconds: u64 = got.header("ringkv-ttl").expect("a TTL").parse().expect("a number");
    let later_ms: u64 = world.client().call("PTTL a/b\0c").parse().expect("a number");
    assert!((later_ms..=1_000_000).contains(&(seconds * 1_000)), "{seconds} s must be rounded up");
    let known = world.http("GET", "/kv/a/b%00c", &[("If-None-Match", &etag)], b"");
    assert_eq!((known.status, &*known.body), (304, ""));

    assert_eq!(world.http("DELETE", "/kv/a/b%00c", &[("If-Match", "\"6\"")], b"").status, 412);
    assert_eq!(world.http("DELETE", "/kv/a/b%00c", &[], b"").status, 204);
    assert_eq!(world.http("DELETE", "/kv/a/b%00c", &[], b"").status, 404);
    assert_eq!(world.http("PUT", "/kv/%ff%FE", &[], b"bytes").status, 201);
    assert_eq!(world.get("/kv/%FF%fe").body, "bytes");
    assert_eq!(world.http("HEAD", "/kv/%FF%fe", &[], b"").body, "");
    let gone = world.get("/kv/a/b%00c");
    assert_eq!(gone.status, 404);
    assert_eq!(gone.header("content-type"), Some("application/problem+json"));
}

#[test]
fn invalid_requests_get_problem_details() {
    let world = World::start_with(1, |config| config.value_bytes_max = 1_000);
    let long = vec![b'x'; 1_001];
    type Case<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)], &'a [u8], u16, &'a str);
    let cases: [Case<'_>; 9] = [
        ("PUT", "/kv/a", &[], &long, 413, "at most 1000 bytes"),
        ("PUT", "/kv/a", &[("Ringkv-Ttl", "0")], b"x", 400, "seconds"),
        ("PUT", "/kv/a", &[("If-Match", "x")], b"x", 400, "If-Match"),
        ("PUT", "/kv/a%2", &[], b"x", 400, "hexadecimal"),
        ("PUT", "/kv/a", &[("Content-Range", "bytes 0-0/2")], b"x", 400, "Content-Range"),
        ("POST", "/kv/a", &[], b"x", 405, "method"),
        ("GET", "/nowhere", &[], b"", 404, "nothing"),
        ("POST", "/status", &[], b"", 405, "method"),
        ("POST", "/remove-server", &[], b"", 404, ""),
    ];
    for (method, path, headers, body, status, cause) in cases {
        let response = world.http(method, path, headers, body);
        assert_eq!(response.status, status, "{method} {path}: {}", response.body);
        assert!(response.body.contains(cause), "{method} {path}: {}", response.body);
    }
    assert_eq!(world.http("PUT", "/kv/a", &[], &long[..1_000]).status, 201);
}

#[test]
fn conditional_writes_apply_only_if_their_preconditions_hold() {
    let world = World::start(1);
    let mut previous = String::new();
    for (n, (condition, status)) in [
        (Some(("If-Match", "*")), 412),
        (None, 201),
        (None, 204),
        (Some(("If-Match", "*")), 204),
        (Some(("If-Match", "CURRENT")), 204),
        (Some(("If-Match", "PREVIOUS")), 412),
        (Some(("If-Match", "CURRENT, PREVIOUS")), 204),
        (Some(("If-Match", "PREVIOUS, \"3\"")), 412),
        (Some(("If-Match", "W/CURRENT")), 412),
        (Some(("If-None-Match", "CURRENT")), 412),
        (Some(("If-None-Match", "*")), 412),
    ]
    .into_iter()
    .enumerate()
    {
        let before = stored_etag(&world, "a");
        let current = before.clone().unwrap_or_default();
        let tags = condition.map_or("", |(_, tags)| tags);
        let tags = tags.replace("CURRENT", &current).replace("PREVIOUS", &previous);
        let header = condition.map(|(name, _)| (name, &*tags));
        let response = world.http("PUT", "/kv/a", header.as_slice(), b"x");
        let after = stored_etag(&world, "a");
        assert_eq!((response.status, response.header("etag")), (status, after.as_deref()), "{n}");
        assert_eq!(after == before, status == 412, "{n}");
        if after != before {
            previous = current;
        }
    }
    let delete = |headers: &[(&str, &str)]| world.http("DELETE", "/kv/a", headers, b"").status;
    assert_eq!(delete(&[("If-None-Match", "*")]), 412);
    assert_eq!(delete(&[("If-Match", "*")]), 204);
    assert_eq!(delete(&[("If-Match", "*")]), 404, "preconditions do not apply to a missing key");
    assert_eq!(world.http("PUT", "/kv/a", &[("If-None-Match", "*")], b"x").status, 201);
}

#[test]
fn cross_origin_writes_are_rejected() {
    let world = World::start(1);
    let foreign = [("Origin", "http://example.org")];
    for (method, path) in [
        ("PUT", "/kv/a"),
        ("DELETE", "/kv/a"),
        ("POST", "/add-server"),
        ("POST", "/remove-server"),
        ("POST", "/scale"),
        ("POST", "/accept-data-loss"),
        ("POST", "/nowhere"),
    ] {
        let response = world.http(method, path, &foreign, b"{}");
        assert_eq!(response.status, 403, "{method} {path}: {}", response.body);
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
    }
    assert_eq!(world.http("GET", "/kv/a", &foreign, b"").status, 404, "the PUT must not apply");
    assert_eq!(world.shards[0].executed(), ["RINGKV.GET a"]);
}

#[test]
fn admin_requests_are_forwarded_or_report_an_unreachable_coordinator() {
    let world = World::start(1);
    let status = world.get("/status").json();
    assert_eq!(
        (&status["epoch"], &status["router"]["write_pause"]["count"]),
        (&1.into(), &0.into())
    );
    let added = world.http("POST", "/add-server", &[], b"{}");
    assert_eq!((added.status, &*added.body), (202, "{}"));
    world.until_metrics("table_complete 1");

    let closed = testkit::free_address().expect("an address");
    let source = Source::Coordinator(format!("http://{closed}"));
    let world = World::with_source(&background(), &[any_port()], source);
    assert_eq!(world.get("/healthz").status, 200);
    for (path, status, cause) in
        [("/readyz", 503, "not known yet"), ("/status", 502, "cannot reach the coordinator")]
    {
        let response = world.get(path);
        assert_eq!(response.status, status, "{}", response.body);
        assert!(response.body.contains(cause), "{}", response.body);
    }
}

#[test]
fn a_write_to_an_unresponsive_shard_reports_an_unknown_outcome() {
    let world = World::start_with(2, |config| {
        config.retry_timeout = Duration::from_secs(1);
        config.shard_timeout = Duration::from_millis(200);
        config.threads = 1;
    });
    let put = |index| world.http("PUT", &format!("/kv/{}", key_in(part(index, 2))), &[], b"x");
    // On a busy machine, a healthy shard may time out too.
    until("the shard is connected", || put(1).status == 204);
    world.shards[1].hold(true);
    let lost = put(1);
    assert_eq!(lost.status, 502, "{}", lost.body);
    assert!(lost.body.contains("may or may not have been applied"), "{}", lost.body);
    until("the other shard accepts a write", || put(0).status == 204);
}
