//! Shell. Checks that a shard that is down keeps no key of another shard locked, although units
//! keep using the keys of both.

use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::try_join_all;
use tokio::time::{Instant, timeout};

use super::session::PipelinedClient;
use crate::checks;
use crate::collection::words;
use crate::coverage::Situation;
use crate::plan::{CONTENTION_MS, Host};
use crate::shared::Shared;
use crate::violation::require;

const N_PAIRS: usize = 4;
/// This is less than the timeout of a connection to a shard.
const MAX_WAIT: Duration = Duration::from_millis(1_500);

/// Runs until the outage has ended.
pub(super) async fn run(shared: &Shared, client: usize) -> anyhow::Result<()> {
    let Some(absent) = shared.plan.absent_shard else { return Ok(()) };
    let outage = Instant::now() + Duration::from_millis(CONTENTION_MS);
    let session = || PipelinedClient::new(shared, client);
    session().wait_for_cluster().await;
    let served = shared.serving.borrow().get(&Host::Shard(absent).name()).cloned();
    let served = served.context("a shard does not serve")?;
    let keys = |is_absent| {
        let (names, served) = ((0..).map(|number| format!("pair-{number}")), &served);
        names.filter(move |it| served.contains(super::logs::point_of(it)) == is_absent)
    };
    let pairs = keys(false).zip(keys(true)).take(N_PAIRS).map(|(healthy, other)| async move {
        let (mut writer, mut bystander) = (session(), session());
        let both = [words(&format!("MSET {healthy} x {other} x"))];
        let one = [words(&format!("SET {healthy} y"))];
        let write = async {
            while !shared.is_healed.get() {
                writer.connect().await;
                writer.call(&both).await?;
            }
            anyhow::Ok(())
        };
        let check = async {
            // Earlier writes would get the key a nominee, and forwarding has its own timeouts.
            tokio::time::sleep_until(outage).await;
            while bystander.think().await && !shared.is_healed.get() {
                if timeout(MAX_WAIT, bystander.call(&one)).await.is_err() {
                    // The home of a transaction does keep its intents locked.
                    let is_explained = checks::has_transaction_records(shared);
                    require!(is_explained, OthersServe, "{healthy} waits for {other}");
                    break;
                }
                shared.coverage.count(Situation::ServedDuringOutage);
            }
            Ok(())
        };
        tokio::try_join!(write, check)
    });
    try_join_all(pairs).await.map(drop)
}
