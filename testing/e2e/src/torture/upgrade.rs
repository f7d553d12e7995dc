//! Shell. A rolling upgrade of a local cluster. As on Kubernetes, the coordinator goes first, and
//! the hosts follow one at a time.

use std::path::Path;

use anyhow::Context as _;

use crate::cluster::{LocalCluster, binary};
use crate::network::{Network, Party};
use crate::rollout::Rollout;

/// The router is upgraded after this many hosts, so that both of its releases meet mixed groups.
const HOSTS_BEFORE_ROUTER: usize = 2;

pub(super) struct Upgrade {
    rollout: Rollout,
    /// The hosts that run the new release.
    pub(super) hosts: Vec<String>,
}

impl Upgrade {
    /// Creates the cluster with the `earlier` binary and stops it. At its next start, only the
    /// coordinator runs the new release.
    pub(super) async fn prepare(
        cluster: &mut LocalCluster,
        earlier: &Path,
        home: &Path,
    ) -> anyhow::Result<Self> {
        let earlier = earlier.canonicalize().context("cannot find the file of --upgrade-from")?;
        Ok(Self { rollout: Rollout::prepare(cluster, &earlier, home).await?, hosts: Vec::new() })
    }

    /// Upgrades the next host, if there is one, and waits until all replicas are in sync. After the
    /// last host, restarts the cluster.
    pub(super) async fn advance(
        &mut self,
        cluster: &mut LocalCluster,
        network: &Network,
    ) -> anyhow::Result<()> {
        let names = cluster.wait_settled(cluster.options.shards.into()).await?.names();
        let Some(host) = names.get(self.hosts.len()) else { return Ok(()) };
        self.rollout.replace(cluster, &Party::Host(host.clone()), &binary()?).await?;
        self.hosts.push(host.clone());
        if self.hosts.len() == HOSTS_BEFORE_ROUTER {
            self.rollout.replace(cluster, &Party::Router, &binary()?).await?;
        }
        if self.hosts.len() < names.len() {
            return Ok(());
        }
        // A supervisor that may start another release never considers the rollout complete.
        cluster.stop().await?;
        cluster.options.extra_args.retain(|argument| !argument.starts_with("--child-program="));
        cluster.launch()?;
        network.set_supervisor(cluster.process_of(&Party::Coordinator)?);
        cluster.wait_ready().await.map(drop)
    }
}
