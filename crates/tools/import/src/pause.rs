//! Shell. Stops the writers of a source with CLIENT PAUSE WRITE during a cut-over.
//!
//! Until the cut-over is certain, the pause is a short lease that is renewed. So if this process
//! is killed or hangs, the writers go on by themselves.
//!
//! A replica keeps its pause when it is promoted. But a paused replica also stops replicating, so
//! the replicas are paused last, and then checked for a promotion that came earlier.

use std::collections::BTreeSet;
use std::time::Duration;

use bulk::Progress;
use shell::clock::since_boot;
use tokio::time::timeout;

use crate::connection::{Command, command};
use crate::error::Error;
use crate::heartbeat::Heartbeat;
use crate::options::Options;
use crate::server::connect;
use crate::source::Source;
use crate::status::Info;
use crate::url::SourceUrl;
use crate::wire::Reply;

const LEASE: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a source that has moved entirely stays paused by default.
const DEFAULT_HOLD: Duration = Duration::from_secs(600);
const MAX_RELEASE_WAIT: Duration = Duration::from_secs(5);
const MAX_REPLICAS: usize = 10_000;
/// Every Sentinel subscribes to this channel on the servers that it monitors.
const SENTINEL_CHANNEL: &str = "__sentinel__:hello";

/// The pause of a source's writers. Pass it to [`Finish`](crate::Finish).
pub struct Pause {
    source: Source,
    /// How long the pause lasts after the cut-over.
    hold: Option<Duration>,
    /// The servers that may have been paused, with the primaries first.
    paused: Vec<String>,
    /// The replicas that the source has had since the pause began.
    replicas: BTreeSet<String>,
    /// Until this time since boot, all primaries are known to be paused.
    until: Option<Duration>,
}

impl Pause {
    /// Connects to the source, with the password and TLS settings in `options`, but does not pause
    /// it yet. After the cut-over, it stays paused for `hold`, which a partial import requires.
    ///
    /// # Errors
    /// The source is unavailable.
    pub async fn connect(
        url: &SourceUrl,
        options: &Options,
        hold: Option<Duration>,
    ) -> Result<Self, Error> {
        let source = connect(url, options).await?;
        Ok(Self { source, hold, paused: Vec::new(), replicas: BTreeSet::new(), until: None })
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.until.is_some()
    }

    /// How long the writers are known to stay paused.
    pub(crate) fn time_left(&self) -> Duration {
        self.until.unwrap_or_default().saturating_sub(since_boot())
    }

    /// Pauses the source, if it is the one that this importer follows.
    pub(crate) async fn start(
        &mut self,
        importer: &Heartbeat,
        progress: &Progress,
    ) -> Result<(), Error> {
        self.source.refresh().await?;
        // Addresses can differ between machines. A replica has the replication ID of its primary.
        let is_followed = |info: &Info| {
            let mut streams = importer.checkpoint.values();
            info.primary.is_none() && streams.any(|it| it.replication_id == info.replication_id)
        };
        let mut servers = self.source.status.servers.iter();
        if let Some(other) = servers.find(|server| !is_followed(&server.info)) {
            return Err(Error::NotTheSource(other.address.clone()));
        }
        if importer.is_partial && self.hold.is_none() {
            return Err(Error::PauseStopsOthers);
        }
        self.require_no_sentinel().await?;
        self.check_roles().await?;
        self.paused = self.source.addresses();
        self.extend(LEASE).await?;
        progress.warn("paused every client that writes to the source, in all its databases");
        Ok(())
    }

    pub(crate) async fn renew(&mut self) -> Result<(), Error> {
        if self.time_left() + RENEWAL_INTERVAL > LEASE { Ok(()) } else { self.extend(LEASE).await }
    }

    /// Extends the pause beyond the cut-over. This must precede it, in case this process dies.
    pub(crate) async fn hold(&mut self) -> Result<(), Error> {
        self.check_roles().await?;
        // A replica can also attach while the others are being paused.
        loop {
            self.paused =
                self.source.addresses().into_iter().chain(self.replicas.clone()).collect();
            self.extend(self.hold.unwrap_or(DEFAULT_HOLD).max(LEASE)).await?;
            let n_paused = self.replicas.len();
            self.check_roles().await?;
            if self.replicas.len() == n_paused {
                return Ok(());
            }
        }
    }

