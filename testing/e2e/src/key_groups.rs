//! Shell. Clients that contend for small groups of keys with RENAME, scripts and transactions.
//! [`judge::key_group`] generates their commands and checks their history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use judge::key_group::{Call, KeyGroups};
use judge::random::Random;
use tokio::task::JoinHandle;

use crate::resp::Client;

const CLIENTS: u64 = 3;
/// A dedicated database isolates these keys from other workloads.
const DATABASE: &str = "SELECT 8";
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// A running set of key group clients.
pub struct GroupClients {
    shared: Rc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

struct Shared {
    routers: Vec<String>,
    n_connections: Cell<usize>,
    history: RefCell<KeyGroups>,
    n_succeeded: Cell<u64>,
    stopped: Cell<bool>,
}

impl GroupClients {
    /// Spawns the clients on the current `LocalSet`. They use these RESP addresses in turn.
    #[must_use]
    pub fn start(routers: Vec<String>, seed: u64) -> Self {
        let shared = Rc::new(Shared {
            routers,
            n_connections: Cell::new(0),
            history: RefCell::default(),
            n_succeeded: Cell::new(0),
            stopped: Cell::new(false),
        });
        let start = |number| {
            let (shared, mut random) = (Rc::clone(&shared), Random::new(seed ^ (number << 32)));
            tokio::task::spawn_local(async move {
                while shared.work(&mut random).await.is_err() && !shared.stopped.get() {
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
            })
        };
        let tasks = (0..CLIENTS).map(start).collect();
        Self { shared, tasks }
    }

    /// The number of commands that have succeeded so far.
    #[must_use]
    pub fn n_succeeded(&self) -> u64 {
        self.shared.n_succeeded.get()
    }

    /// Stops the clients, reads and deletes their keys, and returns [`Self::n_succeeded`].
    ///
    /// # Errors
    /// Fails if a key cannot be read or the history is not linearizable.
    pub async fn stop(self) -> anyhow::Result<u64> {
        let Self { shared, tasks } = self;
        shared.stopped.set(true);
        for task in tasks {
            task.await?;
        }
        let mut client = shared.connect().await?;
        let n_keys = shared.history.borrow().n_keys();
        for key in 0..n_keys {
            let call = shared.history.borrow_mut().final_read(key);
            ensure!(shared.send(&mut client, &call).await?, "no result for {:?}", call.requests);
        }
        shared.history.borrow().check(|_| false).map_err(|history| anyhow!(history))?;
        client.require("FLUSHDB", "OK").await?;
        Ok(shared.n_succeeded.get())
    }
}

impl Shared {
    async fn connect(&self) -> anyhow::Result<Client> {
        let turn = self.n_connections.replace(self.n_connections.get() + 1);
        let mut client = Client::connect(&self.routers[turn % self.routers.len()]).await?;
        client.require(DATABASE, "OK").await?;
        Ok(client)
    }

    /// Sends commands until the connection breaks or the clients are stopped.
    async fn work(&self, random: &mut Random) -> anyhow::Result<()> {
        let mut client = self.connect().await?;
        while !self.stopped.get() {
            let call = self.history.borrow_mut().call(random);
            self.send(&mut client, &call).await?;
        }
        Ok(())
    }

    /// Sends and records one call. Returns whether the reply carried a result.
    async fn send(&self, client: &mut Client, call: &Call) -> anyhow::Result<bool> {
        let reply = async {
            let mut last = String::new();
            for words in &call.requests {
                let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
                last = client.call(&words).await?.text();
            }
            anyhow::Ok(last)
        };
        let reply = reply.await;
        let has_result = self.history.borrow_mut().record_reply(call, reply.as_deref().ok());
        self.n_succeeded.set(self.n_succeeded.get() + u64::from(has_result));
        reply.map(|_| has_result)
    }
}
