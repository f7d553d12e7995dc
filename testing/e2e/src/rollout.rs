//! Shell. Changes the release of a local cluster's hosts and router one at a time, as a rolling
//! update does on Kubernetes.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::cluster::{LocalCluster, SETTLE_TIMEOUT};
use crate::network::Party;
use crate::process::{Signal, send};
use crate::wait;

/// The link from which hosts and the router start. A replica runs the release of its host.
pub struct Rollout(PathBuf);

impl Rollout {
    /// Creates the cluster with the `earlier` binary and stops it. At its next start, only the
    /// coordinator runs this build. The link is created in the directory `home`.
    ///
    /// # Errors
    /// Fails if the cluster does not start.
    pub async fn prepare(
        cluster: &mut LocalCluster,
        earlier: &Path,
        home: &Path,
    ) -> anyhow::Result<Self> {
        cluster.launch_with(Command::new(earlier))?;
        cluster.wait_ready().await?;
        cluster.stop().await?;
        let link = home.join("ringkv");
        symlink(earlier.canonicalize()?, &link)?;
        cluster.options.extra_args.push(format!("--child-program={}", link.display()));
        Ok(Self(link))
    }

    /// Restarts a host or the router with `program`, and waits until all replicas are in sync.
    ///
    /// # Errors
    /// Fails if it runs that program already, or the cluster does not settle.
    pub async fn replace(
        &self,
        cluster: &LocalCluster,
        party: &Party,
        program: &Path,
    ) -> anyhow::Result<()> {
        let program = program.canonicalize()?;
        let is_replaced = || {
            let running = fs::read_link(format!("/proc/{}/exe", cluster.process_of(party)?))?;
            anyhow::Ok(running == program)
        };
        ensure!(!is_replaced()?, "{party} runs {} before its turn", program.display());
        fs::remove_file(&self.0)?;
        symlink(&program, &self.0)?;
        send(cluster.process_of(party)?, Signal::TERM)?;
        wait::until(&format!("{party} is replaced"), SETTLE_TIMEOUT, async || {
            ensure!(is_replaced()?, "it runs the other release");
            Ok(())
        })
        .await?;
        cluster.wait_settled(cluster.options.shards.into()).await.map(drop)
    }
}
