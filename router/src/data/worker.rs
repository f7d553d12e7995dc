//! Shell. A data thread's worker, which installs routing tables and resolves keys to connections.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::LocalBoxFuture;
use renaming::Rename;
use resp::redis::{DiscoveryMode, EventClasses, InfoFields, Sampler, ServerInfo, TopicKind};
use resp::{Command, Value};
use ring::{ClusterVersion, Point, RangeSet, RingRange};
use router_protocol::RequestContext;
use router_protocol::settings::NOTIFICATIONS;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::accounts::Directory;
use crate::audit::Reason;
use crate::console::statistics;
use crate::data::cancellation::cancel_clients;
use crate::data::client::Client;
use crate::data::messaging::Messaging;
use crate::data::monitors::Monitors;
use crate::data::thread::Thread;
use crate::data::transactions::{Deliver, Transactions};
use crate::data::upstream::{Destination, Upstream};
use crate::error_replies::tls_cause;
use crate::metrics::info::Totals;
use crate::routing::table::{Owner, ShardIndex, Table};
use crate::routing::value_limit::ValueLimit;
use crate::routing::wait_reason::WaitReason;

/// A worker serves no client with users that it applied longer ago. It is less than the margin for
/// which other routers wait beyond a lease.
const MAX_USERS_AGE_MICROS: u64 = 500_000;

pub(crate) struct ResolvedOwner {
    /// The shard's index in the table.
    pub(crate) shard: ShardIndex,
    pub(crate) upstream: Rc<Upstream>,
    /// The range of the table that contains the point.
    pub(crate) range: RingRange,
}

/// Starts a RENAME in a database. A function pointer avoids a module cycle: a rename submits its
/// steps to the worker as a client does.
pub(crate) type SpawnRename = fn(Command, u8, Destination, Rc<Worker>);
/// Likewise starts a FUNCTION command, or without one a read of the catalog of functions.
pub(crate) type SpawnCatalogTask = fn(Option<(Command, RequestContext)>, Destination, Rc<Worker>);
/// Likewise executes a command in a database.
pub(crate) type CallIn = fn(u8, Command, &Rc<Worker>) -> CallReply<'_>;
pub(crate) type CallReply<'a> = LocalBoxFuture<'a, Result<Value, String>>;

/// The clients, shard connections and routing table of one data thread.
pub(crate) struct Worker {
    pub(crate) thread: Rc<Thread>,
    pub(crate) spawn_rename: SpawnRename,
    pub(crate) spawn_catalog_task: SpawnCatalogTask,
    pub(crate) call_in: CallIn,
    pub(crate) messaging: Rc<Messaging>,
    pub(crate) monitors: Rc<Monitors>,
    pub(crate) transactions: Rc<Transactions>,
    table: RefCell<Arc<Table>>,
    upstreams: RefCell<Vec<Rc<Upstream>>>,
    /// Connections to shards that have moved or left, kept until their pending requests finish.
    retired: RefCell<Vec<Rc<Upstream>>>,
    clients: RefCell<BTreeMap<u64, Rc<Client>>>,
    client_gone: Notify,
    sampler: RefCell<Sampler>,
    /// The users that were last applied to the clients.
    users: RefCell<Directory>,
    /// When they must be applied again before a client is served, in the stall clock's elapsed
    /// microseconds.
    users_due_micros: Cell<u64>,
}

impl Worker {
    pub(crate) fn new(
        thread: Thread,
        spawn_rename: SpawnRename,
        spawn_catalog_task: SpawnCatalogTask,
        call_in: CallIn,
        deliver: Deliver,
    ) -> Rc<Self> {
        let thread = Rc::new(thread);
        Rc::new(Self {
            messaging: Messaging::new(Rc::clone(&thread)),
            monitors: Monitors::new(Rc::clone(&thread)),
            transactions: Transactions::new(Rc::clone(&thread), deliver),
            users: RefCell::new(thread.router.accounts.directory()),
            users_due_micros: Cell::new(0),
            thread,
            spawn_rename,
            spawn_catalog_task,
            call_in,
            table: RefCell::default(),
            upstreams: RefCell::default(),
            retired: RefCell::default(),
            clients: RefCell::default(),
            client_gone: Notify::new(),
            sampler: RefCell::default(),
        })
    }

