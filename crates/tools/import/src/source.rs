//! Shell. The source as a whole: finds its servers, and sends each command to the right one.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use resp::redis::{ErrorKind, NOTIFY_KEYSPACE_EVENTS};
use ring::DatabaseSet;

use crate::behavior::Behavior;
use crate::connection::{Command, Connection, Settings, command};
use crate::error::Error;
use crate::libraries::Libraries;
use crate::status::{self, Info, Route, Server, Status};
use crate::usage::Usage;
use crate::wire::Reply;

const MAX_REDIRECTIONS: usize = 5;
/// The longest chain of replicas between a followed server and its primary.
const MAX_REPLICA_CHAIN: usize = 8;
/// How many servers are asked for their statistics at once.
const MAX_CONCURRENT_SERVERS: usize = 16;
/// The COUNT of a SCAN, and the number of changed keys that are copied together.
pub(crate) const BATCH_KEYS: usize = 1_000;

/// After an error, call [`Source::disconnect`] before using the source again.
pub(crate) struct Source {
    pub(crate) settings: Settings,
    /// As of the last [`Source::refresh`].
    pub(crate) status: Status,
    /// False once a server has turned out not to know HPTTL.
    pub(crate) may_have_field_ttls: bool,
    /// The keys that the servers have evicted between the first refresh and the last.
    pub(crate) n_evicted: u64,
    /// The writes that they have counted in that time, in any database. A save hides some.
    pub(crate) n_writes: u64,
    /// Whether their counters rule out any write in that time.
    pub(crate) is_unchanged: bool,
    /// The server that is asked for the members of a cluster.
    contact: String,
    pub(crate) is_cluster: bool,
    connections: BTreeMap<String, Connection>,
}

impl Source {
    pub(crate) async fn connect(address: &str, settings: Settings) -> Result<Self, Error> {
        let mut connection = Connection::open(address, &settings).await?;
        let mut source = Self {
            settings,
            status: Status::default(),
            may_have_field_ttls: true,
            n_evicted: 0,
            n_writes: 0,
            is_unchanged: true,
            contact: address.to_owned(),
            is_cluster: connection.info().await?.is_cluster,
            connections: BTreeMap::from([(address.to_owned(), connection)]),
        };
        source.refresh().await?;
        Ok(source)
    }

    /// Closes all connections. The contact may have failed, so the next primary takes its place.
    pub(crate) fn disconnect(&mut self) {
        self.connections.clear();
        let mut addresses = self.status.servers.iter().map(|server| &server.address);
        let next = addresses.clone().find(|address| **address > self.contact);
        if let Some(next) = next.or_else(|| addresses.next()) {
            self.contact = next.clone();
        }
    }

    /// Reads the status of every server. Returns whether the layout has changed.
    pub(crate) async fn refresh(&mut self) -> Result<bool, Error> {
        let address = self.contact.clone();
        let mut servers = if self.is_cluster {
            status::primaries(&self.cluster_nodes(&address).await?, &address)
        } else {
            vec![Server { address, ..Server::default() }]
        };
        if servers.is_empty() {
            return Err(Error::unexpected("CLUSTER NODES", &Reply::Null));
        }
        for server in &mut servers {
            server.info = self.info(&server.address).await?;
            server.info.select(&self.settings.databases);
        }
        for Server { address, info, .. } in &servers {
            let before = self.status.servers.iter().find(|it| it.address == *address);
            let Some(Server { info: before, .. }) = before else {
                self.is_unchanged &= self.status.servers.is_empty();
                continue;
            };
            if info.has_lost_keys(before) {
                return Err(Error::SourceLostKeys(address.clone()));
            }
            let n_evicted = info.evicted_keys.saturating_sub(before.evicted_keys);
            self.n_evicted = self.n_evicted.saturating_add(n_evicted);
            let counts = info.unsaved_changes.zip(before.unsaved_changes);
            let n_writes = counts.map_or(0, |(now, before)| now.saturating_sub(before));
            self.n_writes = self.n_writes.saturating_add(n_writes);
            self.is_unchanged &= info.is_unchanged_since(before);
        }
        let before = std::mem::replace(&mut self.status, Status { servers });
        let has_changed = !self.status.has_layout_of(&before);
        // A new process may run a newer version.
        self.may_have_field_ttls |= has_changed;
        Ok(has_changed)
    }

