//! Shell. Reads the memory and CPU usage of this process.

use std::time::Duration;
use std::{fmt, fs};

use capacity::MemoryUsage;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use resp::redis::ProcessUsage;

/// The unit of times in /proc, which Linux fixes at 100 Hz.
const TICK: Duration = Duration::from_millis(10);

/// Reads the usage from /proc; `None` on systems without it.
#[must_use]
pub fn process_usage() -> Option<ProcessUsage> {
    let read = |path| fs::read_to_string(path).ok();
    parse(&read("/proc/self/stat")?, &read("/proc/self/status")?, &read("/proc/meminfo")?)
}

/// Reads the memory usage that counts against this process's limit, or else its resident size.
#[must_use]
pub fn memory_usage() -> Option<MemoryUsage> {
    Some(match shell::memory::used_and_limit_bytes() {
        Some((bytes, limit)) => {
            MemoryUsage { bytes, limit_bytes: Some(limit), source: shell::memory::cgroup_id() }
        }
        None => MemoryUsage {
            bytes: process_usage()?.resident_bytes,
            limit_bytes: None,
            source: shell::memory::process_id(),
        },
    })
}

/// Adds the resident sizes of a process's children to its `own` usage. Under a memory limit, that
/// is the container's, which includes them already.
#[must_use]
pub fn memory_with_children(own: MemoryUsage, process_ids: &[u32]) -> MemoryUsage {
    if own.limit_bytes.is_some() || process_ids.is_empty() {
        return own;
    }
    let sizes = process_ids.iter().filter_map(|id| {
        field_bytes(&fs::read_to_string(format!("/proc/{id}/status")).ok()?, "VmRSS:")
    });
    // Hosts that share a process do not share its children, so each shows its own figure.
    MemoryUsage { bytes: sizes.fold(own.bytes, u64::saturating_add), source: None, ..own }
}

/// Exports this process's version, memory and CPU time, to a registry with the prefix `ringkv`.
#[derive(Debug)]
pub struct ProcessMetrics;

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut encode = |name: &str, help: &str, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let build = Family::<[(&str, &str); 1], Gauge>::default();
        build.get_or_create(&[("version", env!("CARGO_PKG_VERSION"))]).set(1);
        encode("build_info", "Always 1. The label has the process's version.", &build)?;
        let Some(usage) = process_usage() else { return Ok(()) };
        let memory = ConstGauge::new(i64::try_from(usage.resident_bytes).unwrap_or(i64::MAX));
        encode("process_resident_memory_bytes", "Resident memory of the process.", &memory)?;
        let time = ConstCounter::new((usage.user_time + usage.system_time).as_secs_f64());
        encode("process_cpu_seconds", "User and system CPU time of the process.", &time)
    }
}

fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let kib = text.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix("kB"))?;
    kib.trim().parse::<u64>().ok()?.checked_mul(1_024)
}

fn parse(stat: &str, status: &str, meminfo: &str) -> Option<ProcessUsage> {
    // The second field is the program's name in parentheses, which may contain anything.
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    // The next two fields are utime and stime, in ticks.
    let mut time = || Some(TICK.mul_f64(times.next()?.parse::<u64>().ok()? as f64));
    Some(ProcessUsage {
        resident_bytes: field_bytes(status, "VmRSS:")?,
        system_bytes: field_bytes(meminfo, "MemTotal:")?,
        user_time: time()?,
        system_time: time()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn children_are_added_unless_a_container_includes_them() {
        let own = MemoryUsage { bytes: 1, limit_bytes: None, source: Some(7) };
        let children = [std::process::id(), u32::MAX];
        let total = memory_with_children(own, &children);
        assert!(total.bytes > 1 << 10 && total.source.is_none(), "{total:?}");
        let container = MemoryUsage { limit_bytes: Some(2), ..own };
        assert_eq!(memory_with_children(container, &children), container);
    }

    #[test]
    fn usage_is_parsed_from_proc_files() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 91 0 0 0 200 50 0 0 20 0 1 0";
        let usage = parse(stat, "VmHWM:\t 9 kB\nVmRSS:\t    2 kB\n", "MemTotal:   4 kB\n").unwrap();
        assert_eq!((usage.resident_bytes, usage.system_bytes), (2_048, 4_096));
        assert_eq!((usage.user_time.as_millis(), usage.system_time.as_millis()), (2_000, 500));
        assert_eq!(parse(stat, "", ""), None);
    }
}
