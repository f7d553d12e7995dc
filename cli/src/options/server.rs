//! Pure. The options of `ringkv router` and `ringkv node` that `ringkv local` takes too.
//!
//! Those that only routers have are declared in `router_options`. Any other needs a field here and
//! a heading in `help`. `ringkv local` saves it and passes it on, and it has an environment
//! variable unless `variables` lists an exception. `None` selects the default. The groups are
//! destructured without `..`, so that no field can stay unapplied.

use clap::{Arg, Args};
use kvnode::LeaseDuration;
pub(crate) use router_options::RouterOptions;
use serde::{Deserialize, Serialize};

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
    /// Time within which deleted and overwritten data leaves a shard's files; a shard may rewrite
    /// its files twice in that time [default: 7d]
    #[arg(long, value_name = "SECONDS", value_parser = Unit::Seconds.at_least::<u64>(1))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) purge_within: Option<u64>,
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

/// Whether `option` belongs to one of these groups.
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