    /// A pause also holds up Sentinel's PUBLISH, and the PING behind it. If that caused a failover
    /// and the cut-over failed, the old primary would acknowledge writes that are then lost.
    async fn require_no_sentinel(&mut self) -> Result<(), Error> {
        let ([server], false) = (&self.source.status.servers[..], self.source.is_cluster) else {
            return Ok(());
        };
        let (address, has_replicas) = (server.address.clone(), !server.info.replicas.is_empty());
        let count = command!["PUBSUB", "NUMSUB", SENTINEL_CHANNEL];
        let reply = self.source.server(&address).await?.call(count).await?;
        match reply.items() {
            [_, Reply::Integer(1..)] => Err(Error::PauseUnderSentinel),
            [] if has_replicas => Err(Error::unexpected("PUBSUB NUMSUB", &reply)),
            _ => Ok(()),
        }
    }

    /// Finds all replicas, and fails unless every server still has the role that it had.
    async fn check_roles(&mut self) -> Result<(), Error> {
        let source = &mut self.source;
        if source.refresh().await? || source.status.infos().any(|info| info.primary.is_some()) {
            return Err(Error::PauseIncomplete("the source's primaries have changed".to_owned()));
        }
        // The nodes of a cluster announce their addresses, and have no chains of replicas.
        let is_cluster = source.is_cluster;
        let listed = |info: &Info| if is_cluster { Vec::new() } else { info.replicas.clone() };
        let mut unchecked = source.cluster_replicas().await?;
        unchecked.extend(source.status.infos().flat_map(listed).chain(self.replicas.clone()));
        let mut checked = BTreeSet::new();
        while let Some(address) = unchecked.pop() {
            if !checked.insert(address.clone()) {
                continue;
            } else if checked.len() > MAX_REPLICAS {
                return Err(Error::PauseIncomplete(format!("there are over {MAX_REPLICAS}")));
            }
            let info = source.info(&address).await;
            let info = info.map_err(|error| Error::PauseIncomplete(error.to_string()))?;
            // From this machine, the address may also lead to an unrelated server.
            let is_related = |primary: &Info| primary.replication_id == info.replication_id;
            if info.primary.is_none() || !source.status.infos().any(is_related) {
                let cause = format!("{address} is not, or no longer, a replica of the source");
                return Err(Error::PauseIncomplete(cause));
            }
            unchecked.extend(listed(&info));
        }
        self.replicas = checked;
        Ok(())
    }

    pub(crate) fn ends_with_cut_over(&self) -> bool {
        self.hold == Some(Duration::ZERO)
    }

    /// Lets the writers go on.
    pub(crate) async fn release(&mut self) -> Result<(), Error> {
        // A cancelled call may have left its reply unread.
        self.source.disconnect();
        let unpause = timeout(MAX_RELEASE_WAIT, self.send(command!["CLIENT", "UNPAUSE"])).await;
        unpause.unwrap_or_else(|_| Err(Error::PauseRefused("no reply".to_owned())))?;
        (self.paused, self.until) = (Vec::new(), None);
        Ok(())
    }

    /// Fails if the pause has had a gap, in which clients may have written.
    async fn extend(&mut self, time: Duration) -> Result<(), Error> {
        let sent = since_boot();
        self.send(command!["CLIENT", "PAUSE", time.as_millis().to_string(), "WRITE"]).await?;
        if self.is_on() && self.time_left().is_zero() {
            return Err(Error::PauseLapsed);
        }
        // Redis never shortens a pause.
        self.until = self.until.max(Some(sent + time));
        Ok(())
    }

    /// Sends a command to every paused server, even if it fails on one.
    async fn send(&mut self, command: Command) -> Result<(), Error> {
        let mut result = Ok(());
        for address in &self.paused {
            let call = async { self.source.server(address).await?.call(command.clone()).await };
            result = result.and(match call.await {
                Ok(Reply::Error(cause)) => Err(Error::PauseRefused(cause)),
                other => other.map(drop),
            });
        }
        result
    }
}
