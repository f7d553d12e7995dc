//! Pure. The options of routers, each declared once.
//!
//! An entry gives `ringkv router` and `ringkv local` the flag, its help and its `RINGKV_` variable,
//! gives cluster.json its field, and gives the router its value. An entry under `kubernetes` is
//! also a field of `spec.router` and a value of the chart, and the operator passes it on.

mod forms;
mod user_limits;

use clap::ValueEnum;
use clap::builder::BoolishValueParser;
use serde::{Deserialize, Serialize};
use shard_api::quota::DatabaseLimits;

pub use user_limits::{InvalidUserLimits, UserLimits};

// Append new entries, because the order of a pod's variables must not change.
forms::declare! {
    kubernetes {
        /// Split MGET, MSET, DEL, UNLINK, EXISTS, TOUCH and oversized simple MULTIs among the
        /// shards, which is faster but not atomic.
        #[arg(help_heading = "Atomicity and ordering", value_name = "BOOL", num_args = 0..=1)]
        #[arg(value_parser = BoolishValueParser::new(), default_missing_value = "true")]
        split_multi_key: bool = false,

        /// Which pipelined commands take effect in the order sent: strict (all) or per-key (those
        /// on the same key, which is faster).
        #[arg(help_heading = "Atomicity and ordering", value_name = "ORDER")]
        #[schemars(schema_with = "forms::words::<PipelineOrder>")]
        pipeline_order: PipelineOrder = PipelineOrder::Strict,

        /// Let users who are confined to databases share pub/sub channels only with those who have
        /// the same databases.
        #[arg(help_heading = "Security", value_name = "BOOL", num_args = 0..=1)]
        #[arg(value_parser = BoolishValueParser::new(), default_missing_value = "true")]
        private_channels: bool = true,

        /// Execution time in microseconds from which a command enters the slow log; 0 logs every
        /// command, and -1 none.
        #[arg(help_heading = "Monitoring", value_name = "MICROSECONDS")]
        #[arg(allow_negative_numbers = true)]
        #[schemars(range(min = -1))]
        slowlog_log_slower_than: i64 = resp::redis::DEFAULT_SLOW_THRESHOLD_MICROS,

        /// Export figures for each user on /metrics, which shows their names without a login.
        #[arg(help_heading = "Monitoring", value_name = "BOOL", num_args = 0..=1)]
        #[arg(value_parser = BoolishValueParser::new(), default_missing_value = "true")]
        metrics_user_names: bool = false,

        /// Log a client in as the user whom the common name of its certificate names.
        #[arg(help_heading = "Security", value_name = "BOOL", num_args = 0..=1)]
        #[arg(value_parser = BoolishValueParser::new(), default_missing_value = "true")]
        certificate_logins: bool = false,

        /// Add successful logins to the audit log.
        #[arg(help_heading = "Security", value_name = "BOOL", num_args = 0..=1)]
        #[arg(value_parser = BoolishValueParser::new(), default_missing_value = "true")]
        audit_logins: bool = false,

        /// Add writes to the keys that match this pattern to the audit log.
        #[arg(help_heading = "Security", value_name = "PATTERN")]
        #[schemars(length(max = 1024))]
        audit_keys: String = String::new(),
    }
    others {
        /// Maximum number of connections of one user to each router, or 0 for no limit: N for every
        /// user who is not an admin, NAME=N for one user, or a list such as 100,shop=500.
        #[arg(help_heading = "Limits", value_name = "LIMITS")]
        max_user_clients: UserLimits = UserLimits::default(),

        /// Maximum size of database N in the whole cluster, at which it evicts keys if it has a
        /// policy, and otherwise refuses to grow; takes a list such as 1=10GiB,2=500MiB.
        #[arg(help_heading = "Limits", value_name = "N=BYTES")]
        max_database_bytes: DatabaseLimits = DatabaseLimits::default(),

        /// Which threads of a router serve clients: adaptive (as many as the load needs) or all, as
        /// in a router that shares its process with shards.
        #[arg(help_heading = "Processes", value_name = "MODE")]
        thread_use: ThreadUse = ThreadUse::Adaptive,
    }
}

/// In what order the pipelined commands of a connection take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PipelineOrder {
    /// All commands keep their order, and none runs behind one that was lost. Those for different
    /// slots share transactions.
    Strict,
    /// Commands on the same key keep their order. Those for different shards run in parallel.
    PerKey,
}

/// How many of its threads a router uses for its RESP clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ThreadUse {
    /// As many as the load needs, because fewer threads send larger batches.
    Adaptive,
    /// All of them. A client stays with the thread that accepted it.
    All,
    /// A number that changes several times per second, so that tests keep clients moving.
    #[value(hide = true)]
    Cycle,
}

#[cfg(test)]
mod tests;
