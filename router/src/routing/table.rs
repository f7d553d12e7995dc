//! Pure. The routing table, which maps points to shards and is merged from the shards' own reports.
//! If two shards claim a point, the higher epoch wins. The table is only a hint: each shard decides
//! for itself whether it may serve a key.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use handoff::{Epoch, Incarnation};
use renaming::Rename;
use ring::{
    DatabaseSet, HashTags, KeyHash, Point, RangeMap, RangeSet, Ring, RingDocument, RingRange,
};
use router_protocol::settings::Record;
use shard_api::view::{AbandonedTransaction, AbandonedUnit, Replication};
use shard_api::{RingMembership, ShardView, value_limit};
use tokio::time::Instant;

/// How long a shard counts as busy after it has said so.
const BUSY_DURATION: Duration = Duration::from_secs(2);

/// An index into [`Table::shards`].
pub(crate) type ShardIndex = u32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardInfo {
    pub(crate) name: Arc<str>,
    /// The shard's RESP address.
    pub(crate) address: Arc<str>,
    /// Identifies the shard's data, if known.
    pub(crate) incarnation: Option<Incarnation>,
}

/// Formats the name and address, for error messages.
impl fmt::Display for ShardInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.address)
    }
}

/// The owner of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The shard with the newest claim to the range.
    Claimed {
        shard: ShardIndex,
        epoch: Epoch,
        /// Whether the shard refuses commands for the range until a handoff is decided.
        frozen: bool,
    },
    /// No shard claims the range yet, but the ring document assigns it to this one.
    Expected(ShardIndex),
}

/// The routing table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    /// The cluster ID from the ring document; empty before the first membership arrives.
    pub(crate) cluster_id: Arc<str>,
    /// `None` before the first membership arrives.
    pub(crate) document: Option<Arc<RingDocument>>,
    pub(crate) ring_epoch: Epoch,
    pub(crate) colocated: DatabaseSet,
    /// Whether the cluster is being restored from a backup, and so must not serve clients.
    pub(crate) is_restoring: bool,
    /// The shards, sorted by name.
    pub(crate) shards: Vec<ShardInfo>,
    /// The address of the admin API of each shard in the membership, by name.
    pub(crate) admin_addresses: BTreeMap<String, String>,
    /// The owner of each range. Ranges without a known owner are absent.
    pub(crate) owners: RangeMap<Owner>,
    /// The largest value that suits every shard, in bytes.
    pub(crate) max_value_bytes: usize,
    /// The weakest replication of any owner, which therefore holds for every key.
    pub(crate) replication: Replication,
    /// The abandoned renames that shards need a router to finish.
    pub(crate) abandoned_renames: Vec<Rename>,
    /// Likewise for transactions.
    pub(crate) abandoned_transactions: Vec<AbandonedTransaction>,
    pub(crate) abandoned_units: Vec<AbandonedUnit>,
    /// The settings of all shards, merged.
    pub(crate) settings: Record,
    /// When each shard last said that it was working on a long command, by RESP address.
    pub(crate) busy_at: BTreeMap<Arc<str>, Instant>,
}

