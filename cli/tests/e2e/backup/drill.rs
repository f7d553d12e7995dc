//! The restore drill in docs/operate/backup.md works as it is written.

use std::{env, fs};

use anyhow::{Context, anyhow, ensure};
use e2e::cluster::{LocalCluster, Options, binary};
use e2e::scenario;
use e2e::transcript::{compare, steps};
use stages::skips::is_installed;
use tokio::process::Command;

const PAGE: &str = "docs/operate/backup.md";
const HEADING: &str = "## Restore drill";

#[test]
fn the_restore_drill_of_the_manual_works() -> anyhow::Result<()> {
    scenario(async {
        if !is_installed("redis-cli", "redis-tools") {
            return Ok(());
        }
        let steps = steps(&fs::read_to_string(stages::root().join(PAGE))?, HEADING);
        ensure!(!steps.is_empty(), "the manual shows no command under {HEADING:?}");
        let live = LocalCluster::start(Options::shards(3)).await?;
        let scratch = LocalCluster::start(Options::shards(2)).await?;
        let ports = [
            ("6379", &live.resp),
            ("5000", &live.http),
            ("7379", &scratch.resp),
            ("7500", &scratch.http),
        ];
        let directory = tempfile::tempdir()?;
        std::os::unix::fs::symlink(binary()?.canonicalize()?, directory.path().join("ringkv"))?;
        let path = format!("{}:{}", directory.path().display(), env::var("PATH")?);

        for step in steps {
            let command = match ports.iter().find(|(port, _)| step.command.contains(port)) {
                Some((port, own)) => {
                    step.command.replace(port, own.split_once(':').context("no port")?.1)
                }
                None => {
                    // Such a command would go to whatever listens on the default port.
                    ensure!(!needs_a_cluster(&step.command), "no port in: {}", step.command);
                    step.command
                }
            };
            let mut shell = Command::new("sh");
            shell.args(["-ec", &command]).current_dir(directory.path());
            let output = shell.env_clear().env("PATH", &path).output().await?;
            ensure!(output.status.success(), "{command}: {output:?}");
            compare(&step.output, &String::from_utf8_lossy(&output.stdout))
                .map_err(|difference| anyhow!("{PAGE}:{}: {difference}", step.line))?;
        }
        Ok(())
    })
}

fn needs_a_cluster(command: &str) -> bool {
    let offline = ["head ", "ringkv backup list ", "ringkv backup verify "];
    !offline.iter().any(|start| command.starts_with(start))
}
