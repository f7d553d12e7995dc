//! Shell. Reads the memory and CPU usage of this process.

use std::fs;
use std::time::Duration;

use resp::redis::ProcessUsage;

use crate::statistics::MemoryUsage;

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
        Some((bytes, limit)) => MemoryUsage { bytes, limit_bytes: Some(limit) },
        None => MemoryUsage { bytes: process_usage()?.resident_bytes, limit_bytes: None },
    })
}

fn parse(stat: &str, status: &str, meminfo: &str) -> Option<ProcessUsage> {
    let bytes = |text: &str, name: &str| {
        let kib = text.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix("kB"))?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1_024)
    };
    // The second field is the program's name in parentheses, which may contain anything.
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    // The next two fields are utime and stime, in ticks.
    let mut time = || Some(TICK.mul_f64(times.next()?.parse::<u64>().ok()? as f64));
    Some(ProcessUsage {
        resident_bytes: bytes(status, "VmRSS:")?,
        system_bytes: bytes(meminfo, "MemTotal:")?,
        user_time: time()?,
        system_time: time()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_parsed_from_proc_files() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 91 0 0 0 200 50 0 0 20 0 1 0";
        let usage = parse(stat, "VmHWM:\t 9 kB\nVmRSS:\t    2 kB\n", "MemTotal:   4 kB\n").unwrap();
        assert_eq!((usage.resident_bytes, usage.system_bytes), (2_048, 4_096));
        assert_eq!((usage.user_time.as_millis(), usage.system_time.as_millis()), (2_000, 500));
        assert_eq!(parse(stat, "", ""), None);
    }
}
