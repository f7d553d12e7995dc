//! Shell. Gives each server its copies where they shall be: founds groups, and does what
//! [`placement::CopyGroup`] plans. cluster.json always says what a new start has to go on with.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use kvnode::Seat;
use placement::CopyStep;
use shell::clock::since_boot;
use shell::rng::{OsRng, Rng as _};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::{Fleet, STOP_GRACE, State, stop_all};
use crate::local::cluster_file::{Copy, CopyPorts, GroupEntry};

/// Between two looks at all servers, and before the next one after a failure.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_secs(2);
/// A disk that hangs holds up the copies on others no longer than this.
const MAX_DISK_WAIT: Duration = Duration::from_secs(10);

/// What is due for a server.
enum Due {
    /// Its only copy is to become the first of several.
    Share,
    /// Its group has been decided on, and is to be founded in this directory.
    Found(Copy, u64),
    /// It is new, and has all its copies.
    Release,
    Planned(CopyStep),
}

impl Fleet {
    /// Does what is due, as long as the cluster runs.
    pub(in crate::local) async fn tend_copies(self: Arc<Self>) {
        loop {
            let mut pause = LOOK_EVERY;
            for server in self.cluster().servers.into_iter().map(|entry| entry.name) {
                let _changing = self.changing.lock().await;
                while let Some(due) = self.due(&server) {
                    if let Err(error) = self.take(&server, due).await {
                        self.console.say(&format!(
                            "the copies of {server} cannot be changed yet: {error:#}"
                        ));
                        pause = PAUSE;
                        break;
                    }
                }
            }
            sleep(pause).await;
        }
    }

    /// Keeps durably how many copies each server shall have.
    pub(in crate::local) fn wish_copies(&self, copies: u16) -> anyhow::Result<()> {
        self.edit(|cluster| cluster.copies = copies)
    }

    /// Has a server go on with the only copy that it has left, which is on this host.
    pub(in crate::local) async fn accept_lost_copies(
        self: &Arc<Self>,
        server: &str,
        host: &str,
    ) -> anyhow::Result<()> {
        let _changing = self.changing.lock().await;
        let last = self.state().groups.get(server).and_then(|group| group.last_copy());
        last.filter(|last| last.host == host).context("/status names no such last copy")?;
        self.regroup(server, Some(host), Duration::ZERO).await
    }

    fn due(&self, server: &str) -> Option<Due> {
        let State { cluster, groups, .. } = &mut *self.state();
        let (policy, entry) =
            (self.policy(cluster), cluster.server(server).filter(|it| !it.removing)?);
        let Some(stored) = &entry.group else {
            // One server after the other: each has all its files copied twice.
            let is_next = policy.copies > 1 && groups.values().all(|it| it.status(policy).settled);
            return is_next.then_some(Due::Share);
        };
        if !stored.is_founded {
            return Some(Due::Found(entry.copies().pop()?, stored.id));
        }
        let group = groups.get_mut(server)?;
        let version = group.roster().version;
        let step = group.plan(policy, since_boot());
        self.rosters.send_if_modified(|()| group.roster().version != version);
        let is_ready = stored.is_withheld && group.status(policy).settled;
        step.map(Due::Planned).or(is_ready.then_some(Due::Release))
    }

    async fn take(self: &Arc<Self>, server: &str, due: Due) -> anyhow::Result<()> {
        match due {
            Due::Share => {
                self.regroup(server, Some(server), STOP_GRACE).await?;
            }
            Due::Planned(CopyStep::Dissolve) => self.regroup(server, None, STOP_GRACE).await?,
            Due::Found(copy, group) => {
                // A new server is in memory only so far.
                let config = self.data.config(self.edit(|cluster| cluster.cluster)?, &copy);
                on_disk(move || Ok(kvnode::found_group(&config, Seat { group, host: copy.host })?))
                    .await?;
                self.edit_group(server, |group| group.is_founded = true)?;
            }
            Due::Release => {
                self.edit_group(server, |group| group.is_withheld = false)?;
                self.tell_leader(server);
            }
            Due::Planned(CopyStep::Add(host)) => {
                self.discard(Copy::new(server, &host)).await;
                self.edit_group(server, |it| it.copies.insert(host.clone(), CopyPorts::default()))?;
                self.state().groups.get_mut(server).context("it is gone")?.added(&host);
            }
            Due::Planned(CopyStep::Remove(host)) => {
                let copy = Copy::new(server, &host);
                self.console
                    .say(&format!("{server} needs its copy on {host} no more; deleting it"));
                let running = self.state().running.remove_entry(&copy);
                let _ = timeout(MAX_DISK_WAIT, stop_all(running, Duration::ZERO)).await;
                self.discard(copy).await;
                self.edit_group(server, |group| group.copies.remove(&host))?;
                self.state().groups.get_mut(server).context("it is gone")?.removed(&host);
            }
        }
        self.start_copies(server);
        Ok(())
    }

    /// Stops the copies of a server, which goes on as a new group from this host, or without one.
    async fn regroup(
        self: &Arc<Self>,
        server: &str,
        host: Option<&str>,
        grace: Duration,
    ) -> anyhow::Result<()> {
        let group = host.map(|host| GroupEntry::new(OsRng.next_u64(), host));
        self.edit(|cluster| cluster.server_mut(server).group = group)?;
        let running = self.state().take_running(server);
        let _ = timeout(grace + MAX_DISK_WAIT, stop_all(running, grace)).await;
        Ok(())
    }

    /// Clears the directory of a copy. Where that fails its disk is broken, and the group has to go
    /// on all the same.
    async fn discard(self: &Arc<Self>, copy: Copy) {
        let (fleet, cluster, name) = (Arc::clone(self), self.cluster(), copy.to_string());
        let Some(group) = cluster.group(&copy.server).map(|group| group.id) else { return };
        match on_disk(move || fleet.data.discard(cluster.cluster, &copy, group)).await {
            Ok(None) => {}
            Ok(Some(aside)) => self.console.say(&format!(
                "{name} held data that its group has no use for; it is in {} until you delete it",
                aside.display()
            )),
            Err(error) => self.console.say(&format!("{name} cannot be deleted: {error:#}")),
        }
    }

    fn edit_group<T>(
        &self,
        server: &str,
        edit: impl FnOnce(&mut GroupEntry) -> T,
    ) -> anyhow::Result<T> {
        self.edit(|cluster| cluster.server_mut(server).group.as_mut().map(edit))?
            .context("it has no group")
    }
}

/// Work that goes on when it takes too long, under the lock of its directory.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    timeout(MAX_DISK_WAIT, spawn_blocking(work)).await.context("its disk is slow, or hangs")??
}
