//! Shell. Runs commands to completion, and reads process statistics from /proc.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// USER_HZ, the unit of times in /proc. It is 100 on all common architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Runs a command and returns its stdout. On failure, the error includes stdout and stderr.
pub fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let line = format!("{command:?}").replace('"', "");
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start {line}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    ensure!(
        output.status.success(),
        "{line} failed ({}): {stdout}{}",
        output.status,
        stderr.trim()
    );
    Ok(stdout)
}

/// Points kubectl and Helm at the cluster of `kubeconfig`, whatever the inherited environment says.
pub fn select_cluster<'a>(command: &'a mut Command, kubeconfig: &Path) -> &'a mut Command {
    // Variables such as `HELM_KUBEAPISERVER` take precedence over the kubeconfig.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HELM_KUBE") {
            command.env_remove(name);
        }
    }
    command.env_remove("HELM_NAMESPACE").env("KUBECONFIG", kubeconfig)
}

/// Statistics of a running process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Stat {
    /// The parent's PID.
    pub parent: u32,
    /// User and system CPU time of all threads, in seconds.
    pub cpu_seconds: f64,
    /// CPU time of the descendants that have exited and been reaped, in seconds.
    pub children_cpu_seconds: f64,
    /// Start time, in clock ticks since boot.
    pub started: u64,
}

impl Stat {
    /// Reads /proc/PID/stat. Returns `None` if the process does not exist or is a zombie.
    #[must_use]
    pub fn of(pid: impl std::fmt::Display) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(line: &str) -> Option<Self> {
        // The program name is in parentheses, and may itself contain parentheses.
        let (_, rest) = line.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        if matches!(fields.first(), None | Some(&"Z" | &"X")) {
            return None;
        }
        let seconds = |at: usize| Some(fields.get(at)?.parse::<f64>().ok()? / TICKS_PER_SECOND);
        Some(Self {
            parent: fields.get(1)?.parse().ok()?,
            cpu_seconds: seconds(11)? + seconds(12)?,
            children_cpu_seconds: seconds(13)? + seconds(14)?,
            started: fields.get(19)?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_any_program_name_and_ignores_zombies() {
        let line = "7 (a) Z 1 (b) S 1 7 7 0 -1 4194560 12 0 0 0 21034 3566 200 50 20 0 6 0 12345 1";
        let expected =
            Stat { parent: 1, cpu_seconds: 246.0, children_cpu_seconds: 2.5, started: 12_345 };
        assert_eq!(Stat::parse(line), Some(expected));
        for ended in ["", "1 (x", "1 (x)", "1 (x) S 1", &line.replace(" S ", " Z ")] {
            assert_eq!(Stat::parse(ended), None, "{ended}");
        }
    }
}
