use shard_api::{Access, Secret, SecretFile};
use tempfile::TempDir;
use testkit::Client;

use crate::world::World;

const NOAUTH: &str = "-NOAUTH Authentication required.";
const WRONG: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

/// Starts a router that requires the password `secret`.
fn guarded() -> (World, TempDir) {
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("password");
    std::fs::write(&path, "secret\n").expect("written");
    let password = Some(SecretFile::new(path).expect("a password"));
    let world =
        World::start_with(1, |config| config.access = Access { password, ..Access::default() });
    (world, dir)
}

#[test]
fn clients_must_authenticate_first() {
    let (world, _dir) = guarded();
    let mut client = world.client();
    for (command, response) in [
        ("PING", NOAUTH),
        ("GET a", NOAUTH),
        ("MGET a b", NOAUTH),
        ("DBSIZE", NOAUTH),
        ("INFO", NOAUTH),
        ("AUTH wrong", WRONG),
        ("SET a 1", NOAUTH),
        ("AUTH default secret", "OK"),
        ("SET a 1", "OK"),
        ("RESET", "RESET"),
        ("GET a", NOAUTH),
    ] {
        assert_eq!(client.call(command), response, "{command}");
    }
    let mut hello = world.client();
    assert!(hello.call("HELLO 3 AUTH default secret").contains("proto"));
    assert_eq!(hello.call("GET none"), "null");
    let long = format!("SET b {}", "x".repeat(17 << 10));
    let mut pipelined = world.client();
    let refused = pipelined.call(&long);
    assert!(refused.contains("over the limit"), "{refused}");
    pipelined.send_all(["GET a", "AUTH secret", &long, "EXISTS b"]);
    pipelined.expect([NOAUTH, "OK", "OK", "1"]);
    assert_eq!(world.client().call("QUIT"), "OK");
}

#[test]
fn a_changed_password_applies_to_new_logins() {
    let (world, dir) = guarded();
    let mut client = world.client();
    assert_eq!(client.call("AUTH secret"), "OK");
    std::fs::write(dir.path().join("password"), "other").expect("written");
    assert_eq!(client.call("SET a 1"), "OK");
    assert_eq!(world.client().call("AUTH secret"), WRONG);
    assert_eq!(world.client().call("AUTH other"), "OK");
    let bearer = |password: &str| {
        let value = format!("Bearer {password}");
        world.http("GET", "/kv/a", &[("Authorization", &value)], b"").status
    };
    assert_eq!((bearer("secret"), bearer("other")), (401, 200));
    std::fs::remove_file(dir.path().join("password")).expect("removed");
    assert!(world.client().call("AUTH other").contains("cannot be checked now"));
    assert_eq!(bearer("other"), 503);
}

#[test]
fn http_accepts_bearer_and_basic_authentication() {
    let (world, _dir) = guarded();
    for (method, path) in [
        ("GET", "/kv/a"),
        ("PUT", "/kv/a"),
        ("DELETE", "/kv/a"),
        ("GET", "/status"),
        ("POST", "/add-server"),
        ("GET", "/plan?servers=3"),
    ] {
        for given in ["", "Bearer wrong", "Basic d3Jvbmc=", "Basic YTp3cm9uZw=="] {
            let response = world.http(method, path, &[("Authorization", given)], b"");
            assert_eq!(response.status, 401, "{method} {path} {given}: {}", response.body);
            assert_eq!(response.header("content-type"), Some("application/problem+json"));
            assert_eq!(response.header("www-authenticate"), Some("Basic realm=\"ringkv\""));
        }
    }
    assert!(world.shards[0].executed().is_empty());
    let bearer = [("Authorization", "Bearer secret")];
    assert_eq!(world.http("PUT", "/kv/a", &bearer, b"1").status, 201);
    let basic = [("Authorization", "Basic YW55OnNlY3JldA==")];
    assert_eq!(world.http("GET", "/kv/a", &basic, b"").body, "1");
    assert_eq!(world.http("GET", "/status", &bearer, b"").status, 200);
    for open in ["/healthz", "/readyz", "/metrics"] {
        assert_eq!(world.get(open).status, 200, "{open}");
    }
    assert_eq!(world.get("/nowhere").status, 404);
}

#[test]
fn the_router_presents_its_token_to_shards() {
    let token = Some(Secret::new(b"t0ken").expect("a token").into());
    let world =
        World::start_with(1, |config| config.access = Access { token, ..Access::default() });
    assert_eq!(world.client().call("SET a 1"), "OK");
    let mut direct = Client::connect(world.shards[0].shard.addresses.resp.port());
    let refusal = direct.call("RINGKV.HELLO 1 ROUTER cluster incarnation x RESP3 TXN 1 MICROS 5");
    assert!(refusal.starts_with("-WRONGTOKEN"), "the shard must require the token: {refusal}");
}
