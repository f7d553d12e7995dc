//! Shell. A routing table together with the links to its shards.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use handoff::Incarnation;
use ring::{Point, RingRange};
use tokio::time::Instant;
use transactions::{Lock, LockMode, LockOptions, Priority, Request, TransactionId};

use super::cause::Cause;
use super::link::{Answer, StepKind, StepLink};
use crate::data::thread::Thread;
use crate::routing::table::{Owner, ShardIndex, ShardInfo, Table};
use crate::routing::wait_reason::WaitReason;

/// The links to one shard at one address. Replies arrive in order, so the steps that wait for the
/// disk have a link of their own.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) locks: Rc<StepLink>,
    pub(super) durable: Rc<StepLink>,
    /// For the scans of snapshots, which would delay the other steps.
    pub(super) scans: Rc<StepLink>,
}

impl PartialEq for Peer {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.locks, &other.locks)
    }
}

impl Peer {
    pub(super) fn shard(&self) -> &ShardInfo {
        self.locks.shard()
    }

    pub(super) fn links(&self) -> [&Rc<StepLink>; 3] {
        [&self.locks, &self.durable, &self.scans]
    }

    /// See [`StepLink::check`].
    pub(super) fn check(&self, patience: Duration, now: Instant) -> Result<(), Cause> {
        [&self.locks, &self.durable].into_iter().try_for_each(|link| link.check(patience, now))
    }

    /// Why an attempt's LOCK has no answer yet, and which of its keys that concerns.
    pub(super) fn delay_of(&self, id: TransactionId) -> (Cause, RingRange) {
        match self.locks.contended(id).and_then(|point| RingRange::new(point, point)) {
            Some(key) => (Cause::Locked, key),
            None => (self.locks.silence(), RingRange::FULL),
        }
    }

    /// See [`StepLink::send`].
    pub(super) fn send(
        &self,
        id: TransactionId,
        request: &Request,
    ) -> impl Future<Output = Answer> + use<> {
        let is_durable = match request {
            Request::Lock(_) => false,
            Request::Prepare { writes, .. } => !writes.is_empty(),
            // A release follows the LOCK that it undoes, unless that one's connection has ended.
            Request::Finish { slots, .. } => !slots.is_empty() || self.locks.check_open().is_err(),
            Request::List(_)
            | Request::Commit { .. }
            | Request::Forget { .. }
            | Request::Resolve { .. } => true,
        };
        let link = if is_durable { &self.durable } else { &self.locks };
        let is_commit = matches!(request, Request::Commit { .. });
        link.send(
            id,
            request.encode(id, link.version()),
            if is_commit { StepKind::Commit } else { StepKind::Other },
        )
    }
}

/// An attempt keeps its routes, so that each write goes to the shard that has locked its key.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) table: Arc<Table>,
    /// In the order of the table's shards.
    pub(super) peers: Vec<Peer>,
    /// Two routers that know the same shards have the same digest.
    pub(super) digest: u128,
}

impl Routes {
    /// The routes of a newer table, which keep the links to unchanged shards.
    pub(super) fn updated(&self, table: Arc<Table>, thread: &Rc<Thread>) -> Self {
        let is_same_cluster = self.table.cluster_id == table.cluster_id;
        let peer = |shard: &ShardInfo| {
            let known = self.peers.iter().find(|peer| is_same_cluster && peer.shard() == shard);
            let link = |commits| {
                StepLink::new(shard.clone(), table.cluster_id.clone(), Rc::clone(thread), commits)
            };
            let new = || Peer { locks: link(false), durable: link(true), scans: link(false) };
            known.cloned().unwrap_or_else(new)
        };
        let incarnations = table.shards.iter().filter_map(|shard| shard.incarnation);
        let digest = incarnations.fold(0, |digest, it| digest ^ it.0);
        Self { peers: table.shards.iter().map(peer).collect(), table, digest }
    }

    /// The shard that claims a point.
    pub(super) fn index(&self, point: Point) -> Option<ShardIndex> {
        let Owner::Claimed { shard, .. } = self.table.owners.get(point)? else { return None };
        Some(*shard)
    }

    pub(super) fn owner(&self, point: Point) -> Result<&Peer, Cause> {
        let peer = self.index(point).and_then(|index| self.peers.get(index as usize));
        peer.ok_or_else(|| self.unowned(point))
    }

    /// The shard whose volume has this incarnation.
    pub(super) fn peer_of(&self, incarnation: u128) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.shard().incarnation == Some(Incarnation(incarnation)))
    }

    /// A point with another owner than `point`, if there is one. All routers choose the same.
    pub(super) fn detour(&self, point: Point) -> Point {
        let owner = self.index(point);
        let mut samples = (0..=u8::MAX).map(|n| Point(u128::from(n).reverse_bits()));
        samples
            .find(|it| self.index(*it).is_some_and(|other| Some(other) != owner))
            .unwrap_or(point)
    }

    /// Describes the wait for a point that no shard claims.
    pub(super) fn unowned(&self, point: Point) -> Cause {
        let expected = match self.table.owners.get(point) {
            Some(Owner::Expected(shard)) => self.table.shard(*shard),
            _ => None,
        };
        Cause::Routing(WaitReason::Unowned(expected.map(ToString::to_string)))
    }
}

/// A LOCK that asks for nothing but a ticket.
pub(super) fn empty_lock(priority: Priority, mode: LockMode) -> Lock {
    Lock {
        ticket: None,
        priority,
        mode,
        keys: Vec::new(),
        watched: Vec::new(),
        pages: Vec::new(),
        queries: Vec::new(),
        max_bytes: 0,
        options: LockOptions::default(),
    }
}
