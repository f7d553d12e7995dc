//! Shell. Clients that compete for small groups of keys with RENAME, scripts and transactions.
//! [`judge::key_group`] chooses their commands and judges their history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use judge::key_group::{Call, KeyGroups};
use judge::random::Random;
use tokio::task::JoinHandle;

use crate::resp::Client;

const CLIENTS: u64 = 3;
/// Their database, so that others do not meet them.
const DATABASE: &str = "SELECT 8";
const RECONNECT_AFTER: Duration = Duration::from_millis(50);

/// The clients at work.
pub struct GroupClients {
    shared: Rc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

struct Shared {
    address: String,
    history: RefCell<KeyGroups>,
    n_answered: Cell<u64>,
    is_over: Cell<bool>,
}

impl GroupClients {
    /// Starts them on the current `LocalSet`; `address` is that of the router.
    #[must_use]
    pub fn start(address: &str, seed: u64) -> Self {
        let shared = Rc::new(Shared {
            address: address.to_owned(),
            history: RefCell::default(),
            n_answered: Cell::new(0),
            is_over: Cell::new(false),
        });
        let start = |number| {
            let (shared, mut random) = (Rc::clone(&shared), Random::new(seed ^ (number << 32)));
            tokio::task::spawn_local(async move {
                while shared.work(&mut random).await.is_err() && !shared.is_over.get() {
                    tokio::time::sleep(RECONNECT_AFTER).await;
                }
            })
        };
        let tasks = (0..CLIENTS).map(start).collect();
        Self { shared, tasks }
    }

    /// How many commands have had an answer that was no failure.
    #[must_use]
    pub fn n_answered(&self) -> u64 {
        self.shared.n_answered.get()
    }

    /// Ends them, reads and deletes their keys, and returns [`Self::n_answered`].
    ///
    /// # Errors
    /// A key cannot be read, or the history is not linearizable.
    pub async fn stop(self) -> anyhow::Result<u64> {
        let Self { shared, tasks } = self;
        shared.is_over.set(true);
        for task in tasks {
            task.await?;
        }
        let mut client = shared.connect().await?;
        let n_keys = shared.history.borrow().n_keys();
        for key in 0..n_keys {
            let call = shared.history.borrow_mut().last_read(key);
            ensure!(shared.send(&mut client, &call).await?, "no answer to {:?}", call.requests);
        }
        shared.history.borrow().check(|_| false).map_err(|history| anyhow!(history))?;
        client.require("FLUSHDB", "OK").await?;
        Ok(shared.n_answered.get())
    }
}

impl Shared {
    async fn connect(&self) -> anyhow::Result<Client> {
        let mut client = Client::connect(&self.address).await?;
        client.require(DATABASE, "OK").await?;
        Ok(client)
    }

    /// Until the connection breaks or it is over.
    async fn work(&self, random: &mut Random) -> anyhow::Result<()> {
        let mut client = self.connect().await?;
        while !self.is_over.get() {
            let call = self.history.borrow_mut().call(random);
            self.send(&mut client, &call).await?;
        }
        Ok(())
    }

    /// Whether the answer says what the command found.
    async fn send(&self, client: &mut Client, call: &Call) -> anyhow::Result<bool> {
        let answer = async {
            let mut last = String::new();
            for words in &call.requests {
                let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
                last = client.call(&words).await?.text();
            }
            anyhow::Ok(last)
        };
        let answer = answer.await;
        let is_answered = self.history.borrow_mut().answer(call, answer.as_deref().ok());
        self.n_answered.set(self.n_answered.get() + u64::from(is_answered));
        answer.map(|_| is_answered)
    }
}
