//! Shell. The subcommands of `ringkv`. Each has a type for its arguments, and a function `run`.

pub(crate) mod accept_loss;
pub(crate) mod backup;
pub(crate) mod balance;
pub(crate) mod bench;
pub(crate) mod certs;
pub(crate) mod completions;
#[cfg(feature = "kubernetes")]
pub(crate) mod crd;
pub(crate) mod export;
mod follow;
pub(crate) mod hash_tags;
pub(crate) mod health;
pub(crate) mod import;
pub(crate) mod local;
pub(crate) mod node;
#[cfg(feature = "kubernetes")]
pub(crate) mod operator;
pub(crate) mod placeholder;
pub(crate) mod plan;
pub(crate) mod replication_factor;
pub(crate) mod restore;
pub(crate) mod ring;
pub(crate) mod router;
pub(crate) mod scale;
pub(crate) mod status;
