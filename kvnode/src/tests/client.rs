//! A test client that needs no router.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use parking_lot::Mutex;
use resp::{Command, Limits, ReplyDecoder, Value};

use super::cluster::TEST_TIMEOUT;

/// Tries each shard in turn until one accepts the command.
pub(crate) struct Client {
    /// The current address of each shard, by name.
    shards: Arc<Mutex<BTreeMap<String, String>>>,
    /// Open connections, by address.
    connections: BTreeMap<String, (TcpStream, BytesMut)>,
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
        let started = Instant::now();
        while started.elapsed() < TEST_TIMEOUT {
            if let Some(reply) = self.try_execute(words).unwrap() {
                return reply;
            }
        }
        panic!("no shard accepted {words:?}")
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
        let address = self.shards.lock()[name].clone();
        let (mut stream, mut buffer) = match self.connections.remove(&address) {
            Some(connection) => connection,
            None => match TcpStream::connect(&address) {
                Ok(stream) => (stream, BytesMut::new()),
                Err(_) => return Ok(None),
            },
        };
        stream.set_nodelay(true)?;
        stream.write_all(Command::new(words).raw())?;
        let mut decoder = ReplyDecoder::new(Limits::default());
        let mut chunk = [0; 4096];
        loop {
            if let Some(frame) = decoder.decode(&mut buffer).unwrap() {
                self.connections.insert(address, (stream, buffer));
                return Ok(Some(Value::parse(&frame).unwrap()));
            }
            match stream.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                n_read => buffer.extend_from_slice(&chunk[..n_read]),
            }
        }
    }
}

pub(crate) fn text_of(reply: &Value) -> Option<String> {
    reply.as_bytes().map(|text| String::from_utf8(text.to_vec()).unwrap())
}
