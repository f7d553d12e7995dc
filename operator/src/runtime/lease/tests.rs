use std::sync::{Arc, Mutex};

use super::*;
use crate::tests::{client, error_response};

/// An API server that stores one Lease.
#[derive(Clone, Default)]
struct FakeApiServer(Arc<Mutex<Value>>);

impl FakeApiServer {
    fn respond(&self, method: &str, sent: Value) -> (u16, Value) {
        let mut lease = self.0.lock().unwrap();
        match method {
            "POST" => {
                *lease = sent;
                lease["metadata"]["resourceVersion"] = json!("1");
            }
            _ if lease.is_null() => return error_response(404),
            "GET" => {}
            _ => {
                let version = lease["metadata"]["resourceVersion"].clone();
                if sent["metadata"]["resourceVersion"] != version {
                    return error_response(409);
                }
                let next = version.as_str().unwrap().parse::<u32>().unwrap() + 1;
                lease["metadata"]["resourceVersion"] = json!(next.to_string());
                lease["spec"] = sent["spec"].clone();
            }
        }
        (200, lease.clone())
    }

    fn holder(&self) -> Value {
        self.0.lock().unwrap()["spec"]["holderIdentity"].clone()
    }

    fn candidate(&self, identity: &str) -> Candidate {
        let config = Config {
            image: "ringkv:test".to_owned(),
            namespaces: Vec::new(),
            http_address: ([127, 0, 0, 1], 0).into(),
            identity: identity.to_owned(),
            own_namespace: "ringkv".to_owned(),
            max_concurrent_upgrades: 1,
        };
        let api_server = self.clone();
        Candidate::new(client(move |method, _, sent| api_server.respond(method, sent)), &config)
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_two_candidates_leads_until_it_releases_the_lease() {
    let api_server = FakeApiServer::default();
    let (mut first, mut second) = (api_server.candidate("first"), api_server.candidate("second"));
    first.acquire().await;
    second.poll().await;
    assert!(first.is_leader() && !second.is_leader());
    // A standby cannot release the Lease.
    second.release().await;
    assert_eq!(api_server.holder(), "first");
    first.release().await;
    second.acquire().await;
    assert_eq!(api_server.holder(), "second");
    first.poll().await;
    assert!(second.is_leader() && !first.is_leader());
}
