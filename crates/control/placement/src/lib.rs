//! Pure. Replica placement: decides which hosts hold the replicas of each shard, and plans the
//! commands that get them there.
//!
//! The operator and `ringkv local` both drive [`Groups`]. They pass in what the hosts report, send
//! the resulting commands to the hosts, and give the leaders' addresses to the coordinator.

mod groups;
mod replica_group;
mod view;

pub use capacity::Site;
pub use groups::{Groups, ObservedGroup};
pub use replica_group::{PlacementPolicy, PlacementStep, ReplicaGroup};
pub use view::{Desired, Infrastructure, View};