    /// Looks up the owner of `point`. With `trust_table`, fails if its range is marked frozen.
    pub(crate) fn owner(
        &self,
        point: Point,
        trust_table: bool,
    ) -> Result<ResolvedOwner, WaitReason> {
        let table = self.table.borrow();
        let expected = match table.owners.entry(point) {
            Some((_, Owner::Claimed { frozen: true, .. })) if trust_table => {
                return Err(WaitReason::Frozen);
            }
            Some((range, Owner::Claimed { shard, .. })) => {
                let upstream = self.upstreams.borrow().get(*shard as usize).cloned();
                let owned =
                    upstream.map(|upstream| ResolvedOwner { shard: *shard, upstream, range });
                return owned.ok_or(WaitReason::Unowned(None));
            }
            Some((_, Owner::Expected(shard))) => self.describe(*shard),
            None => None,
        };
        Err(WaitReason::Unowned(expected))
    }

    /// The current routing table. It must not be held across an `await`.
    pub(crate) fn table(&self) -> Ref<'_, Table> {
        Ref::map(self.table.borrow(), Arc::as_ref)
    }

    /// The ranges that a shard claims.
    pub(crate) fn claimed_ranges(&self, index: ShardIndex) -> RangeSet {
        let is_own =
            |owner: &Owner| matches!(owner, Owner::Claimed { shard, .. } if *shard == index);
        self.table().owners.ranges_where(is_own)
    }

    /// Names a shard in an error, and says so if TLS keeps the router from reaching it.
    #[cold]
    fn describe(&self, shard: ShardIndex) -> Option<String> {
        let upstream = Rc::clone(self.upstreams.borrow().get(shard as usize)?);
        Some(format!("{}{}", upstream.shard(), tls_cause(upstream.tls_failure().as_deref())))
    }

    pub(crate) fn has_several_shards(&self) -> bool {
        self.table.borrow().shards.len() > 1
    }

    pub(crate) fn knows_shards(&self) -> bool {
        !self.table.borrow().shards.is_empty()
    }

    pub(crate) fn abandoned_renames(&self) -> Vec<Rename> {
        self.table.borrow().abandoned_renames.clone()
    }

    /// Switches to a new routing table, keeping the connections to unchanged shards.
    pub(crate) fn install(&self, table: Arc<Table>) {
        let version = table.document.as_ref().map(|ring| ring.version());
        self.thread.version.set(version.unwrap_or(ClusterVersion::BASELINE));
        version.into_iter().for_each(|it| self.thread.router.accounts.stored.set_version(it));
        self.thread.is_restoring.set(table.is_restoring);
        let max_value_bytes = ValueLimit::of(&self.thread.config).for_clients(&table);
        if self.thread.max_value_bytes.replace(max_value_bytes) != max_value_bytes {
            self.clients.borrow().values().for_each(|client| client.update_limits());
        }
        self.thread.router.settings.install(&table);
        self.messaging.install(&table);
        self.transactions.install(&table);
        if self.table.borrow().has_same_routes(&table) {
            self.table.replace(table);
            return;
        }
        let mut old = self.upstreams.take();
        let same_cluster = self.table.borrow().cluster_id == table.cluster_id;
        let upstreams = table.shards.iter().map(|shard| {
            let known = old.iter().position(|upstream| same_cluster && upstream.shard() == shard);
            match known {
                Some(position) => old.swap_remove(position),
                None => {
                    let (cluster, thread) =
                        (Arc::clone(&table.cluster_id), Rc::clone(&self.thread));
                    Upstream::start(shard.clone(), cluster, thread, false)
                }
            }
        });
        let upstreams = upstreams.collect();
        self.upstreams.replace(upstreams);
        self.thread.key_hash.set(table.key_hash());
        self.thread.shards.send_replace(table.shards.clone());
        self.table.replace(table);
        self.thread.reroute();
        self.retire(old);
        let is_stalled = |client: &&Rc<Client>| client.state.borrow().retry.is_stalled();
        self.clients.borrow().values().filter(is_stalled).for_each(|client| client.wake());
    }

    /// Closes each shard connection once it has no pending requests.
    pub(crate) fn close_upstreams(&self) {
        self.messaging.stop();
        self.transactions.stop();
        self.retire(self.upstreams.take());
    }

    fn retire(&self, upstreams: Vec<Rc<Upstream>>) {
        let table = self.table.borrow();
        for upstream in &upstreams {
            upstream.retire(!self.thread.is_draining.get() && table.lists(upstream.shard()));
        }
        drop(table);
        self.retired.borrow_mut().extend(upstreams);
    }

    /// Whether the router is shutting down and all shard connections have closed.
    pub(crate) fn is_stopped(&self) -> bool {
        let is_disconnected =
            self.upstreams.borrow().is_empty() && self.retired.borrow().is_empty();
        self.thread.is_draining.get() && is_disconnected
    }

    /// The shard connections, in table order.
    pub(crate) fn upstreams(&self) -> Vec<Rc<Upstream>> {
        self.upstreams.borrow().clone()
    }

    /// Enforces the timeouts of all shard connections, applies changed users to the clients, and
    /// samples statistics for INFO.
    pub(crate) fn tick(&self) {
        self.apply_users();
        self.thread.user_meter.tick(Instant::now(), &self.thread.counters.users);
        if invariant::is_enabled() {
            self.clients.borrow().values().for_each(|client| client.check_invariants());
        }
        self.retired.borrow_mut().retain(|upstream| !upstream.is_finished());
        let mut upstreams = self.upstreams();
        upstreams.extend(self.retired.borrow().iter().cloned());
        let now = self.thread.now();
        for upstream in &upstreams {
            let is_busy = self.table.borrow().is_busy(upstream.shard());
            if is_busy {
                upstream.restart_timeouts(now);
            } else {
                upstream.check_timeouts(now);
                upstream.acknowledge(now);
            }
        }
        self.messaging.tick(now);
        self.transactions.tick(now);
        self.thread.update_allowance();
        let Thread { router, clock, .. } = &*self.thread;
        let metrics = &router.metrics;
        let commands = metrics.sum(|of| &of.commands);
        let bytes = statistics::sum(&metrics.statistics(), |shard| shard.stored.bytes);
        self.sampler.borrow_mut().record(clock.monotonic(), commands, bytes);
    }

    /// Returns the time for a client's next commands. If ticks have been missed, as after the
    /// process was suspended, it first applies the users.
    #[inline]
    pub(crate) fn start_serving(&self) -> Instant {
        let now = self.thread.now();
        if self.thread.stall_clock.elapsed_micros() >= self.users_due_micros.get() {
            self.apply_users();
        }
        now
    }

    /// Applies the users to the clients, if they have changed.
    pub(crate) fn apply_users(&self) {
        let router = &self.thread.router;
        self.users_due_micros.set(self.thread.stall_clock.elapsed_micros() + MAX_USERS_AGE_MICROS);
        let users = router.accounts.directory();
        let previous = self.users.replace(users.clone());
        if previous.is_same(&users) {
            return;
        }
        if self.thread.number == 0 && !Arc::ptr_eq(&previous.file, &users.file) {
            router.accounts.stored.replace(&previous.file, &users.file);
            router.metrics.audit.record_reload(&previous.file, &users.file);
        }
        if self.thread.number == 0
            && previous.lease.is_some()
            && router.accounts.stored.lack_lease()
        {
            tracing::warn!(
                "the stored users cannot log in until this router again reaches both their shard \
                 and the one that relays messages between routers"
            );
        }
        let mut removed = Vec::from_iter(self.clients.borrow().values().cloned());
        removed.retain(|client| !client.apply_users());
        let busy = removed.iter().filter_map(|client| client.id_if_busy());
        cancel_clients(busy.collect(), &self.table(), &self.thread);
    }

    /// Registers a client, so that it is woken on table changes and at shutdown.
    pub(crate) fn register_client(&self, id: u64, client: &Rc<Client>) {
        self.clients.borrow_mut().insert(id, Rc::clone(client));
    }

    pub(crate) fn unregister_client(&self, id: u64) {
        self.clients.borrow_mut().remove(&id);
        self.client_gone.notify_one();
    }

    /// The client with this ID, if it has a RESP connection that has not closed.
    pub(crate) fn connection(&self, id: u64) -> Option<Rc<Client>> {
        self.clients.borrow().get(&id).filter(|client| client.is_connected()).cloned()
    }

    /// The clients whose RESP connections have not closed, oldest first.
    pub(crate) fn connections(&self) -> Vec<Rc<Client>> {
        self.clients.borrow().values().filter(|client| client.is_connected()).cloned().collect()
    }

    pub(crate) async fn wait_for_clients(&self) {
        while !self.clients.borrow().is_empty() {
            self.client_gone.notified().await;
        }
    }

    /// Starts the drain: each client is closed as soon as it is idle.
    pub(crate) fn drain_clients(&self) {
        self.thread.is_draining.set(true);
        self.clients.borrow().values().for_each(|client| client.wake());
    }

    /// Stops reading from all clients, including busy ones.
    pub(crate) fn stop_reading_clients(&self) {
        for client in self.clients.borrow().values() {
            client.state.borrow_mut().connection.stop_reading();
            client.wake();
        }
    }

    /// Collects the data that INFO and TIME report to a client that has selected `database`.
    pub(crate) fn server_info(&self, database: u8) -> ServerInfo {
        let table = self.table.borrow();
        let Thread { config, router, clock, .. } = &*self.thread;
        let metrics = &router.metrics;
        let totals = metrics.totals();
        let (stored, _) = statistics::totals(&metrics.statistics());
        let eviction = statistics::eviction(&metrics.statistics());
        ServerInfo {
            unix_micros: clock.unix_micros(),
            slow_threshold_micros: Some(router.settings.slow_threshold_micros()),
            process_id: std::process::id(),
            port: config.resp_address.port(),
            uptime_seconds: clock.monotonic().as_secs(),
            connected_clients: metrics.clients.load(Relaxed),
            blocked_clients: router.blocked_clients.count(),
            topics: TopicKind::ALL.map(|kind| metrics.sum(|of| &of.topics[kind as usize])),
            max_clients: config.clients_max as u64,
            total_connections: totals.connections,
            total_commands: totals.commands,
            max_value_bytes: self.thread.max_value_bytes.get() as u64,
            keyspace: stored.databases,
            is_loading: table.is_restoring,
            is_cluster: config.discovery.mode == DiscoveryMode::Cluster,
            stored_bytes: stored.bytes,
            rejected_connections: totals.rejected_connections,
            evicted_clients: totals.evicted_clients,
            keyspace_hits: totals.keyspace_hits,
            keyspace_misses: totals.keyspace_misses,
            expired_keys: totals.expired_keys,
            database,
            notified_classes: EventClasses(router.settings.get(&NOTIFICATIONS, database) as u16),
            has_documents: router.settings.documents().contains(database),
            evicted_keys: totals.evicted_keys,
            max_stored_bytes: eviction.max_bytes,
            eviction_policies: eviction.policies,
            followers: table.replication.followers,
            quorum_followers: table.replication.quorum_followers,
            syncs_writes: table.replication.syncs_writes,
            sampler: *self.sampler.borrow(),
            process_usage: Some(shard_api::process_usage),
            extra_fields: self.extra_info_fields(&totals, database),
            ..ServerInfo::default()
        }
    }

    /// The fields of INFO that only routers have, by section.
    fn extra_info_fields(&self, totals: &Totals, database: u8) -> Vec<(&'static str, InfoFields)> {
        let table = self.table.borrow();
        let router = &self.thread.router;
        let metrics = &router.metrics;
        let connected = self.upstreams.borrow().iter().filter(|up| up.is_connected()).count();
        let run_id = format!("{:040x}", router.run_id);
        let server = vec![("run_id", run_id), ("ringkv_role", "router".to_owned())];
        let mut stats = vec![
            (
                "total_error_replies",
                totals.errors().map(|(_, count)| count).sum::<u64>().to_string(),
            ),
            ("total_net_input_bytes", totals.input_bytes.to_string()),
            ("total_net_output_bytes", totals.output_bytes.to_string()),
        ];
        let refusals = Reason::ALL.into_iter().zip(totals.refusals);
        stats.extend(refusals.map(|(reason, count)| (reason.info_field(), count.to_string())));
        stats.extend(metrics.transaction_counts().map(|(field, count)| (field, count.to_string())));
        let clients =
            vec![("tracking_clients", metrics.sum(|of| &of.tracking_clients).to_string())];
        stats.push(("tracking_total_items", metrics.sum(|of| &of.tracked_keys).to_string()));
        stats.push(("tracking_total_prefixes", metrics.sum(|of| &of.tracked_prefixes).to_string()));
        let errors = totals.errors().filter(|(_, count)| *count > 0);
        let errors = errors.map(|(field, count)| (field, format!("count={count}"))).collect();
        let cluster = vec![
            ("ringkv_servers", table.shards.len().to_string()),
            ("ringkv_servers_connected", connected.to_string()),
            ("ringkv_ring_epoch", table.ring_epoch.to_string()),
            ("ringkv_transactions_enabled", "1".to_owned()),
        ];
        let mut memory = vec![("mem_clients_normal", router.budget.bytes().to_string())];
        if let ValueLimit::Fixed(n_bytes) = ValueLimit::of(&self.thread.config) {
            memory.push(("ringkv_fixed_max_value_bytes", n_bytes.to_string()));
        }
        let is_filled = table.is_restoring || router.settings.closed().to_writes.contains(database);
        let limits = &self.thread.config.options.max_database_bytes;
        let free = crate::quotas::free_bytes(database, limits, &metrics.statistics());
        let free = free.filter(|_| !is_filled);
        memory.extend(free.map(|n_bytes| ("ringkv_database_free_bytes", n_bytes.to_string())));
        vec![
            ("server", server),
            ("clients", clients),
            ("memory", memory),
            ("stats", stats),
            ("errorstats", errors),
            ("cluster", cluster),
        ]
    }
}
