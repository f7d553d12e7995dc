//! Shell. A rolling upgrade of a local cluster. As on Kubernetes, the coordinator goes first, and
//! the hosts follow one at a time.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cluster::{LocalCluster, SETTLE_TIMEOUT, binary};
use crate::network::{Network, Party};
use crate::process::{Signal, send};
use crate::wait;

/// The router is upgraded after this many hosts, so that both of its releases meet mixed groups.
const HOSTS_BEFORE_ROUTER: usize = 2;
const ACROSS_SHARDS: &str = "SINTERCARD 4 a b c d";
/// Runs the link beside it, without the option that earlier routers do not know.
const LAUNCHER: &str = r#"#!/bin/sh
for word; do
    shift
    case "$word" in --instance=*) ;; *) set -- "$@" "$word" ;; esac
done
exec "${0%/*}/ringkv" "$@"
"#;

pub(super) struct Upgrade {
    /// The link from which hosts and the router start. A replica runs the release of its host.
    link: PathBuf,
    /// The hosts that run the new release.
    pub(super) hosts: Vec<String>,
    /// Whether the earlier release already runs commands across shards.
    had_transactions: bool,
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
        cluster.launch_with(Command::new(&earlier))?;
        cluster.wait_ready().await?;
        let had_transactions = cluster.client().await?.words(ACROSS_SHARDS).await? == "0";
        cluster.stop().await?;
        let link = home.join("ringkv");
        symlink(earlier, &link)?;
        let launcher = home.join("launcher");
        fs::write(&launcher, LAUNCHER)?;
        fs::set_permissions(&launcher, Permissions::from_mode(0o755))?;
        cluster.options.extra_args.push(format!("--child-program={}", launcher.display()));
        Ok(Self { link, hosts: Vec::new(), had_transactions })
    }

    /// Upgrades the next host, if there is one, and waits until all replicas are in sync. After the
    /// last host, restarts the cluster, which must then have transactions across shards.
    pub(super) async fn advance(
        &mut self,
        cluster: &mut LocalCluster,
        network: &Network,
    ) -> anyhow::Result<()> {
        let names = cluster.wait_settled(cluster.options.shards.into()).await?.names();
        let Some(host) = names.get(self.hosts.len()) else { return Ok(()) };
        self.restart(cluster, &Party::Host(host.clone())).await?;
        self.hosts.push(host.clone());
        if self.hosts.len() == HOSTS_BEFORE_ROUTER {
            self.restart(cluster, &Party::Router).await?;
        }
        let unchanged = if self.had_transactions { "0" } else { "-CROSSSLOT" };
        wait_for_reply_across_shards(cluster, unchanged).await?;
        if self.hosts.len() < names.len() {
            return Ok(());
        }
        // A supervisor that may start another release never considers the rollout complete.
        cluster.stop().await?;
        cluster.options.extra_args.retain(|argument| !argument.starts_with("--child-program="));
        cluster.launch()?;
        network.set_supervisor(cluster.process_of(&Party::Coordinator)?);
        cluster.wait_ready().await?;
        wait_for_reply_across_shards(cluster, "0").await
    }

    async fn restart(&self, cluster: &LocalCluster, party: &Party) -> anyhow::Result<()> {
        let new = binary()?.canonicalize()?;
        let is_new = || {
            anyhow::Ok(fs::read_link(format!("/proc/{}/exe", cluster.process_of(party)?))? == new)
        };
        ensure!(!is_new()?, "{party} runs the new release before its turn");
        fs::remove_file(&self.link)?;
        symlink(&new, &self.link)?;
        send(cluster.process_of(party)?, Signal::TERM)?;
        wait::until(&format!("{party} is upgraded"), SETTLE_TIMEOUT, async || {
            ensure!(is_new()?, "it runs the old release");
            Ok(())
        })
        .await?;
        cluster.wait_settled(cluster.options.shards.into()).await.map(drop)
    }
}

async fn wait_for_reply_across_shards(cluster: &LocalCluster, start: &str) -> anyhow::Result<()> {
    wait::until(&format!("a command across shards gets {start}"), SETTLE_TIMEOUT, async || {
        let reply = cluster.client().await?.words(ACROSS_SHARDS).await?;
        ensure!(reply.starts_with(start), "{reply}");
        Ok(())
    })
    .await
}
