//! Shell. Runs the commands shown in a document verbatim, and compares their output with it.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use e2e::transcript::{Step, compare};
use stages::Cleanup;

use super::settings::{Settings, root};
use super::wait;

/// Time for all commands of a document to finish.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(600);
/// Delimits each command's output in the log.
const MARK: &str = "@@@";

/// Runs all steps in one shell in the repository root, with `namespace` as kubectl's default, and
/// checks each step's output. The shell stops at the first command that fails.
pub(crate) fn run_steps(
    settings: &Settings,
    steps: &[Step],
    namespace: &str,
) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let log = directory.path().join("log");
    let script = directory.path().join("script");
    fs::write(&script, shell_script(steps, namespace))?;
    run(settings, &script, &log)?;
    let log = fs::read_to_string(&log)?;
    for (number, step) in steps.iter().enumerate() {
        let (printed, status) = printed(&log, number)
            .with_context(|| format!("line {}: {}\n{log}", step.line, step.command))?;
        if status != "0" {
            bail!("line {}: {}\nexited with {status}:\n{printed}", step.line, step.command);
        }
        if let Err(difference) = compare(&step.output, printed) {
            bail!("line {}: {}\n{difference}\nfull output:\n{printed}", step.line, step.command);
        }
    }
    Ok(())
}

/// Builds a script that prints a marker before and after each command.
fn shell_script(steps: &[Step], namespace: &str) -> String {
    let mut script = String::from("exec 2>&1\n");
    script.push_str(
        "cp \"$KUBECONFIG\" \"$STORY_KUBECONFIG\"; export KUBECONFIG=$STORY_KUBECONFIG\n",
    );
    script.push_str(&format!("kubectl config set-context --current --namespace={namespace}\n"));
    for (number, step) in steps.iter().enumerate() {
        script.push_str(&format!("printf '\\n{MARK} begin {number}\\n'\n{}\n", step.command));
        script.push_str(&format!("status=$?; printf '\\n{MARK} end {number} %d\\n' $status\n"));
        script.push_str("[ $status = 0 ] || exit\n");
    }
    script
}

/// Runs the script in its own process group, so that its background jobs can be killed afterwards.
fn run(settings: &Settings, script: &Path, log: &Path) -> anyhow::Result<()> {
    let output = fs::File::create(log)?;
    let programs = [&settings.kubectl, &settings.helm].map(|program| {
        program.parent().map(|parent| parent.display().to_string()).unwrap_or_default()
    });
    let path = std::env::var("PATH").unwrap_or_default();
    let path = [programs.join(":"), path].join(":");
    let mut shell = settings
        .command("bash")
        .arg(script)
        .current_dir(root())
        .env("PATH", path.trim_start_matches(':'))
        .env("STORY_KUBECONFIG", script.with_extension("kubeconfig"))
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()
        .context("cannot start bash")?;
    let mut kill = Command::new("bash");
    kill.args(["-c", &format!("kill -KILL -- -{}", shell.id())]);
    let cleanup = Cleanup::schedule(&kill, &log.with_extension("cleanup"))?;
    let ended = wait::until("the commands finish", SCRIPT_TIMEOUT, || {
        shell.try_wait()?.with_context(|| fs::read_to_string(log).unwrap_or_default())
    });
    // Kill any remaining background jobs. This fails harmlessly if there are none.
    let _ = cleanup.run();
    ended.map(drop)
}

/// Extracts a step's output and exit status from the log.
fn printed(log: &str, number: usize) -> Option<(&str, &str)> {
    let begin = format!("{MARK} begin {number}\n");
    let end = format!("\n{MARK} end {number} ");
    let from = log.find(&begin)? + begin.len();
    let rest = log.get(from..)?;
    let to = rest.find(&end)?;
    let status = rest.get(to + end.len()..)?.lines().next()?;
    Some((rest.get(..to)?, status))
}
