//! Pure. The `KvCluster` custom resource in the API group `ringkv.dev`: its spec, its status and
//! the validation rules that the API server enforces.

mod accessors;
pub mod api;
mod backup;
mod cluster;
mod definition;
mod eviction;
mod exit_report;
mod limits;
pub mod names;
mod network;
mod operation;
mod pods;
pub mod quantity;
mod rules;
mod schemas;
mod sizes;
mod status;
#[cfg(test)]
mod tests;
mod tls;

pub use accessors::{AcceptedLoss, InvalidDataLossAnnotation};
pub use backup::{
    ArchiveStatus, Backup, BackupStatus, FailedJob, JobSettings, Restore, RestoredDatabase,
    StorageStatus, SucceededJob,
};
pub use cluster::{
    Auth, AutoBalance, ConnectionSecret, Durability, ImagePullPolicy, KvCluster, KvClusterSpec,
    Placement, PvcRetention, PvcRetentionPolicy, Rebalance, Storage,
};
pub use definition::definition;
pub use eviction::{EvictingDatabase, Eviction, EvictionPolicy};
pub use exit_report::ExitReport;
pub use limits::{DatabaseLimit, Limits, UserLimit};
pub use network::{ExternalTrafficPolicy, NetworkPolicySettings, ServiceSettings, ServiceType};
pub use operation::{Operation, OperationKind, ReplicaRemoval};
pub use pods::*;
pub use status::{
    BalanceStatus, ColocatedDatabase, ConditionType, KvClusterStatus, RebalanceStatus,
    ShardSummary, VersionStatus, VolumeReplacement, condition_reasons,
};
pub use tls::{
    ACTIVATE_CLIENT_CA, ClientTls, InternalTls, PREPARE_CLIENT_CA, RENEW_CERTIFICATES,
    REPLACE_INTERNAL_CA, Tls, TlsStatus,
};

/// The API group, which is also the prefix of ringkv's labels and annotations.
pub const GROUP: &str = "ringkv.dev";
/// The annotation that accepts data losses, as a comma-separated list of `<pod>/<incarnation>`.
pub const ACCEPT_DATA_LOSS: &str = "ringkv.dev/accept-data-loss";
/// The annotation that balances the shards once whenever its value changes.
pub const BALANCE: &str = "ringkv.dev/balance";
/// The annotation that lets a scale-in proceed although it is held for safety. Its value is the
/// number of shards to which that applies.
pub const FORCE_SCALE_IN: &str = "ringkv.dev/force-scale-in";
/// The annotation that replaces the cluster token whenever its value changes.
pub const ROTATE_TOKEN: &str = "ringkv.dev/rotate-token";
/// The annotation that, if it is `true`, lets a rolling update replace a storage pod although no
/// node matches the new one.
pub const SKIP_NODE_CHECK: &str = "ringkv.dev/skip-node-check";
