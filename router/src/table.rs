//! Pure. The routing table: who serves which point, merged from what the servers say of
//! themselves. Of two claims to a point the higher epoch is the later one. A table is only a
//! hint; a server decides itself whether it may answer.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use handoff::{Epoch, Incarnation};
use renaming::Rename;
use ring::{HashTags, RangeMap, RangeSet, Ring, RingDocument, RingRange};
use shard_api::router_protocol::{Lookups, Replication, Stored};
use shard_api::{Membership, NodeView};

/// A server's place in [`Table::nodes`].
pub(crate) type NodeIndex = u32;

/// A server as a router reaches it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// Its name in the ring.
    pub(crate) name: Arc<str>,
    /// Its RESP address.
    pub(crate) address: Arc<str>,
    /// Its volume, where it is known.
    pub(crate) incarnation: Option<Incarnation>,
}

/// With its address, as errors name it.
impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.address)
    }
}

/// Who serves a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The server of the newest claim.
    Claimed {
        /// Which server.
        node: NodeIndex,
        /// Since which epoch.
        epoch: Epoch,
        /// Whether it holds commands until a handoff is decided.
        frozen: bool,
    },
    /// Nobody claims it. By the ring document it is this server's, which may not know it yet.
    Expected(NodeIndex),
}

/// Who serves which point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    /// The cluster, as in the ring document; empty before the first membership.
    pub(crate) cluster: Arc<str>,
    /// The epoch of the ring document.
    pub(crate) ring_epoch: Epoch,
    /// Which keys lie by their hash tags, by that document.
    pub(crate) hash_tags: HashTags,
    /// The servers, by name.
    pub(crate) nodes: Vec<Node>,
    /// Without the ranges of which nobody is known to be the owner.
    pub(crate) owners: RangeMap<Owner>,
    /// Whether a server is known that takes commands for database 0 alone.
    pub(crate) one_database: bool,
    /// What the servers have stored.
    pub(crate) stored: Stored,
    /// The sum over all servers.
    pub(crate) lookups: Lookups,
    /// What holds for every key.
    pub(crate) replication: Replication,
    /// The renames that servers ask routers to finish.
    pub(crate) abandoned_renames: Vec<Rename>,
}

impl Table {
    /// Merges what is known. Views of servers that are not in the membership are ignored, as they
    /// cannot be reached; so are views of incarnations that are dead or were replaced. A server
    /// that is in no ring and serves nothing is left alone: it has only begun, or is about to end.
    pub(crate) fn build(membership: &Membership, views: &BTreeMap<String, NodeView>) -> Self {
        let document = &membership.document;
        let node = |(name, addresses): (&String, &shard_api::ServerAddresses)| {
            let of_document = document.listed().find(|member| member.name == *name);
            let of_document = of_document.and_then(|member| member.incarnation.parse().ok());
            let of_view = views.get(name).map(|view| view.server.incarnation);
            Node {
                name: name.as_str().into(),
                address: addresses.resp.as_str().into(),
                incarnation: of_document.or(of_view),
            }
        };
        let takes_part = |name: &str| {
            document.lists(name) || views.get(name).is_some_and(|view| !view.ranges.is_empty())
        };
        let servers = membership.servers.iter().filter(|(name, _)| takes_part(name));
        let nodes: Vec<Node> = servers.map(node).collect();
        let valid = nodes.iter().zip(0..).filter_map(|(node, index)| {
            let view = views.get(&*node.name)?;
            let incarnation = view.server.incarnation;
            let dead = document.is_dead(&node.name, &incarnation.to_string());
            (!dead && node.incarnation == Some(incarnation)).then_some((index, view))
        });
        // Of claims of one epoch, which only a bug could bring, the first server by name wins, so
        // that all routers agree.
        let claims = valid.flat_map(|(node, view)| {
            let claims = view.ranges.iter();
            claims.map(move |(range, claim)| (range, (claim.epoch, Reverse(node), claim.frozen)))
        });
        let claims = RangeMap::of_greatest(claims.collect());
        let claimed = claims.iter().map(|(range, (epoch, Reverse(node), frozen))| {
            (range, Owner::Claimed { node: *node, epoch: *epoch, frozen: *frozen })
        });
        let (mut stored, mut lookups) = (Stored::default(), Lookups::default());
        views.values().for_each(|view| stored += &view.stored);
        views.values().for_each(|view| lookups += view.lookups);
        let unclaimed = claims.ranges().complement();
        let owning = views.values().filter(|view| !view.ranges.is_empty());
        let replication = owning.map(|view| view.replication).reduce(Replication::weakest);
        let mut owners: Vec<_> =
            claimed.chain(expected_owners(document, &unclaimed, &nodes)).collect();
        owners.sort_unstable_by_key(|(range, _)| range.start());
        Self {
            cluster: document.cluster.as_str().into(),
            ring_epoch: document.epoch,
            hash_tags: document.hash_tags(),
            nodes,
            owners: owners.into_iter().collect(),
            one_database: views.values().any(|view| !view.takes_databases),
            stored,
            lookups,
            replication: replication.filter(|_| unclaimed.is_empty()).unwrap_or_default(),
            abandoned_renames: views
                .values()
                .flat_map(|view| view.abandoned_renames.clone())
                .collect(),
        }
    }

    /// The server at that place.
    pub(crate) fn node(&self, index: NodeIndex) -> Option<&Node> {
        self.nodes.get(index as usize)
    }

    /// Whether commands go the same ways by both.
    pub(crate) fn routes_as(&self, other: &Self) -> bool {
        (&self.cluster, self.hash_tags, &self.nodes, &self.owners)
            == (&other.cluster, other.hash_tags, &other.nodes, &other.owners)
    }

    /// The points that some server claims.
    pub(crate) fn claimed(&self) -> RangeSet {
        self.owners.ranges_where(|owner| matches!(owner, Owner::Claimed { .. }))
    }

    /// Whether every point has an owner.
    pub(crate) fn is_complete(&self) -> bool {
        self.claimed().complement().is_empty()
    }
}

/// Whom the ring document names for what nobody claims.
fn expected_owners(
    document: &RingDocument,
    unclaimed: &RangeSet,
    nodes: &[Node],
) -> Vec<(RingRange, Owner)> {
    if unclaimed.is_empty() {
        return Vec::new();
    }
    let owner = |name: &String| {
        let index = nodes.binary_search_by(|node| (*node.name).cmp(name.as_str())).ok()?;
        NodeIndex::try_from(index).ok().map(Owner::Expected)
    };
    let assignment = Ring::from_document(document).map(|ring| ring.assignment());
    let assignment = assignment.unwrap_or_default().restrict(unclaimed);
    assignment.iter().filter_map(|(range, name)| Some((range, owner(name)?))).collect()
}

#[cfg(test)]
mod tests;
