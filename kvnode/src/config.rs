//! Pure. What a node is told at its start, every bound included.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use handoff::ClusterId;
use serde::{Deserialize, Serialize};
use store::{Durability, MAX_KEY_BYTES, StoreConfig};

use crate::Access;
use crate::ownership::RingSource;
use crate::transfer::{HandoffLimits, Rests};

/// Bytes in a mebibyte.
const MIB: usize = 1024 * 1024;

/// The configuration of one node process.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name in the ring, such as `kv-1`.
    pub name: String,
    /// The cluster that the server belongs to.
    pub cluster: ClusterId,
    /// Where everything is kept. A directory of another cluster or server is refused.
    pub data_dir: PathBuf,
    /// Where it listens, and where it reads the ring.
    pub addresses: Addresses,
    /// Where the server has several copies, those.
    pub copies: Option<CopiesConfig>,
    /// The command line without the program name. A host passes it on to its replicas.
    pub arguments: Vec<OsString>,
    /// The directory for the log files of replicas. Setting it makes this a host of `ringkv local`.
    pub replica_logs: Option<PathBuf>,
    /// Who may talk to it.
    pub access: Access,
    /// Whether the end of standard input ends the process, as of a child that must not outlive its
    /// parent.
    pub exit_with_stdin: bool,
    /// When a write may be answered, and how much memory and journal storage takes.
    pub store: StoreConfig,
    /// The longest value, in bytes.
    pub value_bytes_max: usize,
    /// The longest reply to one command, in bytes.
    pub reply_bytes_max: usize,
    /// RESP connections at a time; one more is told so and disconnected.
    pub clients_max: usize,
    /// Unsent answer bytes of one client from which on no more of its commands are executed.
    pub output_bytes_pause: usize,
    /// Bytes of commands that are read from one client meanwhile, for it may read only when it has
    /// sent everything.
    pub ahead_bytes_max: usize,
    /// How long a client that has sent so much may read nothing before it is disconnected.
    pub unread_wait: Duration,
    /// Commands without an answer and answers that are not read, in bytes, over all clients; then
    /// the client is disconnected that leaves the most unread.
    pub clients_bytes_max: usize,
    /// Bytes of writes that are not committed yet from which on commands wait.
    pub pending_bytes_max: usize,
    /// The bounds of handoffs.
    pub handoff: HandoffLimits,
    /// Shared by all servers that share processors.
    pub rests: Rests,
    /// How long a direct client's command may wait for a handoff.
    pub hold_wait: Duration,
    /// How long the end of the process may take.
    pub drain_wait: Duration,
}

impl Config {
    /// The documented defaults for this server: names, addresses and the directory have none.
    #[must_use]
    pub fn new(name: String, cluster: ClusterId, data_dir: PathBuf, addresses: Addresses) -> Self {
        Self {
            name,
            cluster,
            data_dir,
            addresses,
            copies: None,
            arguments: Vec::new(),
            replica_logs: None,
            access: Access::default(),
            exit_with_stdin: false,
            store: StoreConfig::small(Durability::Always),
            value_bytes_max: 16 * MIB,
            reply_bytes_max: 256 * MIB,
            clients_max: 10_000,
            output_bytes_pause: MIB,
            ahead_bytes_max: 128 * MIB,
            unread_wait: Duration::from_secs(30),
            clients_bytes_max: 1024 * MIB,
            pending_bytes_max: 64 * MIB,
            handoff: HandoffLimits::USUAL,
            rests: Rests::default(),
            hold_wait: Duration::from_secs(10),
            drain_wait: Duration::from_secs(8),
        }
    }

    /// The same for work on the directory alone: nothing listens.
    #[must_use]
    pub fn for_directory(name: String, cluster: ClusterId, data_dir: PathBuf) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let ring_source = RingSource::Coordinator(String::new());
        Self::new(
            name,
            cluster,
            data_dir,
            Addresses { resp: any, http: any, peer: any, ring_source },
        )
    }

    /// How long connections may take at the end; the rest brings everything to disk.
    pub(crate) fn connections_drain_wait(&self) -> Duration {
        self.drain_wait / 2
    }

    /// For how long of that commands are still read. Nobody is served until a leader has handed
    /// over, and a router whose machine has died never says that it is done.
    pub(crate) fn last_commands_wait(&self) -> Duration {
        const BEFORE_HANDOVER: Duration = Duration::from_millis(50);
        self.copies.as_ref().map_or(self.connections_drain_wait() / 2, |_| BEFORE_HANDOVER)
    }

    /// What the decoder of commands takes.
    pub(crate) fn decoder_limits(&self) -> resp::Limits {
        resp::Limits::for_values(self.value_bytes_max.max(MAX_KEY_BYTES))
    }
}

/// Where a copy belongs. Its directory is of no use anywhere else: it would bring other data, or
/// vote twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// The random id of all copies with one common log.
    pub group: u64,
    /// The name of its host.
    #[serde(default)]
    pub host: String,
}

/// What one of several copies of a server is told at its start. Where the others are it learns over
/// HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiesConfig {
    /// Where it listens for the others.
    pub address: SocketAddr,
    /// Which copy it is.
    pub seat: Seat,
    /// Without them a majority is asked before commands run, and no clock is trusted.
    pub uses_leases: bool,
}

/// Where a node listens, and where it reads the ring.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// Where routers and other RESP clients connect.
    pub resp: SocketAddr,
    /// Where health, metrics and administration are served.
    pub http: SocketAddr,
    /// Where other servers connect for handoffs.
    pub peer: SocketAddr,
    /// Where the committed ring document is read.
    pub ring_source: RingSource,
}
