//! Tests of a Raft group whose replicas run on threads of this process.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread::Scope;
use std::time::Duration;

use consensus::{LeaseDuration, Message, MessageType};
use engine::{Change, ColumnFamily, DiskVolume, Engine as _, OnFailure};
use handoff::ClusterId;
use net::link::Link;
use net::{StreamListener, Tls};
use parking_lot::Mutex;
use shard_api::{Membership, ReplicaState};
use store::Store;
use testkit::until;
use tls::Mode;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::keepalive::{Keepalive, KeepaliveSender};
use super::links::{Event, Links};
use super::raft_loop::{RaftLoop, ShutdownTokens};
use super::storage::{ReplicaStorage, ReplicatedEngine};
use super::wire::Frame;
use super::*;
use crate::admin::ReplicaApi;
use crate::config::ReplicaAssignment;
use crate::encryption::TLS_REQUIRED;
use crate::tests::certificates::Certificates;

struct TestReplica {
    config: Config,
    replication: ReplicaConfig,
    listener: TcpListener,
    api: ReplicaApi,
    engine: Mutex<Option<Arc<ReplicatedEngine>>>,
    /// `+` for each outbound connection that was established, and `-` for each that was lost.
    connections: Mutex<String>,
}

fn on_failure() -> OnFailure {
    Arc::new(|error| panic!("the store failed: {error}"))
}

impl TestReplica {
    fn new(host: &str, dir: &Path, tls: Tls) -> Self {
        let mut config = Config::for_directory("kv".into(), ClusterId(1), dir.join(host));
        (config.access.tls, config.store.disk_reserve_bytes) = (tls, 0);
        config.store.durability = store::Durability::EverySec;
        // An unoptimized leader on a busy machine can stall for longer than the default lease.
        config.lease = Some(LeaseDuration::MAX);
        let listener = app::listen(config.addresses.peer, "replication", "--copy").unwrap();
        let assignment = ReplicaAssignment { group: 1, host: host.to_owned() };
        let address = listener.local_addr().unwrap();
        let replication = ReplicaConfig { address, assignment, uses_leases: true };
        let (api, (engine, connections)) = (ReplicaApi::new(Membership::default()), <_>::default());
        Self { config, replication, listener, api, engine, connections }
    }

    /// A spelling of the loopback address that needs resolving, and so gets TCP instead of a pipe.
    fn address(&self) -> String {
        format!("127.1:{}", self.replication.address.port())
    }

    fn bootstrap(&self) {
        let (dir, store) = (&self.config.data_dir, self.config.store);
        drop(Store::open(dir, store).unwrap());
        let assignment = self.replication.assignment.clone();
        ReplicaStorage::bootstrap(&DiskVolume::new(dir), assignment, store, &on_failure()).unwrap();
    }

    /// Runs the replica until `stop` is cancelled, and restarts it where a process re-executes.
    fn start<'a>(&'a self, scope: &'a Scope<'a, '_>, stop: &'a CancellationToken) {
        scope.spawn(move || {
            while !stop.is_cancelled() {
                app::runtime().unwrap().block_on(stop.run_until_cancelled(self.run()));
            }
        });
    }

    async fn run(&self) {
        let Self { config, replication, api, .. } = self;
        self.engine.lock().take();
        let volume = Arc::new(DiskVolume::new(&config.data_dir));
        let assignment = &replication.assignment;
        let disk = ReplicaStorage::open_or_create(volume, assignment, config.store, &on_failure());
        let (disk, (events, mut observed)) = (disk.unwrap(), mpsc::unbounded_channel());
        let (forwarded, inbox) = mpsc::unbounded_channel();
        let links = Arc::new(Links::new(config, replication, &disk, events));
        let listener = StreamListener::from_std(self.listener.try_clone().unwrap()).unwrap();
        tokio::spawn(Arc::clone(&links).listen(listener));
        let shutdown = ShutdownTokens::default();
        let mut raft_loop =
            RaftLoop::start(disk, replication, links, inbox, api.clone(), shutdown).unwrap();
        *self.engine.lock() = Some(raft_loop.engine());
        let observe = async {
            while let Some(event) = observed.recv().await {
                match event {
                    Event::Connected(..) => self.connections.lock().push('+'),
                    Event::Disconnected(_) => self.connections.lock().push('-'),
                    _ => {}
                }
                let _ = forwarded.send(event);
            }
        };
        tokio::select! {
            ended = raft_loop.run() => ended.unwrap(),
            () = observe => {}
        }
    }

    fn state(&self) -> ReplicaState {
        self.api.state.borrow().clone()
    }

    fn engine(&self) -> Option<Arc<ReplicatedEngine>> {
        self.engine.lock().clone()
    }
}

fn set_members(replicas: &[&TestReplica]) {
    let host = |replica: &&TestReplica| replica.replication.assignment.host.clone();
    let membership = Membership {
        addresses: replicas.iter().map(|replica| (host(replica), replica.address())).collect(),
        desired_voters: replicas.iter().map(host).collect(),
        ..Membership::default()
    };
    replicas.iter().for_each(|it| drop(it.api.membership.send_replace(membership.clone())));
}

