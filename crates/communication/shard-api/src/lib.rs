//! Shell. The protocols between the processes of a cluster: the admin API of shards and hosts with
//! its client, and the state that shards report to routers. The crate also has the authentication
//! and HTTP serving code that shards and routers share.

mod access;
mod client;
pub mod delta;
pub mod health;
mod host_names;
mod host_watch;
mod hosts;
mod last_backup;
mod loaded_users;
mod origin;
pub mod quota;
mod router_contact;
mod secret;
mod server;
mod statistics;
mod token;
mod types;
mod usage;
mod users;
mod users_file;
pub mod value_limit;
pub mod view;
mod watchdog;

pub use access::Access;
pub use capacity::MemoryUsage;
pub use client::{ClientError, ShardClient};
pub use host_names::HostNames;
pub use host_watch::HostWatch;
pub use hosts::{Host, Hosts, Refusal};
pub use last_backup::LastBackup;
pub use loaded_users::{LoadedUsers, users_route};
pub use origin::check_origin;
pub use ring::MIN_LARGE_KEY_BYTES;
pub use router_contact::RouterContact;
pub use secret::{MAX_SECRET_BYTES, Secret, SecretError, SecretFile, bearer, credentials};
pub use server::{DeltaQuery, serve, serve_with_half_close};
pub use statistics::{
    Activity, CollectionSize, DatabaseActivity, EvictionUsage, HotKey, KeyName, LargeKey,
    MAX_KEY_NAME_BYTES, MAX_LISTED_KEYS, StorageUsage, Usage,
};
pub use token::{Token, TokenRole, Tokens, token_route};
pub use types::*;
pub use usage::{ProcessMetrics, memory_usage, memory_with_children, process_usage};
pub use users::{
    Account, AccountError, AclRoleError, LineError, MAX_USERS_FILE_BYTES, NoPassword, Users,
    UsersError, UsersRecord, is_password_rule,
};
pub use users_file::{UsersFile, UsersFileError, users_digest};
pub use view::{RangeClaim, ShardView};
pub use watchdog::{MAX_UNRESPONSIVE, Watchdog};
