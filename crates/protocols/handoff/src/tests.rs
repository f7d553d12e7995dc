//! Fixtures for the tests of the request rules and the state machines.

mod cursor;
mod header;
mod requests;
mod tables;

use ring::{Member, NEWEST_FORMAT, Phase, Placement, Point, RangeSet, RingDocument, RingRange};

use crate::{ClusterId, Decisions, HandoffId, HandoffTerms, Incarnation, RequestHeader, Shard};

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);

pub(crate) fn shard(number: u128) -> Shard {
    Shard { name: format!("kv-{number}"), incarnation: Incarnation(0x100 + number) }
}

/// A request header with the given term, for the first volume of shard `number`.
pub(crate) fn header(number: u128, term: u64) -> RequestHeader {
    RequestHeader { term, incarnation: shard(number).incarnation }
}

pub(crate) fn empty_shard(number: u128) -> Decisions {
    Decisions::new(CLUSTER, shard(number))
}

pub(crate) fn ranges(start: u128, last: u128) -> RangeSet {
    RingRange::new(Point(start), Point(last)).into_iter().collect()
}

pub(crate) fn terms(peer: u128, ranges: &RangeSet, epoch: u64) -> HandoffTerms {
    HandoffTerms { peer: shard(peer), ranges: ranges.clone(), epoch }
}

pub(crate) fn id(number: u128) -> HandoffId {
    HandoffId(number)
}

pub(crate) fn document(epoch: u64, members: &[u128]) -> RingDocument {
    let member = |number: &u128| Member {
        name: shard(*number).name,
        incarnation: shard(*number).incarnation.to_string(),
        salts: Vec::new(),
        tokens: Vec::new(),
    };
    RingDocument {
        format: NEWEST_FORMAT,
        restoring: false,
        cluster: CLUSTER.to_string(),
        epoch,
        term: 1,
        phase: Phase::Bootstrapping,
        placement: Placement::Classic,
        virtual_nodes: 1,
        members: members.iter().map(member).collect(),
        leaving: Vec::new(),
        dead: Vec::new(),
        tag_migration: None,
        colocated_databases: ring::DatabaseSet::EMPTY,
        initial_version: None,
        closed_databases: ring::DatabaseSet::EMPTY,
    }
}

/// A shard that owns `ranges` through its bootstrap grant.
pub(crate) fn owner(number: u128, ranges: &RangeSet) -> Decisions {
    let mut decisions = empty_shard(number);
    decisions.record_ring(document(1, &[0, 1, 2])).unwrap();
    decisions.accept_grant(ranges, 1, 1).unwrap();
    decisions
}