#[test]
fn a_group_switches_to_tls_without_losing_a_connection_or_its_leader() {
    let (dir, certificates) = (tempfile::tempdir().unwrap(), Certificates::new());
    let (tls, stop) = (certificates.tls(Mode::Off), CancellationToken::new());
    let [a, b, c] = ["a", "b", "c"].map(|host| TestReplica::new(host, dir.path(), tls.clone()));
    a.bootstrap();
    std::thread::scope(|scope| {
        let _stop = stop.clone().drop_guard();
        [&a, &b, &c].iter().for_each(|replica| replica.start(scope, &stop));
        set_members(&[&a, &b]);
        until("b is a voter", || a.state().is_leader && a.state().voters.len() == 2);
        let (term, leader) = (a.state().term, a.engine().unwrap());
        let write = |value: &str| {
            let put = Change::Put(ColumnFamily::Records, "k".into(), value.to_owned().into());
            leader.commit(&[put], false).unwrap();
        };
        write("off");
        [&a, &b].iter().for_each(|replica| replica.connections.lock().clear());
        for mode in [Mode::Accept, Mode::Use, Mode::Require] {
            tls.replace(certificates.settings(mode));
            write(&mode.to_string());
        }
        let connections = || [&a, &b].map(|replica| replica.connections.lock().clone());
        until("both have reconnected", || {
            write("switching");
            connections().iter().all(|events| events.contains('+'))
        });
        write("last");
        assert_eq!(connections(), ["+", "+"]);

        set_members(&[&a, &b, &c]);
        let read = || c.engine()?.get(ColumnFamily::Records, b"k").unwrap();
        until("c is a voter", || a.state().voters.len() == 3);
        until("c has the data", || read().is_some_and(|value| value == "last"));
        assert_eq!((a.state().is_leader, a.state().term), (true, term));

        let refusal = app::runtime().unwrap().block_on(async {
            let mut link = Link::from_stream(Tls::default().connect(&a.address()).await.unwrap());
            link.send(Frame::Greeting(a.replication.assignment.clone(), None).encode());
            Frame::decode(link.next().await.unwrap())
        });
        assert_eq!(refusal, Ok(Frame::Refused(TLS_REQUIRED.to_owned())));
    });
}

#[test]
fn the_preferred_follower_of_an_idle_shard_keeps_measuring_its_disk() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|host| TestReplica::new(host, dir.path(), Tls::default()));
    let stop = CancellationToken::new();
    let mut registry = prometheus_client::registry::Registry::default();
    registry.register("fsyncs", "", b.api.metrics.fsyncs.0.clone());
    let fsyncs = || crate::admin::encode_metrics(&registry);
    a.bootstrap();
    std::thread::scope(|scope| {
        let _stop = stop.clone().drop_guard();
        [&a, &b].iter().for_each(|replica| replica.start(scope, &stop));
        set_members(&[&b, &a]);
        until("b is a voter", || b.state().voters.len() == 2);
        let before = fsyncs();
        // A busy machine may cause an election.
        until("b syncs its log", || fsyncs() != before || b.state().is_leader);
    });
}

#[test]
fn a_survey_confirms_redundancy_only_while_both_other_voters_are_healthy() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|host| TestReplica::new(host, dir.path(), Tls::default()));
    let stop = CancellationToken::new();
    let stop_c = stop.child_token();
    let runtime = app::runtime().unwrap();
    let survey =
        |it: &TestReplica| Survey::new(it.replication.assignment.clone(), it.config.access.clone());
    a.bootstrap();
    std::thread::scope(|scope| {
        let _stop = stop.clone().drop_guard();
        [&a, &b].iter().for_each(|replica| replica.start(scope, &stop));
        c.start(scope, &stop_c);
        set_members(&[&a, &b, &c]);
        until("all vote", || [&a, &b, &c].iter().all(|it| it.state().voters.len() == 3));
        let addresses = a.api.membership.borrow().addresses.clone();
        let confirm = || runtime.block_on(survey(&c).confirm_redundancy(&addresses));
        stop_c.cancel();
        until("a and b are complete without c", || confirm().is_some());

        // A damaged leader would restart, and forget the damage.
        let is_damaged = |it: &TestReplica| {
            runtime.block_on(survey(it).condition(&it.address())) == Condition::Damaged
        };
        until("a damaged follower is no witness", || {
            let follower = if a.state().is_leader { &b } else { &a };
            if let Some(engine) = follower.engine() {
                engine.read_failures().record(&StoreError::Corrupt("a flipped bit".to_owned()));
            }
            is_damaged(follower) && confirm().is_none()
        });
    });
}

#[tokio::test]
async fn keepalives_are_repeated_on_their_own_connection() {
    let dir = tempfile::tempdir().unwrap();
    let peer = TestReplica::new("b", dir.path(), Tls::default());
    let TestReplica { config, replication, .. } = &peer;
    let assignment = &replication.assignment;
    let volume = Arc::new(DiskVolume::new(&config.data_dir));
    let disk = ReplicaStorage::open_or_create(volume, assignment, config.store, &on_failure());
    let (events, mut received) = mpsc::unbounded_channel();
    let links = Arc::new(Links::new(config, replication, &disk.unwrap(), events));
    let sender = KeepaliveSender::start(links.dialer.clone()).unwrap();
    tokio::spawn(
        links.listen(StreamListener::from_std(peer.listener.try_clone().unwrap()).unwrap()),
    );
    let keepalives = |term| {
        let message = Message { msg_type: MessageType::MsgHeartbeat, term, ..Message::default() };
        vec![Keepalive { host: "b".to_owned(), address: peer.address(), message }]
    };
    sender.postpone(keepalives(1), Some(Duration::ZERO));
    for _ in 0..2 {
        assert!(matches!(received.recv().await.unwrap(), Event::Keepalive(1)));
    }
    for term in [1, 2] {
        sender.repeat(keepalives(term), Duration::from_secs(600));
        for _ in 0..2 {
            while !matches!(received.recv().await.unwrap(), Event::Raft(it, _) if it.term == term) {
            }
        }
    }
}
