//! Shell. The hosts are upgraded and rolled back one at a time under load, behind a router of each
//! release. No request may fail.

use e2e::clients::{Clients, Plan, read_all, write_all};
use e2e::cluster::{LocalCluster, Options, binary};
use e2e::history::History;
use e2e::network::Party;
use e2e::releases::Release;
use e2e::rollout::Rollout;
use e2e::scenario;
use e2e::transfers::Transfers;

use crate::routers;

const PLAN: Plan = Plan::registers(2_000, 100);

#[test]
fn a_rolling_upgrade_and_its_rollback_fail_no_request() -> anyhow::Result<()> {
    scenario(async {
        let home = tempfile::tempdir()?;
        let (old, new) = (Release::PREVIOUS.program()?, binary()?);
        let mut cluster = LocalCluster::prepare(Options::replicated(3).longest_lease())?;
        let rollout = Rollout::prepare(&mut cluster, &old, home.path()).await?;
        cluster.start_with(&[]).await?;
        let (new_router, process) = routers::start(&new, &cluster).await?;
        for (one, other) in [(&cluster.resp, &new_router), (&new_router, &cluster.resp)] {
            // Each set of clients writes the same values, so it needs a history of its own.
            let mut history = History::new(0);
            write_all(PLAN, &mut cluster.client().await?, &mut history).await?;
            let clients = Clients::start(PLAN, one, &history);
            let transfers = Transfers::start(other);
            for program in [&new, &old] {
                for host in cluster.status().await?.names() {
                    rollout.replace(&cluster, &Party::Host(host), program).await?;
                    transfers.wait_progress().await?;
                }
            }
            transfers.stop().await?;
            println!("    {} requests", clients.operations());
            clients.stop(&mut history).await?;
            history.require_no_errors()?;
            read_all(&mut cluster.client().await?, &mut history).await?;
            history.require_nothing_lost()?;
        }
        drop(process);
        cluster.stop().await
    })
}
