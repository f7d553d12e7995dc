//! Shell. Runs the job queues of the compatibility suite at full speed.

use std::fs;
use std::time::Duration;

use anyhow::Context as _;
use stages::{release, root};

use crate::processes::{command, output_of};

const TIMEOUT: Duration = Duration::from_secs(300);
const INSTALL: &str = "`cargo xtask test --only compatibility --full --install` installs it";

#[derive(Clone, Copy, Debug)]
pub(super) enum Queue {
    Bullmq,
    Sidekiq,
}

impl Queue {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Bullmq => "BullMQ",
            Self::Sidekiq => "Sidekiq",
        }
    }

    pub(super) fn jobs_per_second(self, port: u16, database: u8) -> anyhow::Result<f64> {
        let sources = root().join("testing/e2e/compatibility/applications");
        let failure = || format!("cannot run {}; {INSTALL}", self.name());
        let mut program;
        match self {
            Self::Bullmq => {
                // Node.js looks for libraries beside the script.
                let home = release::target_directory().join("compatibility/node_applications");
                let script = home.join("throughput.mjs");
                fs::copy(sources.join("throughput.mjs"), &script).with_context(failure)?;
                program = command(home.join("node/bin/node"), TIMEOUT);
                program.arg(script);
            }
            Self::Sidekiq => {
                program = command("sidekiq", TIMEOUT);
                program.args("-c 25 -q first -q second -r".split(' '));
                program.arg(sources.join("throughput.rb"));
            }
        }
        program.env("REDIS_URL", format!("redis://127.0.0.1:{port}/{database}"));
        let output = output_of(&mut program).with_context(failure)?;
        let rate = output.lines().last().and_then(|line| line.parse().ok());
        rate.with_context(|| format!("no rate in the output: {output}"))
    }
}
