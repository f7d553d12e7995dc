//! Pure. The limits that `ringkv local` passes on to its shards and its router.

use clap::Arg;

use super::cluster_file::ClusterFile;
use crate::options::group::OptionGroup as _;
use crate::options::{server, size};

/// The upper bound of `--max-value-bytes`. A value must fit into a reply, which is at most 256 MiB.
const MAX_VALUE_BYTES: u64 = 255 << 20;
/// A smaller cache or memory limit was probably meant to have a unit.
const MIN_PLAUSIBLE_BYTES: u64 = 64 << 10;

/// Adapts an option of routers or shards to `ringkv local`. Because it is saved, the help says so,
/// and a size with which nothing would work is refused.
pub(super) fn as_saved(option: Arg) -> Arg {
    if !server::contains(&option) {
        return option;
    }
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let option = option.help(match help.strip_suffix(']') {
        Some(until_default) => format!("{until_default}; saved]"),
        None => format!("{help} [saved]"),
    });
    match option.get_long() {
        Some("max-value-bytes") => option.value_parser(size::within::<usize>(1..=MAX_VALUE_BYTES)),
        Some("max-clients-bytes") => option.value_parser(size::within::<usize>(1..=u64::MAX)),
        _ => option,
    }
}

impl ClusterFile {
    /// Notes about amounts of memory that look as if their unit had been left out.
    pub(super) fn notes_on_limits(&self) -> impl Iterator<Item = String> + use<> {
        let sizes = [
            ("cache-bytes", self.host_settings.cache_bytes),
            ("max-clients-bytes", self.shared_settings.max_clients_bytes.map(|bytes| bytes as u64)),
        ];
        sizes.into_iter().filter_map(|(name, bytes)| {
            let bytes = bytes.filter(|bytes| (1..MIN_PLAUSIBLE_BYTES).contains(bytes))?;
            Some(format!("--{name} is only {bytes} bytes; for more, add a unit, as in {bytes}MiB"))
        })
    }

    /// The options for `ringkv router`, except `--max-clients`, which depends on the system.
    pub(super) fn router_options(&self) -> Vec<String> {
        [self.shared_settings.arguments(), self.router_settings.arguments()].concat()
    }

    /// The options for `ringkv node`. Omits `--max-clients`, which could lock the router out.
    pub(super) fn host_options(&self) -> Vec<String> {
        [self.shared_settings.arguments(), self.host_settings.arguments()].concat()
    }
}

/// The option that gives a host its share of the memory. Without a limit, a cluster leaves half of
/// the machine to other programs.
pub(super) fn memory_option(
    limit: Option<u64>,
    physical: Option<u64>,
    n_hosts: usize,
) -> Option<String> {
    let total = limit.or(physical.map(|physical| physical / 2))?;
    Some(format!("--memory-bytes={}", total / n_hosts.max(1) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiny_cache_gets_a_note() {
        let notes = |bytes| {
            let mut cluster = ClusterFile::example();
            cluster.host_settings.cache_bytes = Some(bytes);
            cluster.notes_on_limits().count()
        };
        assert_eq!([0, 512, MIN_PLAUSIBLE_BYTES].map(notes), [0, 1, 0]);
    }

    #[test]
    fn hosts_share_the_limit_or_half_of_the_machine() {
        assert_eq!(memory_option(Some(600), Some(9_000), 3).unwrap(), "--memory-bytes=200");
        assert_eq!(memory_option(None, Some(9_000), 3).unwrap(), "--memory-bytes=1500");
        assert_eq!(memory_option(None, None, 3), None);
    }
}
