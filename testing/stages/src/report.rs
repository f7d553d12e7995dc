//! Shell. Runs the steps of a task or stage, and reports how long each one took.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

/// Number of log lines quoted in an error.
const LOG_LINES: usize = 15;

/// The durations of the steps that have run so far.
#[derive(Debug, Default)]
pub struct Report {
    steps: Vec<(String, Duration)>,
}

impl Report {
    /// Runs a command as a step, in the root of the repository.
    pub fn run(&mut self, step: &str, command: &mut Command) -> anyhow::Result<()> {
        self.call(step, || {
            let line = command_line(command);
            println!("{line}");
            let status = crate::skips::run_and_list(command.current_dir(crate::root()));
            let status = status.with_context(|| format!("cannot start {line}"))?;
            ensure!(status.success(), "{line}: {status}");
            Ok(())
        })
    }

    /// Runs independent steps, even if some of them fail. The error lists those.
    pub fn run_all<'a>(
        &mut self,
        steps: impl IntoIterator<Item = (&'a str, Command)>,
    ) -> anyhow::Result<()> {
        let errors = steps.into_iter().filter_map(|(step, mut it)| self.run(step, &mut it).err());
        let errors: Vec<String> = errors.map(|error| format!("{error:#}")).collect();
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }

    /// Runs a function as a step.
    pub fn call<T>(
        &mut self,
        step: &str,
        function: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        println!("\n--> {step}");
        let started = Instant::now();
        let result = function();
        self.steps.push((step.to_owned(), started.elapsed()));
        result.with_context(|| format!("step \"{step}\" failed"))
    }

    /// Prints the duration of each step.
    pub fn finish(&self) {
        println!();
        for (step, took) in &self.steps {
            println!("{:>8.1} s  {step}", took.as_secs_f64());
        }
    }
}

fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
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
