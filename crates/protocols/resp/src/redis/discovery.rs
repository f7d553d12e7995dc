//! Pure. Service discovery for clients that are configured for Redis Cluster or Sentinel. Both see
//! one primary without replicas: the address of the routers. See ADR 50.

mod cluster;
mod endpoint;
mod sentinel;

use core::net::SocketAddr;

use crate::Command;
use crate::commands::Id;

use super::CommandResult;
use super::subcommands::subcommand_help;
pub use cluster::key_slot;
pub use endpoint::{Endpoint, InvalidEndpoint};
pub use sentinel::check_not_sentinel_event;

/// How a router answers CLUSTER and SENTINEL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryConfig {
    /// Which clients get an answer.
    pub mode: DiscoveryMode,
    /// The address in the answers.
    pub announcement: Announcement,
    /// The service names that SENTINEL MASTERS lists. The other subcommands accept any name.
    pub sentinel_names: Vec<String>,
}

impl DiscoveryConfig {
    /// Creates the default configuration, with the service name of Sentinel's example file.
    pub fn new(announcement: Announcement) -> Self {
        Self { mode: DiscoveryMode::Auto, announcement, sentinel_names: vec!["mymaster".into()] }
    }
}

/// Which clients see a cluster or a Sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscoveryMode {
    /// All that ask, except those that are known to ask only in order to detect the server's mode.
    /// No client in a standalone database sees a cluster.
    Auto,
    /// As with `Auto`, but every client sees a cluster, and INFO reports one.
    Cluster,
    /// None.
    Off,
}

/// The address that clients are told to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Announcement {
    /// The router's end of the client's connection.
    LocalAddress,
    /// A Kubernetes Service, which outlives the router's pod. A connection to the loopback address
    /// comes from a port forward, whose client cannot reach the Service, and gets that address.
    Service(Endpoint),
    /// An address that the user has chosen.
    Fixed(Endpoint),
}

/// The commands that a client sends to any server, and whose success would change its mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Probes {
    Nothing,
    Cluster,
    ClusterAndSentinel,
}

impl Probes {
    /// Recognizes a client by a command of its handshake.
    fn revealed_by(id: Id, command: &Command) -> Self {
        let last = command.arg(command.len().saturating_sub(1)).unwrap_or_default();
        let is = |words: &[&str]| {
            command.len() == words.len() + 2
                && (1..).zip(words).all(|(position, word)| command.arg_is(position, word))
        };
        match id {
            Id::Client if is(&["SETINFO", "LIB-NAME"]) => match last {
                b"rueidis" | b"valkey" => Self::Cluster,
                _ if last.starts_with(b"SE.Redis") => Self::ClusterAndSentinel,
                _ => Self::Nothing,
            },
            Id::Client if is(&["SETNAME"]) && last.starts_with(b"redisinsight") => {
                Self::ClusterAndSentinel
            }
            // StackExchange.Redis, whose older versions do not send their name.
            Id::Config
                if is(&["GET"]) && matches!(last, b"replica-read-only" | b"slave-read-only") =>
            {
                Self::ClusterAndSentinel
            }
            _ => Self::Nothing,
        }
    }
}

/// The state that CLUSTER and SENTINEL need about one connection.
#[derive(Clone, Copy, Debug)]
pub struct Discovery {
    local_address: Option<SocketAddr>,
    probes: Probes,
}

impl Discovery {
    /// Creates the state of a connection to `local_address`, which a pipeline over HTTP lacks.
    pub const fn new(local_address: Option<SocketAddr>) -> Self {
        Self { local_address, probes: Probes::Nothing }
    }

    /// Notes what a command reveals about the client.
    pub fn observe(&mut self, id: Id, command: &Command) {
        self.probes = self.probes.max(Probes::revealed_by(id, command));
    }

    /// Executes CLUSTER or SENTINEL.
    ///
    /// # Errors
    /// Returns the text of the error reply. A client that must stay in standalone mode gets one
    /// that starts like that of a standalone Redis.
    pub fn execute(&self, id: Id, command: &Command, config: &DiscoveryConfig) -> CommandResult {
        if let Some(reason) = self.refusal(id, config.mode) {
            let start = match id {
                Id::Cluster => "ERR This instance has cluster support disabled",
                _ => "ERR unknown command 'sentinel'",
            };
            return Err(format!("{start}: {reason}").into());
        }
        if let Some(help) = subcommand_help(id, command) {
            return Ok(help);
        }
        let primary = self.endpoint(&config.announcement);
        let primary = primary.ok_or("ERR this connection has no address; use the Redis port")?;
        match id {
            Id::Cluster => cluster::execute(command, &primary),
            _ => sentinel::execute(command, &primary, &config.sentinel_names),
        }
    }

    fn refusal(&self, id: Id, mode: DiscoveryMode) -> Option<&'static str> {
        match (mode, id, self.probes) {
            (DiscoveryMode::Off, ..) => Some("the router runs with --discovery off"),
            (DiscoveryMode::Cluster, Id::Cluster, _)
            | (_, Id::Sentinel, Probes::Cluster)
            | (_, _, Probes::Nothing) => None,
            (_, Id::Cluster, _) => Some(
                "this client detects the server's mode; give it a single address, or run the \
                 router with --discovery cluster",
            ),
            _ => Some("this client detects the server's mode; connect it without a service name"),
        }
    }

    fn endpoint(&self, announcement: &Announcement) -> Option<Endpoint> {
        let is_loopback = self.local_address.is_some_and(|address| address.ip().is_loopback());
        match announcement {
            Announcement::Fixed(endpoint) => Some(endpoint.clone()),
            Announcement::Service(endpoint) if !is_loopback => Some(endpoint.clone()),
            Announcement::Service(_) | Announcement::LocalAddress => {
                self.local_address.map(Endpoint::from)
            }
        }
    }
}
