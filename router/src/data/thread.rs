//! Shell. The context shared by all tasks on one data thread. Only this thread writes its counters,
//! though other threads read them.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use resp::Limits;
use resp::redis::{OwnDatabases, Session, TOO_MANY_CLIENTS, User, limits_before_auth};
use ring::{ClusterVersion, Feature, HashTags, KeyHash};
use shell::clock::Clock;
use tokio::sync::watch;
use tokio::time::Instant;
use transactions::WorkerId;

use crate::Config;
use crate::audit::KeyFilter;
use crate::commands::marked_read::KnownMarks;
use crate::commands::script_history::ScriptHistory;
use crate::commands::scripts::SharedScripts;
use crate::data::busy_poll::BusyPoll;
use crate::data::stall_clock::StallClock;
use crate::metrics::Counters;
use crate::metrics::users::UserMeter;
use crate::peers::Inbox;
use crate::peers::message::{ClientMessage, Receipt, Request, Response};
use crate::routing::table::ShardInfo;
use crate::state::RouterState;
use crate::user_clients::UserPermit;

/// During shutdown, a command may wait for a table change for the drain timeout divided by this, so
/// that its client gets a reply before the router exits.
const DRAIN_RETRY_DIVISOR: u32 = 8;

/// The state of a data thread, excluding its clients and shard connections.
pub(crate) struct Thread {
    /// The index among the data threads.
    pub(crate) number: usize,
    pub(crate) id: WorkerId,
    pub(crate) config: Arc<Config>,
    pub(crate) audited_keys: Option<KeyFilter>,
    pub(crate) router: Arc<RouterState>,
    /// Counters of this thread.
    pub(crate) counters: Arc<Counters>,
    pub(crate) user_meter: UserMeter,
    pub(crate) clock: Arc<dyn Clock>,
    /// Shared by all threads, because a client may load a script on one and run it on another.
    pub(crate) scripts: SharedScripts,
    pub(crate) script_history: RefCell<ScriptHistory>,
    pub(crate) marks: RefCell<KnownMarks>,
    pub(crate) busy_poll: BusyPoll,
    pub(crate) stall_clock: StallClock,
    routing_generation: Cell<u64>,
    /// The shards of the newest table.
    pub(crate) shards: watch::Sender<Vec<ShardInfo>>,
    /// The hash function of the newest table, for database 0.
    pub(crate) key_hash: Cell<KeyHash>,
    /// The cluster version, which is presumed to be the baseline until the first table arrives.
    pub(crate) version: Cell<ClusterVersion>,
    /// Whether the newest table says that the cluster is being restored.
    pub(crate) is_restoring: Cell<bool>,
    /// The largest value that a client may write, according to the newest table.
    pub(crate) max_value_bytes: Cell<usize>,
    /// The bytes that a client may use without asking the budget.
    pub(crate) allowance: Cell<usize>,
    next_client: Cell<u64>,
    /// Held during a CLIENT LIST, because each can take much memory before it has a reply.
    pub(crate) client_list_turn: tokio::sync::Mutex<()>,
    pub(crate) is_draining: Cell<bool>,
}

impl Thread {
    /// `number` is the thread's index among the data threads.
    pub(crate) fn new(
        number: usize,
        config: Arc<Config>,
        router: Arc<RouterState>,
        clock: Arc<dyn Clock>,
        scripts: SharedScripts,
    ) -> Self {
        Self {
            number,
            id: router.mail.id(number),
            audited_keys: KeyFilter::new(&config.options.audit_keys),
            max_value_bytes: Cell::new(config.value_bytes_max),
            config,
            counters: router.metrics.threads.get(number).cloned().unwrap_or_default(),
            allowance: Cell::new(router.budget.allowance(0)),
            router,
            clock,
            scripts,
            script_history: RefCell::default(),
            marks: RefCell::default(),
            user_meter: UserMeter::new(Instant::now()),
            busy_poll: BusyPoll::default(),
            stall_clock: StallClock::start_at(Instant::now()),
            routing_generation: Cell::new(0),
            shards: watch::Sender::default(),
            key_hash: Cell::new(KeyHash { hash_tags: HashTags::On, ..KeyHash::default() }),
            version: Cell::new(ClusterVersion::BASELINE),
            is_restoring: Cell::new(false),
            next_client: Cell::new(0),
            client_list_turn: tokio::sync::Mutex::default(),
            is_draining: Cell::new(false),
        }
    }

    /// Whether the cluster version allows the feature.
    #[inline]
    pub(crate) const fn allows(&self, feature: Feature) -> bool {
        self.version.get().allows(feature)
    }

    /// The databases to which a client is confined, and whether it has private channels.
    #[inline]
    pub(crate) fn databases_of(&self, session: &Session) -> Option<OwnDatabases> {
        let rights = session.rights();
        let set = rights.databases()?;
        // A channel that a rule grants is the shared one.
        let has_private_channels =
            self.config.options.private_channels && !rights.has_own_channels();
        Some(OwnDatabases { set, has_private_channels })
    }

    /// The current time on the [`StallClock`], which measures all timeouts of this thread.
    pub(crate) fn now(&self) -> Instant {
        self.stall_clock.now()
    }

    /// A counter that increases whenever routing changes.
    pub(crate) fn routing_generation(&self) -> u64 {
        self.routing_generation.get()
    }

