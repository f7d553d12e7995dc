//! What a router reports about its own errors.

use std::time::Duration;

use router::Router;
use shard_api::health::{Health, HealthWatch, Kind};
use testkit::until;

use crate::http::request;
use crate::servers::background;
use crate::world::{World, key_in, part};

#[test]
fn errors_of_the_router_and_of_shards_are_counted_once_by_code() {
    let world = World::start(2);
    let mut client = world.client();
    for command in ["SET a x", "HGET a b", "INCR a", "NONSENSE", "EVALSHA 0 0", "GET a"] {
        client.call(command);
    }
    let metrics = world.get("/metrics").body;
    let info = client.call("INFO");
    for (code, count) in [("WRONGTYPE", 1), ("ERR", 2), ("NOSCRIPT", 1)] {
        let sample = format!("ringkv_router_error_replies_total{{code=\"{code}\"}} {count}\n");
        assert!(metrics.contains(&sample), "{sample} in {metrics}");
        assert!(info.contains(&format!("errorstat_{code}:count={count}\r\n")), "{info}");
    }
    assert!(info.contains("total_error_replies:4\r\n"), "{info}");
    assert!(metrics.contains("ringkv_router_unavailable_replies_total 0\n"), "{metrics}");
    assert_eq!(world.get("/health").status, 200);
}

#[test]
fn an_outage_that_only_the_router_sees_reaches_metrics_health_checks_and_the_operator() {
    let world = World::start_with(2, |config| {
        config.health_interval = Some(Duration::from_millis(500));
        config.retry_timeout = Duration::from_millis(10);
    });
    let background = background();
    let watch = {
        let _runtime = background.enter();
        HealthWatch::start()
    };
    watch.set_routers([("a".to_owned(), world.router.http_address)].into());
    world.memberships.send_modify(|membership| {
        membership.generation += 1;
        membership.shards.remove("kv-1");
    });
    world.until_metrics(r#"problems{kind="ShardUnreachable",severity="critical"} 1"#);
    let reply = world.client().call(&format!("GET {}", key_in(part(1, 2))));
    assert!(reply.contains("TRYAGAIN"), "{reply}");
    world.until_metrics("unavailable_replies_total 1");

    let response = world.get("/health");
    let health: Health = serde_json::from_str(&response.body).expect("a list of problems");
    assert_eq!((response.status, health.problems[0].kind), (503, Kind::ShardUnreachable));
    until("the watch reports the outage", || watch.findings().outage.is_some());
    world.announce(&world.shards);
    until("the watch reports its end", || watch.findings().outage.is_none());
}

#[test]
fn a_cached_health_check_does_not_contradict_the_readiness_probe() {
    let world = World::start(1);
    world.memberships.send_modify(|membership| {
        membership.generation += 1;
        membership.shards.clear();
    });
    let router = Router::start(world.config.clone()).expect("a second router");
    let get = |path| request(&router, "GET", path, &[], b"");
    let is_reported_unready = || {
        let health: Health = serde_json::from_str(&get("/health").body).expect("a health report");
        health.problems.iter().any(|problem| problem.kind == Kind::NotReady)
    };
    assert!(is_reported_unready());

    world.announce(&world.shards);
    until("it is ready", || get("/readyz").status == 200);
    assert!(!is_reported_unready());
}
