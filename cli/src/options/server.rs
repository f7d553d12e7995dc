//! Pure. The options of `ringkv router` and `ringkv node` that `ringkv local` takes too.
//!
//! An option needs only a field here and a heading in `help`. `ringkv local` saves it and passes it
//! on, and it has an environment variable unless `variables` lists an exception. `None` selects the
//! default. The groups are destructured without `..`, so that no field can stay unapplied.

use clap::builder::BoolishValueParser;
use clap::{Arg, Args};
use kvnode::LeaseDuration;
use router::{PipelineOrder, ThreadUse, UserLimits};
use serde::{Deserialize, Serialize};
use shard_api::quota::DatabaseLimits;

use super::group::OptionGroup;
use super::number::Unit;
use super::size;

/// The options of both routers and shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
pub(crate) struct SharedOptions {
    /// Maximum size of a value, which must be the same for routers and shards [default: 16 to 64
    /// MiB, as memory allows]
    #[arg(long, value_name = "BYTES", value_parser = size::any::<usize>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_value_bytes: Option<usize>,
    /// Memory for requests and replies, in a router and in each shard; work waits while it is in
    /// use [default: 1 GiB, or for a router half of a lower memory limit]
    #[arg(long, value_name = "BYTES", value_parser = size::any::<usize>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_clients_bytes: Option<usize>,
    /// CPU time after which a script or transaction is aborted, which must be the same for routers
    /// and shards [default: 5000]
    #[arg(long, value_name = "MS")]
    #[arg(value_parser = Unit::Milliseconds.within::<u64>(kvnode::Config::SCRIPT_MS))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_script_ms: Option<u64>,
}

/// The options of routers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
pub(crate) struct RouterOptions {
    /// Split MGET, MSET, DEL, UNLINK, EXISTS, TOUCH and oversized simple MULTIs among the shards,
    /// which is faster but not atomic [default: false]
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    split_multi_key: Option<bool>,
    /// Which pipelined commands take effect in the order sent: strict (all) or per-key (those on
    /// the same key, which is faster) [default: strict]
    #[arg(long, value_name = "ORDER", value_enum, hide_possible_values = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pipeline_order: Option<PipelineOrder>,
    /// Let users who are confined to databases share pub/sub channels only with those who have the
    /// same databases; unless this is false, they cannot log in before cluster version 0.5
    /// [default: true]
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    private_channels: Option<bool>,
    /// Execution time from which a command enters the slow log; 0 logs every command, and a
    /// negative number none [default: 10000]
    #[arg(long, value_name = "MICROSECONDS", allow_negative_numbers = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    slowlog_log_slower_than: Option<i64>,
    /// Export figures for each user on /metrics, which shows their names without a login
    /// [default: false]
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics_user_names: Option<bool>,
    /// Maximum number of connections of one user to each router: N for every user who is not an
    /// admin, NAME=N for one user, or a list such as 100,shop=500; needs cluster version 0.5
    /// [default: 0, no limit]
    #[arg(long, value_name = "LIMITS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_user_clients: Option<UserLimits>,
    /// Maximum size of database N in the whole cluster, at which it evicts keys if it has a policy,
    /// and otherwise refuses to grow; takes a list such as 1=10GiB,2=500MiB; needs cluster version
    /// 0.5 [default: none]
    #[arg(long, value_name = "N=BYTES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_database_bytes: Option<DatabaseLimits>,
    /// Which threads of a router serve clients: adaptive (as many as the load needs) or all, as in
    /// a router that shares its process with shards [default: adaptive]
    #[arg(long, value_name = "MODE", value_enum, hide_possible_values = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    thread_use: Option<ThreadUse>,
}

