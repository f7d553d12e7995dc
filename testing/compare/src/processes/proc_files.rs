//! Pure. What /proc says of a process.

/// What a process has in memory, pages of its program included: /proc/PID/status.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Memory {
    pub(crate) now_mib: f64,
    /// Since its start.
    pub(crate) most_mib: f64,
}

impl Memory {
    /// `None` for a process that has ended.
    pub(crate) fn parse(status: &str) -> Option<Self> {
        Some(Self { now_mib: mib(status, "VmRSS:")?, most_mib: mib(status, "VmHWM:")? })
    }
}

/// The size in the line that begins with that name.
pub(super) fn mib(text: &str, name: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<f64>().ok()? / 1_024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_told_in_kilobytes() {
        let status = "Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!(Memory::parse(status), Some(Memory { now_mib: 1.0, most_mib: 2.0 }));
        assert_eq!(Memory::parse("VmRSS:\t1 kB\n"), None);
    }
}
