//! A test client that needs no router.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use resp::Value;

/// Tries each shard in turn until one accepts the command.
pub(crate) struct Client {
    /// The current address of each shard, by name.
    shards: Arc<Mutex<BTreeMap<String, String>>>,
    /// Open connections, by address.
    connections: BTreeMap<SocketAddr, testkit::Client>,
}

impl Client {
    pub(crate) const fn new(shards: Arc<Mutex<BTreeMap<String, String>>>) -> Self {
        Self { shards, connections: BTreeMap::new() }
    }

    pub(crate) fn set(&mut self, key: &str, value: &str) {
        assert_eq!(self.execute(&["SET", key, value]), Value::Simple("OK".into()));
    }

    pub(crate) fn get(&mut self, key: &str) -> Option<String> {
        text_of(&self.execute(&["GET", key]))
    }

    pub(crate) fn del(&mut self, key: &str) {
        self.execute(&["DEL", key]);
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        let mut reply = None;
        testkit::until("a shard accepts the command", || {
            reply = self.try_execute(words).unwrap();
            reply.is_some()
        });
        reply.unwrap()
    }

    /// Tries each shard once. Returns `None` if none accepted the command, and an error if the
    /// outcome is unknown.
    pub(crate) fn try_execute(&mut self, words: &[&str]) -> io::Result<Option<Value>> {
        let names: Vec<String> = self.shards.lock().keys().cloned().collect();
        for name in names {
            match self.execute_on(&name, words)? {
                None => {}
                Some(Value::Error(text)) => {
                    let text = String::from_utf8_lossy(&text);
                    let is_refused =
                        ["MOVED", "LOADING", "TRYAGAIN"].map(|word| text.starts_with(word));
                    assert!(is_refused.contains(&true), "{name}: {text}");
                }
                reply => return Ok(reply),
            }
        }
        Ok(None)
    }

    /// Sends the command to one shard. Returns `None` if the connection cannot be opened.
    pub(crate) fn execute_on(&mut self, name: &str, words: &[&str]) -> io::Result<Option<Value>> {
        let address: SocketAddr = self.shards.lock()[name].parse().unwrap();
        let connect = || testkit::Client::try_connect(address.port()).ok();
        let Some(mut connection) = self.connections.remove(&address).or_else(connect) else {
            return Ok(None);
        };
        let reply = connection.try_request(words)?;
        self.connections.insert(address, connection);
        Ok(Some(reply))
    }
}

pub(crate) fn text_of(reply: &Value) -> Option<String> {
    reply.as_bytes().map(|text| String::from_utf8(text.to_vec()).unwrap())
}
