//! HTTP requests during which their user is deleted or restricted.

use std::io::{Read as _, Write as _};
use std::thread;

use resp::commands::Id;
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::until;

use crate::world::World;

/// The logins of `gone` and `demoted`, and the status with which each is refused after [`revoke`].
const LOGINS: [(&str, u16); 2] = [("Basic Z29uZTpwdw==", 401), ("Basic ZGVtb3RlZDpwdw==", 403)];

fn start() -> (World, TempDir) {
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("users");
    std::fs::write(&path, "gone admin pw\ndemoted admin pw\n").expect("written");
    let users = UsersFile::open(path, NoPassword::Refused).expect("valid users");
    let world = World::start_with(1, |config| {
        (config.users, config.pipeline_commands_max) = (Some(users), 4);
    });
    (world, dir)
}

fn revoke(world: &World, dir: &TempDir) {
    std::fs::write(dir.path().join("new"), "demoted read pw\n").expect("written");
    std::fs::rename(dir.path().join("new"), dir.path().join("users")).expect("renamed");
    for (login, status) in LOGINS.into_iter().rev() {
        let send = || world.http("POST", "/pipeline", &[("Authorization", login)], b"");
        until("the change applies", || send().status == status);
    }
}

fn assert_late_is_missing(world: &World) {
    assert_eq!(world.http("GET", "/kv/late", &[("Authorization", LOGINS[1].0)], b"").status, 404);
}

#[test]
fn a_request_is_authorized_again_once_its_body_has_arrived() {
    const BODY: &str = "SET late 1\r\n";
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    let (world, dir) = start();
    let mut requests = Vec::new();
    for line in ["PUT /kv/late", "POST /pipeline", "POST /scale", "POST /snapshots"] {
        for ((login, _), status) in LOGINS.into_iter().zip([503, 403]) {
            let mut stream = testkit::connect(world.router.http_address.port()).unwrap();
            let head = format!(
                "{line} HTTP/1.1\r\nhost: router\r\nconnection: close\r\nauthorization: {login}\r\n\
                 expect: 100-continue\r\ncontent-length: {}\r\n\r\n",
                BODY.len()
            );
            stream.write_all(head.as_bytes()).unwrap();
            // The router asks for the body only after it has authorized the request.
            let mut interim = [0; CONTINUE.len()];
            stream.read_exact(&mut interim).unwrap();
            assert_eq!(interim, CONTINUE, "{line}");
            requests.push((line, stream, status));
        }
    }
    revoke(&world, &dir);
    for (line, mut stream, status) in requests {
        stream.write_all(BODY.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{line}: {response}");
    }
    assert_late_is_missing(&world);
}

#[test]
fn a_running_pipeline_starts_no_further_command() {
    let (world, dir) = start();
    let body = "INCR n\r\n".repeat(20) + "SET late 1\r\n";
    world.shards[0].hold_only(|spec| spec.id == Id::Incr);
    thread::scope(|scope| {
        let (world, body) = (&world, body.as_bytes());
        let send = move || world.http("POST", "/pipeline", &[("Authorization", LOGINS[1].0)], body);
        let pipeline = scope.spawn(send);
        until("the pipeline has started", || world.shards[0].state().held > 0);
        revoke(world, &dir);
        let response = pipeline.join().unwrap();
        assert_eq!(response.status, 502, "{}", response.body);
        assert!(response.body.contains("no longer an admin"), "{}", response.body);
    });
    world.shards[0].hold(false);
    assert_late_is_missing(&world);
}