    /// Signals a routing change. Each client then waits for its requests in flight before it sends
    /// more.
    pub(crate) fn reroute(&self) {
        self.routing_generation.set(self.routing_generation.get() + 1);
    }

    /// The decoder limits for a client, which are tighter before it authenticates.
    pub(crate) fn limits_for(&self, session: &Session) -> Limits {
        let mut limits = Limits::for_values(self.max_value_bytes.get());
        limits.max_command_bytes = limits.max_command_bytes.min(self.config.request_bytes_max());
        if session.is_locked() { limits_before_auth(limits) } else { limits }
    }

    /// The decoder limits for shard replies. An oversized one would close a connection that
    /// clients share, so their size is checked against the budget instead.
    pub(crate) fn reply_limits(&self) -> Limits {
        Limits { max_reply_bytes: usize::MAX, ..Limits::default() }
    }

    /// The ID for a RESP connection, which is unique across the routers of the cluster.
    pub(crate) fn next_connection_id(&self) -> u64 {
        self.router.peers.next_connection_id(self.number)
    }

    /// The worker on which a RESP connection belongs, unless that is this one.
    #[inline]
    pub(crate) fn destination(&self, client: u64) -> Option<usize> {
        let worker = self.router.peers.worker_for(client, self.router.active_workers.count());
        (worker != self.number).then_some(worker)
    }

    /// The ID for a client without a connection, which is unique only within the router.
    pub(crate) fn next_client_id(&self) -> u64 {
        let id = self.next_client.get();
        self.next_client.set(id + 1);
        // Striding keeps IDs unique across threads without synchronization.
        id * self.config.threads as u64 + self.number as u64 + 1
    }

    /// Takes the requests of other workers. Only the first call returns them.
    pub(crate) fn take_inbox(&self) -> Option<Inbox> {
        self.router.peers.take_inbox(self.number)
    }

    /// Sends a request to the workers that it concerns, on any router, and merges their responses.
    pub(crate) fn request(&self, request: Request) -> impl Future<Output = Response> + use<> {
        self.router.peers.request(request, Instant::now() + self.config.peer_timeout())
    }

    /// Like [`Self::request`], for one that takes access away. Unless the response `is_final`, it
    /// also waits for the routers that are cut off. Without logins, any client can simply return.
    pub(crate) async fn revoke(
        &self,
        request: Request,
        is_final: impl Fn(&Response) -> bool,
    ) -> Response {
        let RouterState { peers, accounts, .. } = &*self.router;
        if !accounts.are_required() {
            return self.request(request).await;
        }
        let misses_routers = |joined_at| accounts.stored.may_be_leased_before(joined_at);
        peers.revoke(request, self.config.peer_timeout(), misses_routers, is_final).await
    }

    /// Sends a message to the worker of a client on any router. It is queued before this returns,
    /// behind this thread's earlier messages to that client, even if the receipt is not awaited.
    pub(crate) fn deliver(
        &self,
        client: u64,
        message: ClientMessage,
    ) -> impl Future<Output = Receipt> + use<> {
        let response = self.request(Request::Deliver { client, message });
        async { response.await.receipt() }
    }

    /// Counts a new client. Returns false if there are `limit` clients already.
    pub(crate) fn register_client(&self, limit: usize) -> bool {
        let has_room = self.router.metrics.clients.fetch_add(1, Relaxed) < limit as u64;
        if has_room {
            self.counters.clients_accepted.add(1);
            self.update_allowance();
        } else {
            self.unregister_client();
        }
        has_room
    }

    /// Counts a connection that the client limit has kept out.
    pub(crate) fn count_refused_client(&self) {
        self.counters.clients_refused.add(1);
        self.counters.errors.observe(TOO_MANY_CLIENTS);
    }

    /// Counts a connection of a user who is logging in. An error says that the user has too many.
    pub(crate) fn register_login(&self, user: &User) -> Result<UserPermit, String> {
        let limit = self.config.options.max_user_clients.of(user).unwrap_or(usize::MAX);
        let name = &*user.name;
        self.router.user_clients.acquire(name, limit).ok_or_else(|| {
            self.counters.clients_refused.add(1);
            if let Some(times) = self.router.refusal_log.lock().record() {
                tracing::warn!(user = name, limit, times, "a user has too many connections");
            }
            format!(
                "too many connections: user {name} may have {limit} to each router; close some, \
                 or raise --max-user-clients (spec.limits)"
            )
        })
    }

    /// Adapts the allowance to the number of clients.
    pub(crate) fn update_allowance(&self) {
        let n_clients =
            usize::try_from(self.router.metrics.clients.load(Relaxed)).unwrap_or(usize::MAX);
        self.allowance.set(self.router.budget.allowance(n_clients));
    }

    /// Releases a client's share of the client limit.
    pub(crate) fn unregister_client(&self) {
        self.router.metrics.clients.fetch_sub(1, Relaxed);
    }

    /// How long a command may wait for a table change.
    pub(crate) fn retry_timeout(&self) -> Duration {
        let Config { retry_timeout, drain_timeout, .. } = *self.config;
        if self.is_draining.get() {
            retry_timeout.min(drain_timeout / DRAIN_RETRY_DIVISOR)
        } else {
            retry_timeout
        }
    }
}
