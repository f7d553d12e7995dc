//! Shell. Brings the ownership that the nodes hold to the ring document that is wished for.
//!
//! The planner is pure: from what every node says and the ring document it makes a list of
//! actions, anew in each round. The coordinator is the shell around it.

mod action;
mod change;
mod commit;
mod config;
mod coordinator;
mod count;
mod driver;
mod loss;
mod observe;
mod plan;
mod progress;
mod report;
mod request;
mod shared;
mod status;
mod store;
mod tag_migration;
mod term;
mod view;
mod wish;

#[cfg(test)]
mod tests;

pub use action::{Action, Handoff, Plan, Waiting};
pub use change::{next_document, propose};
pub use config::{CoordinatorConfig, DEFAULT_PARALLEL_HANDOFFS, DEFAULT_VIRTUAL_NODES};
pub use coordinator::Coordinator;
pub use plan::{PlanInput, plan};
pub use shared::Directory;
pub use status::{
    Change, ChangeError, ClusterState, Copies, HandoffProgress, HandoffState, LastCopy, Lost,
    PairProgress, Preview, PreviewMove, Rebalance, ServerRole, ServerStatus, Status,
};
pub use store::{FileRingStore, RingStore, RingStoreError};
pub use view::Observed;
pub use wish::Wish;
