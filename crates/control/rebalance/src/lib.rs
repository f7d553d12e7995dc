//! Shell. The coordinator, which moves ranges between shards until their ownership matches the
//! desired hash ring.
//!
//! In each round, a pure planner derives a list of actions from the shards' states and the ring
//! document. The driver is the shell around it that does the I/O.

mod action;
mod balance;
mod balancer;
mod cache_merge;
mod change;
mod colocation;
mod commit;
mod config;
mod coordinator;
mod count;
mod desired;
mod driver;
mod loss;
mod observe;
mod observer;
mod plan;
mod probe;
mod profiles;
mod progress;
mod report;
mod request;
mod shared;
mod space;
mod status;
mod store;
mod tag_migration;
mod term;
mod upgrade;
mod view;
mod wait;

#[cfg(test)]
mod tests;

pub use action::{Action, Handoff, PendingMoves, Plan};
pub use balance::{AutoBalance, CANCEL_BALANCE, skew_warning};
pub use change::{next_document, propose};
pub use config::{CoordinatorConfig, DEFAULT_PARALLEL_HANDOFFS, DEFAULT_VIRTUAL_NODES};
pub use coordinator::Coordinator;
pub use desired::DesiredState;
pub use observer::{Observer, Survey};
pub use plan::{PlanInput, plan};
pub use shared::Directory;
pub use status::{
    BalanceStatus, ChangeError, ClusterState, ColocatedDatabase, DatabaseStatus, EvictionPolicy,
    Excess, HandoffProgress, HandoffState, KeyCount, ListedKey, LostVolume, MemberChange,
    OversizedSlot, PairProgress, Preview, PreviewMove, PreviewRequest, PreviewShard, PreviewVolume,
    Rebalance, ReplicationStatus, ShardRole, ShardStatus, ShardVersions, Status, SurvivingReplica,
    Total, UpgradeStage, VersionStatus, VolumeStatus,
};
pub use store::{FileRingStore, RingStore, RingStoreError};
pub use upgrade::{PinInstructions, RollbackWindow, Upgrade, UpgradeInput, WindowRecord};
pub use view::Observed;
