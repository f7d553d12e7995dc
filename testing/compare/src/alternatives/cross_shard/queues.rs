//! Shell. Runs the job queues of the compatibility suite at full speed.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use stages::{release, root};
use testkit::profile::Router;

use crate::processes::bound_to_parent;

const SOURCES: &str = "testing/e2e/compatibility/applications";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Queue {
    Bullmq,
    Sidekiq,
    Rq,
    Celery,
}

/// The process with a queue's producers and workers, which is killed on drop.
pub(super) struct Program(Child);

impl Queue {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Bullmq => "BullMQ",
            Self::Sidekiq => "Sidekiq",
            Self::Rq => "RQ",
            Self::Celery => "Celery",
        }
    }

    pub(crate) fn failure(self) -> String {
        let install = "cargo xtask test --only compatibility --full --install";
        format!("{} has failed; if it is missing, `{install}` installs it", self.name())
    }

    /// Starts the queue. The iterator yields for each completed job, and ends with the program.
    pub(super) fn start(
        self,
        routers: &[Router],
        database: u8,
    ) -> anyhow::Result<(Program, impl Iterator<Item = ()> + use<>)> {
        let url = |router: &Router| format!("redis://127.0.0.1:{}/{database}", router.resp);
        let mut command = self.command().with_context(|| self.failure())?;
        command.env("REDIS_URLS", Vec::from_iter(routers.iter().map(url)).join(" "));
        let mut program = Program(command.stdout(Stdio::piped()).spawn()?);
        let output = BufReader::new(program.0.stdout.take().context("the program has no output")?);
        let lines = output.lines().map_while(Result::ok);
        Ok((program, lines.filter(|line| line == "completed").map(drop)))
    }

    fn command(self) -> anyhow::Result<Command> {
        let sources = root().join(SOURCES);
        let installed = release::target_directory().join("compatibility");
        let python = |script| {
            let mut command =
                bound_to_parent(installed.join("python_applications/venv/bin/python"));
            command.arg(sources.join(script));
            command
        };
        let mut command;
        match self {
            Self::Bullmq => command = node("throughput.mjs")?,
            Self::Sidekiq => {
                command = bound_to_parent("sidekiq");
                command.args("-c 25 -q first -q second -r".split(' '));
                command.arg(sources.join("throughput.rb"));
            }
            Self::Rq => command = python("throughput.py"),
            Self::Celery => command = python("throughput_celery.py"),
        }
        Ok(command)
    }
}

/// Builds the command that runs a script with the Node.js libraries of the compatibility suite.
pub(crate) fn node(script: &str) -> anyhow::Result<Command> {
    let installed = release::target_directory().join("compatibility/node_applications");
    // Node.js looks for libraries beside the script.
    fs::copy(root().join(SOURCES).join(script), installed.join(script))?;
    let mut command = bound_to_parent(installed.join("node/bin/node"));
    command.arg(installed.join(script));
    Ok(command)
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
