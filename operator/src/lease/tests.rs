use std::sync::{Arc, Mutex};

use super::*;
use crate::tests::{client, refused};

/// An API server that stores one Lease.
#[derive(Clone, Default)]
struct Server(Arc<Mutex<Value>>);

impl Server {
    fn answer(&self, method: &str, sent: Value) -> (u16, Value) {
        let mut lease = self.0.lock().unwrap();
        match method {
            "POST" => {
                *lease = sent;
                lease["metadata"]["resourceVersion"] = json!("1");
            }
            _ if lease.is_null() => return refused(404),
            "GET" => {}
            _ => {
                let version = lease["metadata"]["resourceVersion"].clone();
                if sent["metadata"]["resourceVersion"] != version {
                    return refused(409);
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
        };
        let server = self.clone();
        Candidate::new(client(move |method, _, sent| server.answer(method, sent)), &config)
    }
}

#[tokio::test]
async fn one_of_two_leads_until_it_resigns() {
    let server = Server::default();
    let (mut first, mut second) = (server.candidate("first"), server.candidate("second"));
    first.elected().await;
    second.look().await;
    assert!(first.leads() && !second.leads());
    // A standby cannot release the Lease.
    second.resign().await;
    assert_eq!(server.holder(), "first");
    first.resign().await;
    second.elected().await;
    assert_eq!(server.holder(), "second");
    first.look().await;
    assert!(second.leads() && !first.leads());
}
