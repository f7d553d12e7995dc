//! Pure. Replica placement: decides which hosts hold the replicas of each shard, and plans the
//! commands that get them there.
//!
//! The operator and `ringkv local` both drive [`Groups`]. They pass in what the hosts report, send
//! the resulting commands to the hosts, and give the leaders' addresses to the coordinator.

mod copy_group;
mod groups;
mod view;

pub use copy_group::{CopyGroup, CopyPolicy, CopyStep, Site};
pub use groups::{GroupFacts, Groups};
pub use view::{Desired, Infrastructure, View};
