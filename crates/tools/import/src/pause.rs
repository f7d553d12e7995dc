//! Shell. Stops the writers of a source with CLIENT PAUSE WRITE during a cut-over.
//!
//! Until the cut-over is certain, the pause is a short lease that is renewed. So if this process
//! is killed or hangs, the writers go on by themselves.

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
use crate::url::SourceUrl;
use crate::wire::Reply;

const LEASE: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a source that has moved entirely stays paused by default.
const DEFAULT_HOLD: Duration = Duration::from_secs(600);
const MAX_RELEASE_WAIT: Duration = Duration::from_secs(5);

/// The pause of a source's writers. Pass it to [`Finish`](crate::Finish).
pub struct Pause {
    source: Source,
    /// How long the pause lasts after the cut-over.
    hold: Option<Duration>,
    /// Whether a server may have been paused.
    is_sent: bool,
    /// Until this time since boot, all servers are known to be paused.
    until: Option<Duration>,
}

impl Pause {
    /// Connects to the source, with the password and TLS settings in `options`, but does not pause
    /// it yet. After the cut-over, it stays paused for `hold`, which a partial import requires.
    ///
    /// # Errors
    /// The source is unavailable, or is a replica.
    pub async fn connect(
        url: &SourceUrl,
        options: &Options,
        hold: Option<Duration>,
    ) -> Result<Self, Error> {
        let source = connect(url, options).await?;
        if source.status.servers.iter().any(|server| server.info.primary.is_some()) {
            return Err(Error::NotTheSource(url.address.clone()));
        }
        Ok(Self { source, hold, is_sent: false, until: None })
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
        let is_followed =
            |id: &String| importer.checkpoint.values().any(|it| it.replication_id == *id);
        let mut servers = self.source.status.servers.iter();
        if let Some(other) = servers.find(|server| !is_followed(&server.info.replication_id)) {
            return Err(Error::NotTheSource(other.address.clone()));
        }
        if importer.is_partial && self.hold.is_none() {
            return Err(Error::PauseStopsOthers);
        }
        self.extend(LEASE).await?;
        progress.warn("paused every client that writes to the source, in all its databases");
        Ok(())
    }

    pub(crate) async fn renew(&mut self) -> Result<(), Error> {
        if self.time_left() + RENEWAL_INTERVAL > LEASE { Ok(()) } else { self.extend(LEASE).await }
    }

    /// Extends the pause beyond the cut-over. This must precede it, in case this process dies.
    pub(crate) async fn hold(&mut self) -> Result<(), Error> {
        self.extend(self.hold.unwrap_or(DEFAULT_HOLD).max(LEASE)).await
    }

    pub(crate) fn ends_with_cut_over(&self) -> bool {
        self.hold == Some(Duration::ZERO)
    }

    /// Lets the writers go on.
    pub(crate) async fn release(&mut self) -> Result<(), Error> {
        if !self.is_sent {
            return Ok(());
        }
        // A cancelled call may have left its reply unread.
        self.source.disconnect();
        let unpause = timeout(MAX_RELEASE_WAIT, self.send(command!["CLIENT", "UNPAUSE"])).await;
        unpause.unwrap_or_else(|_| Err(Error::PauseRefused("no reply".to_owned())))?;
        (self.is_sent, self.until) = (false, None);
        Ok(())
    }

    /// Fails if the pause has had a gap, in which clients may have written.
    async fn extend(&mut self, time: Duration) -> Result<(), Error> {
        let sent = since_boot();
        self.is_sent = true;
        self.send(command!["CLIENT", "PAUSE", time.as_millis().to_string(), "WRITE"]).await?;
        if self.is_on() && self.time_left().is_zero() {
            return Err(Error::PauseLapsed);
        }
        // Redis never shortens a pause.
        self.until = self.until.max(Some(sent + time));
        Ok(())
    }

    /// Sends a command to every server, even if it fails on one.
    async fn send(&mut self, command: Command) -> Result<(), Error> {
        let mut result = Ok(());
        for address in self.source.addresses() {
            let call = async { self.source.server(&address).await?.call(command.clone()).await };
            result = result.and(match call.await {
                Ok(Reply::Error(cause)) => Err(Error::PauseRefused(cause)),
                other => other.map(drop),
            });
        }
        result
    }
}
