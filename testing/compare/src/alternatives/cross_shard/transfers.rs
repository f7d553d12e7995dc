//! Shell. Clients that move one unit from one random account to another.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use shell::rng::SplitMix64;

use crate::alternatives::etcd::{self, frames, transaction};
use crate::alternatives::transactions::run_clients;
use crate::alternatives::workload::{Kind, Workload};
use crate::redis_client::Connection;
use crate::redis_client::protocol::command;

pub(super) const CONNECTIONS: u32 = 50;
const DURATION: Duration = Duration::from_secs(2);

/// Where the accounts are, with the server's port.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bank {
    Ringkv(u16),
    Etcd(u16),
}

type Transfer = Box<dyn FnMut(&[String; 2]) -> anyhow::Result<()> + Send>;

impl Bank {
    pub(super) fn transfers_per_second(self, n_accounts: u64) -> anyhow::Result<f64> {
        let n_pairs = n_accounts.div_ceil(2);
        let client = |seed| {
            let mut transfer = self.connect()?;
            let mut random = SplitMix64::new(seed);
            Ok(move || {
                let end = Instant::now() + DURATION;
                let mut latencies = Vec::new();
                while Instant::now() < end {
                    let started = Instant::now();
                    let choose = |side| format!("{side}:{}", random.next_u64() % n_pairs);
                    transfer(&["from", "to"].map(choose))?;
                    latencies.push(started.elapsed());
                }
                Ok(latencies)
            })
        };
        let clients = (0..CONNECTIONS.into()).map(client).collect::<anyhow::Result<_>>()?;
        let workload =
            Workload { kind: Kind::Multi, connections: CONNECTIONS, pipeline: 1, value_bytes: 0 };
        Ok(run_clients(&workload, clients)?.0.per_second)
    }

    fn connect(self) -> anyhow::Result<Transfer> {
        match self {
            Self::Ringkv(port) => {
                let mut connection = Connection::open(port)?;
                Ok(Box::new(move |accounts| with_multi(&mut connection, accounts)))
            }
            Self::Etcd(port) => {
                let mut client = etcd::Client::open(port)?;
                let mut n_calls = 0;
                let mut send = move |request: Vec<u8>| {
                    n_calls += 1;
                    client.call(&frames::transaction(n_calls - 1, &request), 1)
                };
                Ok(Box::new(move |accounts| with_revisions(&mut send, accounts)))
            }
        }
    }
}

fn with_multi(connection: &mut Connection, [from, to]: &[String; 2]) -> anyhow::Result<()> {
    let debit = command(&[b"DECR", from.as_bytes()]);
    let credit = command(&[b"INCR", to.as_bytes()]);
    connection.send(&[command(&[b"MULTI"]), debit, credit, command(&[b"EXEC"])].concat())?;
    // The reply to EXEC is a length and two elements.
    (0..6).try_for_each(|_| connection.reply()?.map(drop).map_err(anyhow::Error::msg))
}

/// etcd has no arithmetic. As in its own STM library, the client reads both balances, and writes
/// them unless either has changed.
fn with_revisions(
    send: &mut impl FnMut(Vec<u8>) -> anyhow::Result<Vec<u8>>,
    accounts: &[String; 2],
) -> anyhow::Result<()> {
    loop {
        let response = send(accounts.iter().flat_map(|key| transaction::read(key)).collect())?;
        let mut records = transaction::records(&response);
        let mut request = Vec::new();
        for (key, change) in accounts.iter().zip([-1, 1]) {
            let record = records.next().context("etcd returned too few records")?;
            let balance = record.value.try_into().map_or(0, i64::from_be_bytes) + change;
            request.extend(transaction::replace(key, &record, &balance.to_be_bytes()));
        }
        if transaction::has_succeeded(&send(request)?) {
            return Ok(());
        }
    }
}