impl Table {
    /// Merges the membership with the shards' views (their reports of the ranges they serve).
    /// Ignores the claims of dead or replaced incarnations, and of shards that have no address in
    /// the membership. A shard that is not in the ring document and serves no range is starting or
    /// stopping, and is left out.
    pub(crate) fn build(membership: &RingMembership, views: &BTreeMap<String, ShardView>) -> Self {
        let document = &membership.document;
        let shard = |(name, addresses): (&String, &shard_api::ShardAddresses)| {
            // The ring document's incarnation takes precedence over the one the shard reports.
            let of_document = document.listed().find(|member| member.name == *name);
            let of_document = of_document.and_then(|member| member.incarnation.parse().ok());
            let of_view = views.get(name).map(|view| view.shard.incarnation);
            ShardInfo {
                name: name.as_str().into(),
                address: addresses.resp.as_str().into(),
                incarnation: of_document.or(of_view),
            }
        };
        let is_active = |name: &str| {
            document.lists(name) || views.get(name).is_some_and(|view| !view.ranges.is_empty())
        };
        let active = membership.shards.iter().filter(|(name, _)| is_active(name));
        let shards: Vec<ShardInfo> = active.map(shard).collect();
        let valid = shards.iter().zip(0..).filter_map(|(shard, index)| {
            let view = views.get(&*shard.name)?;
            let incarnation = view.shard.incarnation;
            let dead = document.is_dead(&shard.name, &incarnation.to_string());
            (!dead && shard.incarnation == Some(incarnation)).then_some((index, view))
        });
        // Only a bug can produce two claims with the same epoch. The first shard by name wins, so
        // that all routers agree.
        let claims = valid.flat_map(|(shard, view)| {
            let claims = view.ranges.iter();
            claims.map(move |(range, claim)| (range, (claim.epoch, Reverse(shard), claim.frozen)))
        });
        let claims = RangeMap::of_greatest(claims.collect());
        let claimed = claims.iter().map(|(range, (epoch, Reverse(shard), frozen))| {
            (range, Owner::Claimed { shard: *shard, epoch: *epoch, frozen: *frozen })
        });
        let unclaimed = claims.ranges().complement();
        let owning = views.values().filter(|view| !view.ranges.is_empty());
        let replication = owning.map(|view| view.replication).reduce(Replication::weakest);
        let mut owners: Vec<_> =
            claimed.chain(expected_owners(document, &unclaimed, &shards)).collect();
        owners.sort_unstable_by_key(|(range, _)| range.start());
        let admin_addresses =
            membership.shards.iter().map(|(name, at)| (name.clone(), at.http.clone()));
        Self {
            cluster_id: document.cluster.as_str().into(),
            document: Some(Arc::new(document.clone())),
            ring_epoch: document.epoch,
            colocated: newest_colocation(document, views),
            is_restoring: document.is_restoring(),
            shards,
            admin_addresses: admin_addresses.collect(),
            owners: owners.into_iter().collect(),
            replication: replication.filter(|_| unclaimed.is_empty()).unwrap_or_default(),
            settings: views.values().map(|view| view.settings.record()).collect(),
            max_value_bytes: value_limit::lowest(views.values().map(|view| view.max_value_bytes)),
            busy_at: BTreeMap::new(),
            abandoned_transactions: views
                .values()
                .flat_map(|view| view.abandoned_transactions.clone())
                .collect(),
            abandoned_units: views.values().flat_map(|view| view.abandoned_units.clone()).collect(),
            abandoned_renames: views
                .values()
                .flat_map(|view| view.abandoned_renames.clone())
                .collect(),
        }
    }

    /// The hash function for the keys of database 0.
    pub(crate) const fn key_hash(&self) -> KeyHash {
        KeyHash { hash_tags: HashTags::On, colocated: self.colocated, database: 0 }
    }

    /// Whether the table has the same shard for all points. Stops at the first that differs.
    pub(crate) fn has_one_owner(&self, mut points: impl Iterator<Item = Point>) -> bool {
        let shard = |point| match self.owners.get(point)? {
            Owner::Claimed { shard, .. } | Owner::Expected(shard) => Some(*shard),
        };
        let Some(first) = points.next() else { return true };
        let slot = first.slot();
        let owner = shard(first);
        points.all(|point| self.shards.len() == 1 || slot.contains(point) || shard(point) == owner)
    }

    pub(crate) fn shard(&self, index: ShardIndex) -> Option<&ShardInfo> {
        self.shards.get(index as usize)
    }

    /// Whether this incarnation of the named shard belongs to the cluster, reachable or not.
    pub(crate) fn includes(&self, name: &str, incarnation: Incarnation) -> bool {
        let Some(document) = &self.document else { return false };
        let is_expected = match document.listed().find(|member| member.name == name) {
            Some(member) => member.incarnation.parse().ok() == Some(incarnation),
            None => self.shards.iter().any(|shard| *shard.name == *name),
        };
        is_expected && !document.is_dead(name, &incarnation.to_string())
    }