    pub(crate) async fn info(&mut self, address: &str) -> Result<Info, Error> {
        self.server(address).await?.info().await
    }

    /// Fails if a SCAN alone can miss keys: on a replica that is not connected to its primary, or
    /// while a slot is being migrated.
    pub(crate) async fn require_complete_scan(&mut self) -> Result<(), Error> {
        if let Some(server) = self.status.servers.iter().find(|it| it.info.is_link_down) {
            return Err(Error::out_of_sync(server.address.clone()));
        }
        for address in self.addresses() {
            if self.is_cluster && status::is_migrating(&self.cluster_nodes(&address).await?) {
                return Err(Error::SlotMigration);
            }
        }
        Ok(())
    }

    /// The current replication offset of each server or, for a replica, that of its primary.
    pub(crate) async fn primary_offsets(&mut self) -> Result<Vec<u64>, Error> {
        let mut offsets = Vec::new();
        for address in self.addresses() {
            let mut info = self.info(&address).await?;
            let replication_id = info.replication_id.clone();
            for _ in 0..MAX_REPLICA_CHAIN {
                let Some(primary) = &info.primary else { break };
                info = self.info(primary).await?;
            }
            // Offsets are comparable only within one replication history.
            if info.primary.is_some() || info.replication_id != replication_id {
                return Err(Error::out_of_sync(address));
            }
            offsets.push(info.offset);
        }
        Ok(offsets)
    }

    /// The function libraries. All primaries of a cluster normally have the same.
    pub(crate) async fn function_libraries(&mut self) -> Result<Libraries, Error> {
        let mut libraries = Libraries::default();
        for address in self.addresses() {
            let list = command!["FUNCTION", "LIST", "WITHCODE"];
            libraries.add(&self.server(&address).await?.call(list).await?)?;
        }
        libraries.compile().await
    }

    /// Asks every server which commands it has run, including the replicas of a cluster. Each gets
    /// a connection of its own, so that a failure does not affect the import.
    pub(crate) async fn usage(&mut self) -> Result<Usage, Error> {
        let addresses = [self.addresses(), self.cluster_replicas().await?].concat();
        let settings = &self.settings;
        let requests = stream::iter(addresses).map(|address| async move {
            let ask = command!["INFO", "commandstats"];
            let reply = async { Connection::open(&address, settings).await?.call(ask).await };
            let reply = reply.await.ok();
            (address, reply)
        });
        let mut replies = requests.buffered(MAX_CONCURRENT_SERVERS);
        let mut usage = Usage::default();
        while let Some((address, reply)) = replies.next().await {
            usage.add(address, reply.as_ref());
        }
        Ok(usage)
    }

    /// The working replicas of a Redis Cluster. Any other source has none.
    pub(crate) async fn cluster_replicas(&mut self) -> Result<Vec<String>, Error> {
        let Some(contact) = self.is_cluster.then(|| self.contact.clone()) else {
            return Ok(vec![]);
        };
        Ok(status::replicas(&self.cluster_nodes(&contact).await?, &contact))
    }

