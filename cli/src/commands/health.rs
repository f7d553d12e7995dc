//! Shell. `ringkv health`: a check for scripts and containers.

use std::time::Duration;

use axum::http::Method;
use bytes::Bytes;
use clap::Args;
use shard_api::health::Health;
use tokio::time::{Instant, sleep};

use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::problems;
use crate::output::terminal::Terminal;

/// The timeout of one check. It exceeds the time for which a router waits for the shards.
const TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Check whether the cluster serves its clients
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Also fail on warnings, such as a missing replica or a disk that is almost full
    #[arg(long)]
    strict: bool,
    /// Keep checking for up to this long, until the check passes
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    /// Print JSON with the fields healthy and problems
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv health
  ringkv health --wait 30 && ./run-tests
  ringkv health --strict --url http://kv.example.org:5000

The check needs no password, and works over http:// even if the cluster requires TLS.
It exits with 1 if there is a critical problem, or if the router does not respond.";

pub(crate) fn run(args: &HealthArgs) -> Result<(), Failure> {
    let passes = |health: &Health| health.healthy && (!args.strict || health.problems.is_empty());
    let health = block_on(async {
        // The route needs no login, and the request may be in plaintext, so send no password.
        let options = ClusterOptions { password_file: None, user: None, ..args.cluster.clone() };
        let client = ClusterClient::from_options(&options)?;
        let (started, wait) = (Instant::now(), Duration::from_secs(args.wait.into()));
        loop {
            let health = check(&client).await;
            if health.as_ref().is_ok_and(passes) || started.elapsed() >= wait {
                return health;
            }
            let cause = health.map_or_else(|it| it.to_string(), |it| problems::text(&it.problems));
            shell::retrying::report(started, cause.trim_end());
            sleep(RETRY_DELAY).await;
        }
    })?;
    Terminal::print_document(args.json, &health, |health| problems::text(&health.problems));
    if passes(&health) {
        return Ok(());
    }
    Err(Failure::other("the health check failed; `ringkv status` has the details"))
}

/// Every failure has the exit code 1, which is the only one that Docker defines as unhealthy.
async fn check(client: &ClusterClient) -> Result<Health, Failure> {
    let response = client.send(Method::GET, "/health", Bytes::new(), TIMEOUT).await;
    let response = response.map_err(Failure::other)?;
    serde_json::from_slice(response.body()).map_err(|_| {
        Failure::other(format!(
            "/health returned {} without a list of problems; check that --url names a router's \
             HTTP port, and upgrade the cluster if it is older than this program",
            response.status()
        ))
    })
}
