//! Shell. A load generator that runs inside a Kubernetes cluster and checks its own history.
//!
//! The clients are rate-limited, so the size of the history does not depend on the cluster's speed.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::client_error::ClientError;
use crate::clients::{Clients, Plan, read_all, write_all};
use crate::history::{Action, History, Operation};
use crate::register;
use crate::resp::Access;
use crate::transport::Tls;
use crate::wait;

/// The maximum number of errors listed in a report. Further errors are only counted.
const MAX_ERRORS_LISTED: usize = 10_000;
/// Timeout for the initial connection and for the final read of all keys.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The prefix of the line printed when all keys are written and the clients start.
pub const WORKING: &str = "working";

/// Options of the load generator.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The router's address, as `host:port`.
    #[arg(long, default_value = "")]
    target: String,
    /// Connects with TLS, and trusts the CA certificates in this PEM text.
    #[arg(long)]
    trust: Option<String>,
    /// Logs in with the password in this file.
    #[arg(long)]
    password_file: Option<PathBuf>,
    /// The prefix of the keys. Loads that run side by side need different ones.
    #[arg(long, default_value_t = 0)]
    round: u32,
    /// How long to run. SIGTERM stops the load early.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Operations per second, across all clients.
    #[arg(long, default_value_t = 1_000)]
    rate: u32,
    /// The number of keys.
    #[arg(long, default_value_t = 10_000)]
    keys: u32,
    /// The value size in bytes.
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
}

impl Options {
    fn plan(&self) -> anyhow::Result<Plan> {
        ensure!(self.rate > 0, "--rate must be at least 1");
        let plan = Plan::registers(self.keys, self.value_bytes);
        let pace = Duration::from_secs_f64(f64::from(plan.clients) / f64::from(self.rate));
        Ok(Plan { pace: Some(pace), ..plan })
    }
}

/// The result of a run, printed as one line of JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The number of operations checked.
    pub operations: usize,
    /// The number of acknowledged writes.
    pub acknowledged_writes: usize,
    /// Keys that lost an acknowledged write or returned an impossible value.
    pub violations: Vec<String>,
    /// The highest latency of a successful operation, in milliseconds.
    pub slowest_ms: u64,
    /// The errors that clients saw, up to a limit.
    pub errors: Vec<ClientError>,
    /// The number of errors beyond that limit.
    pub errors_not_listed: usize,
}

impl Report {
    /// Checks and summarizes a history.
    #[must_use]
    pub fn of(history: &History) -> Self {
        use register::Action::{Read, Write};
        let operations = || history.entries.iter().map(|(_, operation)| operation);
        let succeeded =
            operations().filter(|it| matches!(it.action, Action::Register(Write(_) | Read(_))));
        let slowest = succeeded.map(|operation| operation.replied - operation.called).max();
        let is_write = |it: &&Operation| matches!(it.action, Action::Register(Write(_)));
        Self {
            operations: history.entries.len(),
            acknowledged_writes: operations().filter(is_write).count(),
            violations: history.check().1.iter().map(ToString::to_string).collect(),
            slowest_ms: slowest.unwrap_or(0) / 1_000_000,
            errors: history.errors.iter().take(MAX_ERRORS_LISTED).cloned().collect(),
            errors_not_listed: history.errors.len().saturating_sub(MAX_ERRORS_LISTED),
        }
    }
}

/// Writes every key, runs the clients until the deadline or SIGTERM, then reads every key and
/// checks the history.
///
/// # Errors
/// Fails if the initial writes or the final reads fail.
pub async fn run(options: &Options) -> anyhow::Result<Report> {
    let (plan, address) = (options.plan()?, &options.target);
    let tls = options.trust.as_deref().map(Tls::trusting).transpose()?;
    let password = options.password_file.as_ref().map(fs::read_to_string).transpose()?;
    let access = Access { tls, password };
    let connect = async || access.connect(address).await;
    let mut history = History::new(options.round);
    let mut client = wait::until("a connection", RESPONSE_TIMEOUT, &connect).await?;
    write_all(plan, &mut client, &mut history).await.context("initial writes")?;
    let mut terminate = signal(SignalKind::terminate())?;
    println!("{WORKING}: {} keys are written", plan.keys);

    let clients = Clients::start_with(plan, address, &access, &history);
    // The deadline and SIGTERM are both normal ways to stop.
    let _ = timeout(Duration::from_secs(options.seconds), terminate.recv()).await;
    clients.stop(&mut history).await?;
    // Shards may still be recovering.
    wait::until("every key is readable", RESPONSE_TIMEOUT, async || {
        read_all(&mut connect().await?, &mut history).await
    })
    .await?;
    Ok(Report::of(&history))
}
