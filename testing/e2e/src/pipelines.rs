//! Shell. Clients that send mixed pipelines through all routers while backups are taken.
//! [`judge::pipelines`] generates their requests and checks their history.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use judge::pipelines::{KEY_PREFIX, Pipelines, Request};
use judge::random::Random;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use crate::cli::Ringkv;
use crate::cluster::{LocalCluster, SETTLE_TIMEOUT};
use crate::resp::{Client, frame};
use crate::wait;

const CLIENTS: usize = 12;
/// A dedicated database isolates these keys from other workloads.
const DATABASE: &str = "SELECT 9";
/// The longest pause before a pipeline, which bounds the size of the history.
const MAX_PAUSE_MS: u32 = 20;
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
const BACKUP_PAUSE: Duration = Duration::from_millis(500);

/// The running clients and backups.
pub struct PipelineClients {
    shared: Rc<Shared>,
    tasks: Vec<JoinHandle<anyhow::Result<()>>>,
}

/// What has been checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checked {
    /// Successful requests.
    pub requests: u64,
    /// Complete backups.
    pub backups: u64,
}

#[derive(Default)]
struct Shared {
    routers: Vec<String>,
    history: RefCell<Pipelines>,
    n_backups: Cell<u64>,
    /// Why the latest backup has failed, as faults can make it.
    backup_error: RefCell<String>,
    is_stopped: Cell<bool>,
}

impl PipelineClients {
    /// Spawns the clients and the backups on the current `LocalSet`.
    #[must_use]
    pub fn start(cluster: &LocalCluster, seed: u64) -> Self {
        let shared = Rc::new(Shared { routers: cluster.routers(), ..Shared::default() });
        let start = |number| {
            let shared = Rc::clone(&shared);
            spawn_local(async move { shared.work(number, seed).await })
        };
        let mut tasks = Vec::from_iter((0..CLIENTS).map(start));
        let (own, backup) = (Rc::clone(&shared), Ringkv::new(["backup"]).url(cluster));
        tasks.push(spawn_local(async move { own.take_backups(backup).await }));
        Self { shared, tasks }
    }

    /// Stops the clients of a healthy cluster, checks their history, and deletes their keys.
    ///
    /// # Errors
    /// Fails on a violation, or if no further backup or no unit succeeds.
    pub async fn stop(self) -> anyhow::Result<Checked> {
        let Self { shared, tasks } = self;
        let n_backups = shared.n_backups.get();
        let has_failed = || tasks.iter().any(JoinHandle::is_finished);
        wait::until("a backup and a unit succeed", SETTLE_TIMEOUT, async || {
            if !has_failed() {
                ensure!(shared.n_backups.get() > n_backups, "{}", shared.backup_error.borrow());
                ensure!(shared.n_units().await? > 0, "no router has committed a unit");
            }
            Ok(())
        })
        .await?;
        shared.is_stopped.set(true);
        for task in tasks {
            task.await??;
        }
        let requests = shared.history.borrow().n_committed() as u64;
        let mut client = shared.connect(0).await?;
        let reads = shared.history.borrow().final_reads();
        for reads in reads.chunks(8) {
            ensure!(shared.send(&mut client, reads).await?, "a final read has failed");
        }
        shared.history.borrow().check().map_err(|violation| anyhow!(violation))?;
        client.require("FLUSHDB", "OK").await?;
        Ok(Checked { requests, backups: shared.n_backups.get() })
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.history.borrow_mut().now()
    }

    async fn connect(&self, turn: usize) -> anyhow::Result<Client> {
        let mut client = Client::connect(&self.routers[turn % self.routers.len()]).await?;
        client.require(DATABASE, "OK").await?;
        Ok(client)
    }

    /// Sends pipelines until the clients are stopped, and goes to the next router after a failure.
    async fn work(&self, number: usize, seed: u64) -> anyhow::Result<()> {
        let mut random = Random::new(seed ^ ((number as u64) << 40));
        for turn in (number..).take_while(|_| !self.is_stopped.get()) {
            let mut connection = self.connect(turn).await.ok();
            while let Some(client) = connection.as_mut().filter(|_| !self.is_stopped.get()) {
                sleep(Duration::from_millis(random.below(MAX_PAUSE_MS).into())).await;
                let requests = self.history.borrow_mut().generate(&mut random);
                if !self.send(client, &requests).await? {
                    connection = None;
                }
            }
            sleep(RECONNECT_DELAY).await;
        }
        Ok(())
    }

    /// Sends and records one pipeline. Returns whether all its requests have succeeded.
    async fn send(&self, client: &mut Client, requests: &[Request]) -> anyhow::Result<bool> {
        let commands = Vec::from_iter(requests.iter().map(Request::commands));
        let encode = |line: &String| frame(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        let bytes = Vec::from_iter(commands.iter().flatten().flat_map(encode));
        let mut replies = Vec::new();
        let called = self.now();
        let exchange = async {
            client.send(&bytes).await?;
            for commands in &commands {
                for _ in 1..commands.len() {
                    client.read_reply().await?;
                }
                replies.push((client.read_reply().await?.text(), self.now()));
            }
            anyhow::Ok(())
        };
        // If the connection breaks, the requests without a reply have an unknown outcome.
        let _ = exchange.await;
        self.history.borrow_mut().record(requests, called, &replies).map_err(|it| anyhow!(it))
    }

    async fn take_backups(&self, backup: Ringkv) -> anyhow::Result<()> {
        while !self.is_stopped.get() {
            let location = tempfile::tempdir()?;
            let called = self.now();
            match backup.clone().arg(location.path()).json().await {
                Ok(saved) => {
                    let replied = self.now();
                    let field = |name| saved[name].as_str().with_context(|| saved.to_string());
                    let directory = location.path().join(field("cluster_id")?).join(field("id")?);
                    let entries = tokio::task::spawn_blocking(move || read(&directory)).await??;
                    let mut history = self.history.borrow_mut();
                    history.record_backup(&entries, called, replied).map_err(|it| anyhow!(it))?;
                    self.n_backups.set(self.n_backups.get() + 1);
                }
                Err(error) => drop(self.backup_error.replace(format!("{error:#}"))),
            }
            sleep(BACKUP_PAUSE).await;
        }
        Ok(())
    }

    /// The units that the routers have committed since they started.
    async fn n_units(&self) -> anyhow::Result<u64> {
        let mut n_units = 0;
        for address in &self.routers {
            let info = Client::connect(address).await?.words("INFO stats").await?;
            let count = info.lines().find_map(|line| line.strip_prefix("ringkv_units:"));
            n_units += count.context("INFO does not count units")?.parse::<u64>()?;
        }
        Ok(n_units)
    }
}

/// Returns the clients' keys and values in the chunks of a backup.
fn read(directory: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut entries = Vec::new();
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        if path.ends_with("manifest.json") {
            continue;
        }
        let chunk = BufReader::new(zstd::Decoder::new(File::open(&path)?)?);
        for item in rdb::Reader::new(chunk, rdb::Limits::default()) {
            if let rdb::Item::Entry(rdb::Entry { key, value: rdb::Value::String(value), .. }) =
                item?
                && key.starts_with(KEY_PREFIX.as_bytes())
            {
                entries.push((text(&key), text(&value)));
            }
        }
    }
    Ok(entries)
}