    /// Returns the selected keys of one page of a server, and the cursor of the next page, if any.
    pub(crate) async fn scan(
        &mut self,
        address: &str,
        database: u32,
        cursor: Bytes,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Error> {
        let scan = self.settings.only.scan_command(cursor);
        let server = self.server(address).await?;
        server.select(database).await?;
        let reply = server.call(scan).await?;
        if let [Reply::Text(next), Reply::Array(keys)] = reply.items()
            && let Some(keys) = keys.iter().map(|key| key.text().cloned()).collect()
        {
            return Ok((self.settings.only.filter(keys)?, (next != "0").then(|| next.clone())));
        }
        Err(Error::unexpected("SCAN", &reply))
    }

    /// The cluster's databases that get keys, or that have been selected by their numbers.
    pub(crate) fn used_targets(&self) -> DatabaseSet {
        let has_keys = |database: &u32| self.status.sum(|it| it.keys.get(database).copied()) > 0;
        let is_used = |database: &u32| !self.settings.databases.is_all() || has_keys(database);
        let used = self.status.databases().into_iter().filter(is_used);
        used.filter_map(|database| u8::try_from(self.settings.target(database)?).ok()).collect()
    }

    /// Reads the settings on which the source's applications may depend.
    pub(crate) async fn behavior(&mut self) -> Result<Behavior, Error> {
        let infos = || self.status.infos();
        let mut behavior = Behavior {
            version: infos().map(|info| info.version).min().unwrap_or_default(),
            unknown_release: infos().find_map(|info| info.unknown_release.clone()),
            importer: self.settings.user.clone(),
            is_cluster: self.is_cluster,
            has_valkey_dialect: infos().any(|info| info.has_valkey_dialect),
            flags: Some(Vec::new()),
            policy: infos().find_map(|info| info.policy.clone()),
            users: Some(BTreeSet::new()),
            selected: self.settings.databases.targets(),
            used: self.used_targets(),
            ..Behavior::default()
        };
        behavior.has_json = self.has_json_commands().await?;
        for address in self.addresses() {
            let server = self.server(&address).await?;
            let flags = server.call(command!["CONFIG", "GET", NOTIFY_KEYSPACE_EVENTS]).await?;
            behavior.add_replies(&flags, &server.call(command!["ACL", "LIST"]).await?);
        }
        Ok(behavior)
    }

    /// Whether the source has the JSON commands. This is Dapr's probe, which needs no permission,
    /// and also works on a server that lists no modules.
    async fn has_json_commands(&mut self) -> Result<bool, Error> {
        let contact = self.contact.clone();
        let reply = self.server(&contact).await?.call(command!["JSON.GET"]).await?;
        let Reply::Error(text) = reply else { return Ok(true) };
        Ok(ErrorKind::of(text) != ErrorKind::UnknownCommand)
    }

    /// Sends each command to the owner of the key that it is paired with, following redirections.
    /// Returns the replies in the order of the commands.
    pub(crate) async fn on_keys(
        &mut self,
        database: u32,
        commands: &[(&Bytes, Command)],
    ) -> Result<Vec<Reply>, Error> {
        let mut replies = vec![Reply::Null; commands.len()];
        let mut routed: BTreeMap<Route, Vec<usize>> = BTreeMap::new();
        for (index, (key, _)) in commands.iter().enumerate() {
            let route = Route { address: self.status.owner(key).to_owned(), is_asking: false };
            routed.entry(route).or_default().push(index);
        }
        for _ in 0..=MAX_REDIRECTIONS {
            for (Route { address, is_asking }, indexes) in std::mem::take(&mut routed) {
                let mut pipeline = Vec::new();
                for &index in &indexes {
                    pipeline.extend(is_asking.then(|| command!["ASKING"]));
                    pipeline.push(commands[index].1.clone());
                }
                let server = self.server(&address).await?;
                server.select(database).await?;
                let all = server.pipeline(&pipeline).await?.into_iter();
                let n_asking = usize::from(is_asking);
                for (index, reply) in
                    indexes.into_iter().zip(all.skip(n_asking).step_by(n_asking + 1))
                {
                    if let Reply::Error(error) = &reply
                        && let Some(route) = status::redirection(error, &address)
                    {
                        routed.entry(route).or_default().push(index);
                    }
                    replies[index] = reply;
                }
            }
        }
        match routed.into_keys().next() {
            None => Ok(replies),
            Some(Route { address, .. }) => {
                Err(Error::SourceUnavailable { address, cause: "too many redirections".to_owned() })
            }
        }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.status.servers.iter().map(|server| server.address.clone()).collect()
    }

    async fn cluster_nodes(&mut self, address: &str) -> Result<String, Error> {
        match self.server(address).await?.call(command!["CLUSTER", "NODES"]).await? {
            Reply::Text(nodes) => Ok(String::from_utf8_lossy(&nodes).into_owned()),
            other => Err(Error::unexpected("CLUSTER NODES", &other)),
        }
    }

    pub(crate) async fn server(&mut self, address: &str) -> Result<&mut Connection, Error> {
        Ok(match self.connections.entry(address.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Connection::open(address, &self.settings).await?),
        })
    }
}
