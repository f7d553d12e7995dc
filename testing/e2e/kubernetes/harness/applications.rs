//! Shell. Sample applications that use redis-py, go-redis and Jedis, configured as
//! docs/develop/clients.md recommends. Each one repeatedly writes a new key, reads it back, and
//! prints `ok`, `error: …` or `wrong: …`. When its stdin closes, it verifies all its keys again.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use super::cluster::SETTLE_TIMEOUT;
use super::settings::Settings;

/// A name, a program and its arguments.
type Program = (&'static str, &'static str, &'static [&'static str]);

const JOB_QUEUE: Program = ("RQ", "venv/bin/python", &["job_queue.py"]);
const COMMANDS: [Program; 3] = [
    ("redis-py", "venv/bin/python", &["application.py"]),
    ("go-redis", "application", &[]),
    ("Jedis", "java", &["-XX:TieredStopAtLevel=1", "-cp", ".:target/dependency/*", "Application"]),
];
/// Enough keys to reach every shard.
const KEYS_PER_LAP: usize = 60;

/// The running applications.
pub(crate) struct Applications(Vec<Application>);

struct Application {
    name: &'static str,
    process: Child,
    lines: Receiver<(Instant, String)>,
    last_ok: Instant,
}

/// What the applications observed between two calls of [`Applications::lap`].
#[derive(Debug, Default)]
pub(crate) struct Lap {
    /// For each application, the longest interval between two `ok` lines.
    pub(crate) pauses: Vec<Duration>,
    pub(crate) errors: Vec<String>,
}

impl Applications {
    /// Starts the applications and waits until they make progress.
    pub(crate) fn start(settings: &Settings, address: SocketAddr) -> anyhow::Result<Self> {
        Self::run(settings, address, &COMMANDS)
    }

    /// Like [`Self::start`], for an application that has a worker run jobs instead of writing keys.
    pub(crate) fn start_job_queue(
        settings: &Settings,
        address: SocketAddr,
    ) -> anyhow::Result<Self> {
        Self::run(settings, address, &[JOB_QUEUE])
    }

    fn run(settings: &Settings, address: SocketAddr, programs: &[Program]) -> anyhow::Result<Self> {
        let start = |&(name, program, arguments): &Program| {
            let mut command = Command::new(settings.applications.join(program));
            command.args(arguments).current_dir(&settings.applications);
            command.args([address.ip().to_string(), address.port().to_string()]);
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut process =
                command.spawn().context("`cargo xtask kubernetes` builds the apps")?;
            let (output, (sender, lines)) = (process.stdout.take().context("output")?, channel());
            let mut read = BufReader::new(output).lines().map_while(Result::ok);
            std::thread::spawn(move || read.try_for_each(|it| sender.send((Instant::now(), it))));
            Ok(Application { name, process, lines, last_ok: Instant::now() })
        };
        let mut all = Self(programs.iter().map(start).collect::<anyhow::Result<_>>()?);
        all.lap()?;
        Ok(all)
    }

    /// Waits until each application has written enough new keys to reach every shard. Returns what
    /// they observed since the previous lap.
    pub(crate) fn lap(&mut self) -> anyhow::Result<Lap> {
        let (started_at, mut lap) = (Instant::now(), Lap::default());
        for Application { name, lines, last_ok, .. } in &mut self.0 {
            let (mut n_keys, mut longest) = (0, Duration::ZERO);
            while n_keys < KEYS_PER_LAP {
                let next = lines.recv_timeout(SETTLE_TIMEOUT.saturating_sub(started_at.elapsed()));
                match next.with_context(|| format!("{name} is stuck: {:?}", lap.errors.last()))? {
                    (at, line) if line == "ok" => {
                        longest = longest.max(at - std::mem::replace(last_ok, at));
                        n_keys += usize::from(at > started_at);
                    }
                    (_, line) if line.starts_with("error") => {
                        lap.errors.push(format!("{name} {line}"));
                    }
                    (_, line) => bail!("{name} {line}"),
                }
            }
            lap.pauses.push(longest);
        }
        Ok(lap)
    }

    /// Stops the applications and checks that each can still read everything it wrote.
    pub(crate) fn finish(mut self) -> anyhow::Result<()> {
        self.0.iter_mut().for_each(|application| application.process.stdin = None);
        for Application { name, process, lines, .. } in &mut self.0 {
            let wrong = lines.iter().find(|(_, line)| line.starts_with("wrong"));
            ensure!(wrong.is_none() && process.wait()?.success(), "{name}: {wrong:?}");
        }
        Ok(())
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
