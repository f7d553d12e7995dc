//! Shell. A bank workload that moves money between two keys with the same hash tag, in transactions
//! and scripts. Their sum must stay constant through all faults and ring changes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use tokio::task::JoinHandle;

use crate::resp::{Client, Reply};

const CLIENTS: usize = 2;
const ACCOUNTS: usize = 400;
/// The sum of an account's two keys.
const SUM: &str = "100";
/// A dedicated database isolates these keys from other workloads.
const DATABASE: &str = "SELECT 7";
const TRANSFER: &[u8] = b"redis.call('decrby', KEYS[1], ARGV[1]) \
    redis.call('incrby', KEYS[2], ARGV[1]) \
    return redis.call('get', KEYS[1]) + redis.call('get', KEYS[2])";
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// A running bank workload.
pub struct Transfers {
    stopped: Rc<Cell<bool>>,
    done: Rc<Cell<u64>>,
    clients: Vec<JoinHandle<anyhow::Result<()>>>,
    address: String,
}

impl Transfers {
    /// Spawns the clients on the current `LocalSet`. `address` is the router's RESP address.
    #[must_use]
    pub fn start(address: &str) -> Self {
        let (stopped, done) = (Rc::new(Cell::new(false)), Rc::new(Cell::new(0)));
        let start = |number| {
            let (address, stopped, done) =
                (address.to_owned(), Rc::clone(&stopped), Rc::clone(&done));
            tokio::task::spawn_local(async move {
                while !stopped.get() {
                    // Connection failures and error replies are ignored; only the sum matters.
                    if let Ok(mut client) = Client::connect(&address).await {
                        work(&mut client, number, &stopped, &done).await?;
                    }
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
                Ok(())
            })
        };
        let clients = (0..CLIENTS).map(start).collect();
        Self { stopped, done, clients, address: address.to_owned() }
    }

    /// The number of successful transfers so far.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.done.get()
    }

    /// Stops the clients and deletes their keys. Returns the number of successful transfers.
    ///
    /// # Errors
    /// Fails if a client saw a wrong sum or the keys cannot be deleted.
    pub async fn stop(self) -> anyhow::Result<u64> {
        self.stopped.set(true);
        for task in self.clients {
            task.await??;
        }
        let mut client = Client::connect(&self.address).await?;
        for line in [DATABASE, "FLUSHDB"] {
            client.require(line, "OK").await?;
        }
        Ok(self.done.get())
    }
}

/// Makes transfers until the connection breaks or the workload is stopped.
async fn work(
    client: &mut Client,
    number: usize,
    stopped: &Cell<bool>,
    done: &Cell<u64>,
) -> anyhow::Result<()> {
    let Ok(selected) = client.words(DATABASE).await else { return Ok(()) };
    ensure!(selected == "OK", "{DATABASE}: {selected}");
    for turn in (0..).take_while(|_| !stopped.get()) {
        let account = (turn * CLIENTS + number) % ACCOUNTS;
        let [a, b] = ["a", "b"].map(|side| format!("{{{account}}}:{side}"));
        let Ok(opened) = client.words(&format!("MSETNX {a} {SUM} {b} 0")).await else {
            return Ok(());
        };
        // After an error the account may not exist, and the transfer would create an empty one.
        if !["0", "1"].contains(&&*opened) {
            continue;
        }
        for line in ["MULTI", &format!("DECR {a}"), &format!("INCR {b}"), "EXEC"] {
            if client.words(line).await.is_err() {
                return Ok(());
            }
        }
        let words: [&[u8]; 6] = [b"EVAL", TRANSFER, b"2", a.as_bytes(), b.as_bytes(), b"3"];
        match client.call(&words).await {
            Ok(Reply::Error(_)) => {}
            Ok(sum) => {
                ensure!(sum.text() == SUM, "{a} and {b} sum to {}", sum.text());
                done.set(done.get() + 1);
            }
            Err(_) => return Ok(()),
        }
    }
    Ok(())
}