/// The options of shards and their hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
pub(crate) struct HostOptions {
    /// Size of each shard's read cache [default: up to a quarter of the shard's share of the
    /// memory limit; without one, 32 MiB, or in `ringkv local` an eighth of the machine's memory
    /// divided among the shards]
    #[arg(long, value_name = "BYTES", value_parser = size::any::<u64>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cache_bytes: Option<u64>,
    /// Disk space that each shard reserves so that deletes still work when the disk is full
    /// [default: 64 MiB]
    #[arg(long, value_name = "BYTES", value_parser = size::any::<u64>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disk_reserve_bytes: Option<u64>,
    /// Size of each shard's data, in all databases, that eviction keeps it below, or 0 for about
    /// half of the disk space that it can use [default: 0]
    #[arg(long, value_name = "BYTES", value_parser = size::eviction_limit)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) eviction_bytes: Option<u64>,
    /// Length of a leader's lease, 200 to 800; a leader that is silent for 1.25 times as long is
    /// replaced [default: 400]
    #[arg(long, value_name = "MS")]
    #[arg(value_parser = Unit::Milliseconds.within::<u64>(LeaseDuration::MILLIS))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease_ms: Option<u64>,
}

impl OptionGroup for SharedOptions {}
impl OptionGroup for RouterOptions {}
impl OptionGroup for HostOptions {}

impl RouterOptions {
    /// Overrides `defaults` with the options that are set.
    pub(crate) fn apply(self, defaults: router::Config) -> router::Config {
        let Self {
            split_multi_key,
            pipeline_order,
            private_channels,
            slowlog_log_slower_than,
            metrics_user_names,
            max_user_clients,
            max_database_bytes,
            thread_use,
        } = self;
        router::Config {
            split_multi_key: split_multi_key.unwrap_or(defaults.split_multi_key),
            pipeline_order: pipeline_order.unwrap_or(defaults.pipeline_order),
            private_channels: private_channels.unwrap_or(defaults.private_channels),
            slow_threshold_micros: slowlog_log_slower_than
                .unwrap_or(defaults.slow_threshold_micros),
            exports_user_names: metrics_user_names.unwrap_or(defaults.exports_user_names),
            user_clients_max: max_user_clients.unwrap_or(defaults.user_clients_max),
            database_bytes_max: max_database_bytes.unwrap_or(defaults.database_bytes_max),
            thread_use: thread_use.unwrap_or(defaults.thread_use),
            ..defaults
        }
    }
}

/// Whether `option` is defined in this file.
pub(crate) fn contains(option: &Arg) -> bool {
    SharedOptions::contains(option)
        || RouterOptions::contains(option)
        || HostOptions::contains(option)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Default, PartialEq, Parser)]
    struct Line {
        #[command(flatten)]
        shared: SharedOptions,
        #[command(flatten)]
        router: RouterOptions,
        #[command(flatten)]
        host: HostOptions,
    }

    #[test]
    fn a_negative_threshold_is_not_mistaken_for_a_flag() {
        let line = Line::try_parse_from(["x", "--slowlog-log-slower-than", "-1"]).unwrap();
        assert_eq!(line.router.arguments(), ["--slowlog-log-slower-than=-1"]);
    }

    #[test]
    fn every_option_is_saved_and_passed_on_unchanged() {
        for option in Line::augment_args(clap::Command::default()).get_arguments() {
            let name = option.get_long().unwrap();
            let words = option.get_possible_values();
            let words =
                words.iter().map(|word| word.get_name()).chain(["1MiB", "500", "1=1MiB", "none"]);
            let parse = |value| Line::try_parse_from(["x", &format!("--{name}={value}")]).ok();
            let given: Vec<Line> = words.filter_map(parse).collect();
            assert!(!given.is_empty(), "add a valid value for --{name} to this test");
            for line in given {
                let arguments = [
                    SharedOptions::default().or(line.shared.clone()).arguments(),
                    RouterOptions::default().or(line.router.clone()).arguments(),
                    HostOptions::default().or(line.host.clone()).arguments(),
                ];
                let passed = ["x".to_owned()].into_iter().chain(arguments.concat());
                assert_eq!(Line::try_parse_from(passed).unwrap(), line);
            }
        }
    }
}
