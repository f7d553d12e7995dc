//! Shell. Runs the stages of a task and reports how long each one took.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

/// Number of log lines quoted in an error.
const LOG_LINES: usize = 15;
/// Number of lines of each test failure that are repeated in the summary.
const REASON_LINES: usize = 12;

/// The timings and test results of the stages that have run so far.
#[derive(Debug)]
pub struct Report {
    started_at: Instant,
    stages: Vec<(String, Duration)>,
    test_results: Vec<String>,
}

/// A stage that runs in the background.
#[derive(Debug)]
pub struct BackgroundStage {
    stage: String,
    started_at: Instant,
    child: Child,
    log: PathBuf,
}

impl Drop for BackgroundStage {
    /// Kills the command, which is still running if another stage failed first.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Default for Report {
    fn default() -> Self {
        Self { started_at: Instant::now(), stages: Vec::new(), test_results: Vec::new() }
    }
}

impl Report {
    /// Runs a command as a stage, streaming its output to the terminal.
    pub fn run(&mut self, stage: &str, command: &mut Command) -> anyhow::Result<()> {
        println!("\n==> {stage}: {}", command_line(command));
        let started_at = Instant::now();
        let mut child = command
            .current_dir(crate::root())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {}", command_line(command)))?;
        if let Some(stdout) = child.stdout.take() {
            for line in BufReader::new(stdout).lines() {
                let line = line.context("cannot read the output")?;
                println!("{line}");
                if line.starts_with("test result:") {
                    self.test_results.push(line);
                }
            }
        }
        let status = child.wait().context("cannot wait for the command")?;
        self.stages.push((stage.to_owned(), started_at.elapsed()));
        if !status.success() {
            self.print_stages();
            bail!("stage \"{stage}\" failed ({status}): {}", command_line(command));
        }
        Ok(())
    }

    /// Starts a command as a background stage. Its output goes to a log file.
    pub fn start_in_background(
        &self,
        stage: &str,
        command: &mut Command,
    ) -> anyhow::Result<BackgroundStage> {
        let log = crate::release::target_directory().join(format!("{stage}.log"));
        println!("\n==> {stage}: running in the background, logging to {}", log.display());
        let file =
            File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
        command.current_dir(crate::root()).stdout(file.try_clone()?).stderr(file);
        let child = command.spawn();
        let child = child.with_context(|| format!("cannot start {}", command_line(command)))?;
        Ok(BackgroundStage { stage: stage.to_owned(), started_at: Instant::now(), child, log })
    }

    /// Waits for a background stage and prints its output.
    pub fn wait_for(&mut self, mut background: BackgroundStage) -> anyhow::Result<()> {
        println!("\n==> {}: waiting for it to finish", background.stage);
        let status = background.child.wait().context("cannot wait for the command")?;
        self.stages.push((background.stage.clone(), background.started_at.elapsed()));
        let output = fs::read(&background.log).context("cannot read the output")?;
        for line in String::from_utf8_lossy(&output).lines() {
            println!("{line}");
            if line.starts_with("test result:") {
                self.test_results.push(line.to_owned());
            }
        }
        if !status.success() {
            self.print_stages();
            let reasons = reasons(&String::from_utf8_lossy(&output));
            bail!("stage \"{}\" failed ({status})\n{reasons}", background.stage);
        }
        Ok(())
    }

    /// Runs a function as a stage.
    pub fn call(
        &mut self,
        stage: &str,
        function: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        println!("\n==> {stage}");
        let started_at = Instant::now();
        let result = function();
        self.stages.push((stage.to_owned(), started_at.elapsed()));
        if result.is_err() {
            self.print_stages();
        }
        result.with_context(|| format!("stage \"{stage}\" failed"))
    }

    /// Prints each stage's duration, followed by the result lines of all tests.
    pub fn finish(&self) {
        self.print_stages();
        println!();
        for line in &self.test_results {
            println!("{line}");
        }
    }

    fn print_stages(&self) {
        println!();
        for (stage, took) in &self.stages {
            println!("{:>8.1} s  {stage}", took.as_secs_f64());
        }
        println!("{:>8.1} s  total", self.started_at.elapsed().as_secs_f64());
    }
}

fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Extracts the failure messages from test output, without their backtraces.
fn reasons(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    let is_reason = |line: &str| line.starts_with("Error: ") || line.contains(" panicked at ");
    let starts = (0..lines.len()).filter(|&at| lines.get(at).is_some_and(|line| is_reason(line)));
    let reason = |at: usize| {
        let lines = lines.iter().skip(at).take(REASON_LINES);
        lines.take_while(|line| !line.to_lowercase().starts_with("stack backtrace")).copied()
    };
    starts.flat_map(reason).collect::<Vec<_>>().join("\n")
}

/// Formats the last lines of a log for an error message. Returns an empty string for `None`.
#[must_use]
pub fn log_tail(log: Option<&Path>) -> String {
    let Some(path) = log else { return String::new() };
    let text = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().rev().take(LOG_LINES).collect();
    let lines: Vec<&str> = lines.into_iter().rev().collect();
    format!("\nlast lines of {}:\n{}", path.display(), lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_failure_messages_from_test_output() {
        let output = "test a ... ok\nError: lost\n  two keys\n\nStack backtrace:\n 0: start\n\
                      thread 'b' (7) panicked at b.rs:1:\nunequal\nstack backtrace:\n 1: end";
        assert_eq!(
            reasons(output),
            "Error: lost\n  two keys\n\nthread 'b' (7) panicked at b.rs:1:\nunequal"
        );
    }
}
