//! Tests of a running shard's HTTP API. The `transfer` tests cover the effects of changes.

use handoff::{HandoffId, Incarnation, MAX_TERM};
use ring::MAX_EPOCH;
use shard_api::{ClientError, Problem, Request};
use store::Durability;

use super::*;
use crate::tests::cluster::Cluster;

const JSON: &str = "content-type: application/json";
const TERM: &str = r#""term""#;

/// Starts a shard that has received no requests.
fn new_shard() -> Cluster {
    let mut cluster = Cluster::new(Durability::Always);
    cluster.start("a");
    cluster
}

/// Builds the JSON body of a change request.
fn body(cluster: &Cluster, term: &str, change: &str) -> String {
    let incarnation = cluster.shard("a").incarnation;
    format!(r#"{{"term":{term},"incarnation":"{incarnation}","change":{change}}}"#)
}

fn check_problem(cluster: &Cluster, head: &str, body: &[u8], status: u16, expected: &str) {
    let (response_head, body) = cluster.http("a", head, body);
    assert!(response_head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}: {response_head}");
    assert!(
        response_head.contains("content-type: application/problem+json"),
        "{head}: {response_head}"
    );
    let problem: Problem = serde_json::from_str(&body).unwrap();
    assert_eq!(problem.status, status);
    assert!(problem.detail.contains(expected), "{head} does not contain {expected:?}: {problem}");
}

fn check_text(cluster: &Cluster, path: &str, status: u16, expected: &str) {
    let (response_head, body) = cluster.http("a", &format!("GET {path} HTTP/1.1"), b"");
    assert!(response_head.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response_head}");
    assert!(body.ends_with(expected), "{path}: {body}");
}

#[test]
fn health_readiness_and_metrics_are_text() {
    let cluster = new_shard();
    let missing = |why: &String| why.starts_with("the ring document cannot be read: ");
    let state = cluster.wait_for("a", |state| state.admission_error.as_ref().is_some_and(missing));
    check_text(&cluster, "/healthz", 200, "ok\n");
    check_text(&cluster, "/readyz", 503, &format!("{}\n", state.admission_error.unwrap()));
    check_text(&cluster, "/metrics", 200, "# EOF\n");
    check_problem(&cluster, "GET /admin/v1/ring HTTP/1.1", b"", 404, "coordinator sends");
    let reply = cluster.client().execute_on("a", &["GET", "k"]).unwrap();
    assert!(format!("{reply:?}").contains("LOADING "), "{reply:?}");
    check_text(&Cluster::of(&["a"], Durability::Always), "/readyz", 200, "ready\n");
}

#[test]
fn cross_origin_requests_are_rejected() {
    let cluster = new_shard();
    for path in ["/admin/v1/change", "/admin/v1/count", "/nowhere"] {
        let head = format!("POST {path} HTTP/1.1\r\norigin: http://example.org");
        check_problem(&cluster, &head, b"{}", 403, "web page");
    }
}

#[test]
fn ownership_errors_reach_the_client_unchanged() {
    let cluster = new_shard();
    let incarnation = cluster.shard("a").incarnation;
    let send_change = |term, incarnation, change| {
        let request = Request { term, incarnation, change };
        cluster.request("a", async |client, at| client.change(at, &request).await)
    };
    send_change(5, incarnation, Change::Term).unwrap();
    let (id, before) = (HandoffId(7), cluster.state("a"));
    let retire = Change::Retire { ring_epoch: MAX_EPOCH + 1 };
    for (term, incarnation, change, status, title, expected) in [
        (4, incarnation, Change::Term, 409, "old term", "term 5 has taken over"),
        (6, Incarnation(1), Change::Term, 409, "other incarnation", &incarnation.to_string()),
        (MAX_TERM + 1, incarnation, Change::Term, 400, "impossible request", ""),
        (5, incarnation, retire, 400, "impossible request", ""),
        (5, incarnation, Change::Cancel { id }, 404, "unknown handoff", ""),
        (5, incarnation, Change::Retire { ring_epoch: 1 }, 409, "refused", ""),
    ] {
        let refused = send_change(term, incarnation, change);
        let Err(ClientError::Refused(problem)) = refused else { panic!("{refused:?}") };
        assert_eq!((problem.status, problem.title.as_str()), (status, title));
        assert!(problem.detail.contains(expected), "{problem}");
        assert_eq!(cluster.state("a").term, before.term, "{problem}");
    }
}

#[test]
fn invalid_requests_get_a_problem_with_a_remedy() {
    let cluster = new_shard();
    for (request, status, expected) in [
        ("GET /none", 404, "/admin/v1/state"),
        ("GET /admin/v1/none", 404, "/admin/v1/state"),
        ("GET /admin/v2/state", 404, "/admin/v1/state"),
        ("GET /admin/v1/change", 405, "POST"),
        ("PUT /admin/v1/ring", 405, "GET"),
        ("POST /admin/v1/state", 405, "GET"),
        ("DELETE /healthz", 405, "GET"),
    ] {
        check_problem(&cluster, &format!("{request} HTTP/1.1"), b"", status, expected);
    }
    let change = "POST /admin/v1/change HTTP/1.1";
    let valid = body(&cluster, "1", TERM);
    check_problem(&cluster, change, valid.as_bytes(), 415, "content-type");
    let as_text = format!("{change}\r\ncontent-type: text/plain");
    check_problem(&cluster, &as_text, valid.as_bytes(), 415, "application/json");
    let change = format!("{change}\r\n{JSON}; charset=utf-8");
    let negative = body(&cluster, "-1", TERM);
    let unknown = body(&cluster, "1", r#""none""#);
    let twice = format!("{valid} {{}}");
    for body in ["", "{", "[]", "{}", r#"{"term":1}"#, &negative, &unknown, &twice, "\u{0}"] {
        check_problem(&cluster, &change, body.as_bytes(), 400, "for POST /admin/v1/change");
    }
    let (start, last) = (format!("{:032x}", 2), format!("{:032x}", 1));
    let ranges = format!(r#"[{{"start":"{start}","last":"{last}"}}]"#);
    let backwards = body(&cluster, "1", &format!(r#"{{"fence":{{"epoch":1,"arcs":{ranges}}}}}"#));
    check_problem(&cluster, &change, backwards.as_bytes(), 400, "after its last point");
    assert_eq!(cluster.state("a").term, 0);
}

#[test]
fn admin_api_requires_the_token() {
    let token = shard_api::Secret::new(b"t0ken").unwrap();
    let cluster = Cluster::with_token(&["a"], Durability::Always, Some(token));
    let body = body(&cluster, "9", TERM);
    for header in ["", "\r\nauthorization: Bearer other", "\r\nauthorization: Basic t0ken"] {
        let state = format!("GET /admin/v1/state HTTP/1.1{header}");
        check_problem(&cluster, &state, b"", 401, "--token-file");
        let change = format!("POST /admin/v1/change HTTP/1.1\r\n{JSON}{header}");
        check_problem(&cluster, &change, body.as_bytes(), 401, "Bearer <token>");
    }
    assert_eq!(cluster.state("a").term, 1);
    check_problem(&cluster, "GET /admin/v1/none HTTP/1.1", b"", 404, "/admin/v1/state");
    for (path, expected) in [("/healthz", "ok\n"), ("/readyz", "ready\n"), ("/metrics", "# EOF\n")]
    {
        check_text(&cluster, path, 200, expected);
    }
}

#[test]
fn bodies_are_bounded() {
    let cluster = new_shard();
    for (path, limit) in [("count", MAX_BODY_BYTES), ("change", MAX_CHANGE_BODY_BYTES)] {
        let head = format!("POST /admin/v1/{path} HTTP/1.1\r\n{JSON}");
        check_problem(&cluster, &head, &vec![b' '; limit], 400, "invalid body");
        check_problem(&cluster, &head, &vec![b' '; limit + 1], 413, "exceeds the limit");
    }
}

#[test]
fn an_invalid_ring_is_not_recorded() {
    let cluster = Cluster::of(&["a"], Durability::Always);
    let (recorded, mut ring) = (cluster.state("a").ring_epoch, cluster.document());
    ring.epoch = MAX_EPOCH + 1;
    let refused = cluster.change("a", Change::Ring(ring));
    let Err(ClientError::Refused(problem)) = refused else { panic!("{refused:?}") };
    assert_eq!((problem.status, problem.title.as_str()), (400, "impossible request"));
    assert_eq!(cluster.state("a").ring_epoch, recorded);
}