    /// Whether the table has this shard, at any address.
    pub(crate) fn lists(&self, shard: &ShardInfo) -> bool {
        self.shards.iter().any(|it| it.name == shard.name && it.incarnation == shard.incarnation)
    }

    /// Whether a long command explains the silence of a shard, which must then not time out.
    pub(crate) fn is_busy(&self, shard: &ShardInfo) -> bool {
        self.busy_at.get(&shard.address).is_some_and(|at| at.elapsed() < BUSY_DURATION)
    }

    /// When the shard that claims this point last said that it is busy with a long command.
    pub(crate) fn busy_at(&self, point: Point) -> Option<Instant> {
        let Owner::Claimed { shard, .. } = self.owners.get(point)? else { return None };
        self.busy_at.get(&self.shard(*shard)?.address).copied()
    }

    /// The name of the shard that claims this point.
    pub(crate) fn claimant(&self, point: Point) -> Option<&str> {
        let Owner::Claimed { shard, .. } = self.owners.get(point)? else { return None };
        Some(&self.shard(*shard)?.name)
    }

    /// The ownership that the ring document asks for. Hashes every token, so it is slow.
    pub(crate) fn assignment(&self) -> RangeMap<String> {
        self.document.as_deref().map(assignment_of).unwrap_or_default()
    }

    /// Whether every point is claimed by the shard that `assignment` names.
    pub(crate) fn has_owners(&self, assignment: &RangeMap<String>) -> bool {
        let is_assigned = |range: RingRange| {
            assignment.entry(range.start()).is_some_and(|(assigned, name)| {
                assigned.contains(range.last()) && self.claimant(range.start()) == Some(name)
            })
        };
        self.owners.iter().all(|(range, _)| is_assigned(range)) && self.is_complete()
    }

    /// Whether both tables route every command identically.
    pub(crate) fn has_same_routes(&self, other: &Self) -> bool {
        (&self.cluster_id, self.key_hash(), &self.shards, &self.owners)
            == (&other.cluster_id, other.key_hash(), &other.shards, &other.owners)
    }

    /// The points that some shard claims.
    pub(crate) fn claimed(&self) -> RangeSet {
        self.owners.ranges_where(|owner| matches!(owner, Owner::Claimed { .. }))
    }

    /// Whether every point has an owner.
    pub(crate) fn is_complete(&self) -> bool {
        self.claimed().complement().is_empty()
    }
}

/// Returns the colocated databases of the newest ring document that the router or any shard has. A
/// router that cannot read the document must still not split a transaction in such a database.
fn newest_colocation(document: &RingDocument, views: &BTreeMap<String, ShardView>) -> DatabaseSet {
    let newer = views.values().filter(|view| view.ring_epoch > document.epoch);
    let newest = newer.max_by_key(|view| view.ring_epoch);
    newest.map_or(document.colocated_databases, |view| view.colocated)
}

/// Assigns the unclaimed ranges to their owners according to the ring document.
fn expected_owners(
    document: &RingDocument,
    unclaimed: &RangeSet,
    shards: &[ShardInfo],
) -> Vec<(RingRange, Owner)> {
    if unclaimed.is_empty() {
        return Vec::new();
    }
    let owner = |name: &String| {
        let index = shards.binary_search_by(|shard| (*shard.name).cmp(name.as_str())).ok()?;
        ShardIndex::try_from(index).ok().map(Owner::Expected)
    };
    let assignment = assignment_of(document).restrict(unclaimed);
    assignment.iter().filter_map(|(range, name)| Some((range, owner(name)?))).collect()
}

fn assignment_of(document: &RingDocument) -> RangeMap<String> {
    Ring::from_document(document).map(|ring| ring.assignment()).unwrap_or_default()
}

#[cfg(test)]
pub(crate) mod tests;
