//! Clients that contend for a few accounts on all shards, each in its own way. The accounts' total
//! never changes.

use std::cell::Cell;

use anyhow::{bail, ensure};
use e2e::client_error::ErrorKind;
use e2e::random::Random;
use e2e::resp::{Client, Reply, frame};
use futures_util::future::try_join_all;

pub(crate) const ACCOUNTS: [&str; 8] = ["hot", "ada", "bob", "cy", "dee", "eve", "fay", "gus"];
const OPENING_BALANCE: u64 = 1_000_000;
/// Declares only the account that pays.
const TRANSFER: &str = "redis.call('decr',KEYS[1]);return(redis.call('incr',ARGV[1]))";
const PIPELINE_DEPTH: usize = 8;

/// What a client does over and over. Every job uses the account `hot`.
#[derive(Clone, Copy, Debug)]
enum Job {
    Transaction,
    Pipeline,
    Script,
    /// Writes the one account, without changing its balance.
    PlainWrite,
    Audit,
}

const JOBS: [Job; 5] = [Job::Transaction, Job::Pipeline, Job::Script, Job::PlainWrite, Job::Audit];

pub(crate) struct Bank {
    /// The RESP addresses of the routers. Each gets one client for every job.
    routers: Vec<String>,
    successes: Vec<Cell<u64>>,
    /// The error replies that a fault could explain.
    pub(super) n_errors: Cell<u64>,
}

impl Bank {
    pub(crate) async fn open(routers: Vec<String>) -> anyhow::Result<Self> {
        let pairs = ACCOUNTS.map(|account| format!("{account} {OPENING_BALANCE}")).join(" ");
        Client::connect(&routers[0]).await?.require(&format!("MSET {pairs}"), "OK").await?;
        let successes = vec![Cell::new(0); routers.len() * JOBS.len()];
        Ok(Self { routers, successes, n_errors: Cell::new(0) })
    }

    /// How often each client has done its job.
    pub(crate) fn successes(&self) -> Vec<u64> {
        self.successes.iter().map(Cell::get).collect()
    }

    /// Runs the clients. Returns only on failure.
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        try_join_all((0..self.successes.len()).map(|number| self.work(number))).await.map(drop)
    }

    async fn work(&self, number: usize) -> anyhow::Result<()> {
        let mut client = Client::connect(&self.routers[number / JOBS.len()]).await?;
        let mut random = Random::new(number as u64);
        let job = JOBS[number % JOBS.len()];
        loop {
            let lines = commands(job, &mut random);
            let frames: Vec<_> = lines.lines().map(encode).collect();
            let replies = client.exchange(&frames).await?;
            let mut has_failed = false;
            for (reply, _) in replies {
                match (job, &reply) {
                    (_, Reply::Error(text))
                        if ErrorKind::from_reply(text) == ErrorKind::UnexpectedReply =>
                    {
                        bail!("{job:?}: {text}");
                    }
                    (_, Reply::Error(_)) => has_failed = true,
                    (Job::Audit, _) => audit(&reply)?,
                    _ => {}
                }
            }
            let counter = if has_failed { &self.n_errors } else { &self.successes[number] };
            counter.set(counter.get() + 1);
        }
    }
}

fn commands(job: Job, random: &mut Random) -> String {
    let other = random.one_of(&ACCOUNTS[1..]);
    match job {
        Job::Transaction => format!("MULTI\nDECR {other}\nINCR hot\nEXEC\n"),
        Job::Pipeline => (0..PIPELINE_DEPTH).map(|_| commands(Job::Transaction, random)).collect(),
        Job::Script => format!("EVAL {TRANSFER} 1 hot {other}"),
        Job::PlainWrite => "INCRBY hot 0".to_owned(),
        Job::Audit => format!("MGET {}", ACCOUNTS.join(" ")),
    }
}

fn encode(line: &str) -> Vec<u8> {
    frame(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

pub(super) fn audit(reply: &Reply) -> anyhow::Result<()> {
    require_total(reply.items().iter().filter_map(|balance| balance.text().parse().ok()))
}

pub(crate) fn require_total(balances: impl IntoIterator<Item = u64>) -> anyhow::Result<()> {
    let balances = Vec::from_iter(balances);
    let total: u64 = balances.iter().sum();
    ensure!(total == OPENING_BALANCE * ACCOUNTS.len() as u64, "wrong total: {balances:?}");
    Ok(())
}
