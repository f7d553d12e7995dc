//! Pure. Parses memory statistics from /proc.

/// Resident memory from /proc/PID/status, including the executable's pages.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Memory {
    pub(crate) resident_mib: f64,
    /// Peak since the process started.
    pub(crate) peak_mib: f64,
}

impl Memory {
    /// Returns `None` if a field is missing, as it is for a process that has exited.
    pub(crate) fn parse(status: &str) -> Option<Self> {
        Some(Self { resident_mib: mib(status, "VmRSS:")?, peak_mib: mib(status, "VmHWM:")? })
    }
}

/// Returns the size in MiB from the line that starts with `name`.
pub(super) fn mib(text: &str, name: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<f64>().ok()? / 1_024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_kilobytes_to_mib() {
        let status = "Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!(Memory::parse(status), Some(Memory { resident_mib: 1.0, peak_mib: 2.0 }));
        assert_eq!(Memory::parse("VmRSS:\t1 kB\n"), None);
    }
}
