//! Shell. Runs a fixed workload repeatedly, failing a different system call each time. The shard
//! must exit unless the failure is tolerable, and all acknowledged writes must survive a restart.
//!
//! strace injects the failures. It counts calls per thread, so a call is identified by its name,
//! its file, and its ordinal among such calls in its thread. The main thread's startup calls are
//! counted without regard to the file, because some file names are random.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, anyhow, ensure};
use testkit::copy_directory;

use super::oracle::WriteCounts;
use super::solo::Solo;
use super::trace::{self, Call, Kind};
use super::{Progress, files_below};
use crate::random::Random;

/// System calls that modify the disk or open files.
const CALLS: &str = "write,pwrite64,writev,pwritev,fsync,fdatasync,ftruncate,fallocate,openat,\
                     rename,renameat,renameat2,mkdir,mkdirat,unlink,unlinkat";
/// Number of commands before and after the ring change in the middle of the workload.
const COMMANDS: u32 = 20;
/// Preload size for the existing directory. It makes the WAL the largest file, so that a file size
/// limit affects only the WAL.
const USED_BYTES: u32 = 256 << 10;
/// A short write is cut off at most this many bytes past the end of the WAL.
const MAX_SHORT_WRITE_OFFSET: u32 = 8_000;
/// Enough rounds of [`COMMANDS`] to grow the WAL past the file size limit.
const MAX_ROUNDS_TO_LIMIT: u32 = 50;
/// One short write is tried for every this many injected failures.
const FAULTS_PER_SHORT_WRITE: usize = 4;
/// Calls whose failure must stop the process, because the state on disk is then unknown.
const FATAL_CALLS: [&str; 9] = [
    "write",
    "pwrite64",
    "writev",
    "pwritev",
    "fsync",
    "fdatasync",
    "ftruncate",
    "rename",
    "renameat",
];
const NO_SPACE: &str = "ENOSPC";
/// Files and calls whose failure is tolerated, because the shard does without them or retries.
const TOLERATED: [(&str, &str); 3] = [
    // The version limit is advanced long before it is reached, and retried on failure. Moving it
    // back at shutdown is optional.
    ("clock.new", "the version limit"),
    // The reserve holds no data. Until it can be created, writes that grow the data are refused.
    ("/RESERVE/", "the disk reserve"),
    // An obsolete file that cannot be removed is removed at the next start.
    ("unlink", "removal of an old file"),
];

/// Statistics of a fault injection run.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of possible faults.
    known: usize,
    /// Number of injected failures by system call.
    injected: BTreeMap<String, u32>,
    /// Faults that did not trigger, because another call with the same ordinal failed first or the
    /// call was not made in that run.
    not_triggered: u32,
    /// Number of failures after which the shard exited. `tolerated` counts those after which it
    /// kept running, by the reason why that is allowed.
    exits: u32,
    tolerated: BTreeMap<String, u32>,
    /// Writes cut off at a random byte, after each of which the shard exited.
    short_writes: u32,
    found: WriteCounts,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { known, injected, not_triggered, exits, tolerated, short_writes, found } = self;
        write!(
            f,
            "{known} possible faults, injected {injected:?}, {not_triggered} not triggered; \
             {exits} exits, tolerated {tolerated:?}; {short_writes} short writes, with an exit \
             after each. {} acknowledged writes survived, 0 lost; unacknowledged writes: {} \
             applied, {} not applied",
            found.kept, found.applied, found.not_applied
        )
    }
}

/// One system call failure to inject.
#[derive(Clone, Debug)]
struct Fault {
    /// Whether the shard starts on a new directory rather than an existing one.
    is_creation: bool,
    kind: Kind,
    number: u32,
    error: &'static str,
}

/// Injects a random `sample` of the possible faults, or all of them if it is `None`. An inner `Err`
/// explains why the test cannot run on this machine.
///
/// # Errors
/// Fails if an acknowledged write is lost, or the shard continues after a fatal failure.
pub async fn run(
    seed: u64,
    sample: Option<usize>,
    directory: &Path,
    progress: &mut Progress,
) -> anyhow::Result<Result<Summary, String>> {
    if let Err(error) = Command::new("strace").arg("--version").output() {
        return Ok(Err(format!("strace: {error}")));
    }
    let mut sweep = Sweep::new(directory).await?;
    let mut faults = sweep.known_faults().await?;
    sweep.summary.known = faults.len();
    let mut random = Random::new(seed);
    while sample.is_some_and(|sample| faults.len() > sample) {
        let index = random.below(u32::try_from(faults.len())?);
        faults.swap_remove(index as usize);
    }
    for fault in &faults {
        let tried = sweep.try_fault(fault).await;
        tried.with_context(|| format!("{fault:?}, seed {seed}"))?;
        progress.report(&sweep.summary);
    }
    for _ in 0..faults.len().div_ceil(FAULTS_PER_SHORT_WRITE) {
        let beyond = 1 + random.below(MAX_SHORT_WRITE_OFFSET);
        let tried = sweep.try_short_write(beyond).await;
        tried.with_context(|| {
            format!("short write {beyond} bytes past the WAL's end, seed {seed}")
        })?;
        progress.report(&sweep.summary);
    }
    Ok(Ok(sweep.summary))
}

struct Sweep {
    directory: PathBuf,
    /// A killed shard, whose data is the template for the existing directory.
    used: Solo,
    summary: Summary,
}

impl Sweep {
    async fn new(directory: &Path) -> anyhow::Result<Self> {
        let mut used = Solo::prepare(directory, &directory.join("used")).await?;
        used.create().await?;
        used.fill(USED_BYTES).await?;
        used.shard.kill()?;
        Ok(Self { directory: directory.to_owned(), used, summary: Summary::default() })
    }

    /// Enumerates the possible faults by tracing fault-free runs.
    async fn known_faults(&mut self) -> anyhow::Result<Vec<Fault>> {
        let mut faults = Vec::new();
        for is_creation in [true, false] {
            let mut solo = self.prepare(is_creation).await?;
            let (_, calls) = self.run_traced(&mut solo, is_creation, &[]).await?;
            ensure!(!calls.is_empty(), "strace traced nothing");
            let mut add = |kind: &Kind, number| {
                let error = if number % 2 == 0 { NO_SPACE } else { "EIO" };
                faults.push(Fault { is_creation, kind: kind.clone(), number, error });
            };
            for (kind, numbers) in trace::of_main_thread(&calls) {
                numbers.into_iter().for_each(|number| add(&kind, number));
            }
            for (kind, count) in trace::by_file(&calls) {
                (1..=count).for_each(|number| add(&kind, number));
            }
        }
        Ok(faults)
    }

    /// Prepares a shard on a new directory or on a copy of the existing one.
    async fn prepare(&self, is_creation: bool) -> anyhow::Result<Solo> {
        let data = self.directory.join("data");
        let mut solo = Solo::prepare(&self.directory, &data).await?;
        if !is_creation {
            copy_directory(&self.used.shard.data, &data)?;
            solo.resume_from(&self.used);
        } else if data.exists() {
            fs::remove_dir_all(&data)?;
        }
        Ok(solo)
    }

    /// Runs the workload under strace. Returns the shard's exit status and its system calls.
    async fn run_traced(
        &self,
        solo: &mut Solo,
        is_creation: bool,
        options: &[String],
    ) -> anyhow::Result<(ExitStatus, Vec<Call>)> {
        let log = self.directory.join("trace").display().to_string();
        let traced = format!("trace={CALLS}");
        let strace =
            ["strace", "-f", "-qq", "-y", "-s", "0", "--seccomp-bpf", "-e", &traced, "-o", &log];
        let strace = strace.iter().map(|word| (*word).to_owned());
        solo.shard.wrapper = strace.chain(options.iter().cloned()).collect();
        let status = work(solo, is_creation).await?;
        let data = solo.shard.data.display().to_string();
        Ok((status, trace::parse(&fs::read_to_string(&log)?, &data)))
    }

    async fn try_fault(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let mut solo = self.prepare(fault.is_creation).await?;
        let Kind { name, file } = &fault.kind;
        let inject = format!("inject={name}:error={}:when={}", fault.error, fault.number);
        let mut options = vec!["-e".to_owned(), inject];
        if let Some(file) = file {
            options.extend(["-P".to_owned(), solo.shard.data.join(file).display().to_string()]);
        }
        let (status, calls) = self.run_traced(&mut solo, fault.is_creation, &options).await?;
        match calls.iter().find(|call| call.is_injected) {
            None => {
                self.summary.not_triggered += 1;
                ensure!(status.success(), "no call failed, and the shard exited with {status}");
            }
            Some(first) => {
                *self.summary.injected.entry(name.clone()).or_default() += 1;
                if status.success() {
                    // The shard can recover from a full disk by releasing its reserve.
                    let had_reserve =
                        (fault.error == NO_SPACE).then_some("written from the reserve");
                    let why =
                        had_reserve.or_else(|| reason_to_tolerate(first)).ok_or_else(|| {
                            anyhow!(
                                "the shard kept running after {first:?} failed:\n{}",
                                solo.shard.output()
                            )
                        })?;
                    *self.summary.tolerated.entry(why.to_owned()).or_default() += 1;
                } else {
                    self.summary.exits += 1;
                }
            }
        }
        self.require_durable(&mut solo).await
    }

    /// Sets a file size limit, so that the write that crosses it is cut short and the remainder
    /// fails. SIGXFSZ is ignored because it is an artifact of the test.
    async fn try_short_write(&mut self, beyond: u32) -> anyhow::Result<()> {
        let mut solo = self.prepare(false).await?;
        let files = files_below(&solo.shard.data)?;
        let wal = files.iter().find(|path| path.ends_with("0.jnl")).context("no WAL file")?;
        let used = fs::read(solo.shard.data.join(wal))?;
        let used = used.iter().rposition(|byte| *byte != 0).context("the WAL is empty")?;
        let limit = format!("--fsize={}", used + 1 + beyond as usize);
        let limit = ["env", "--ignore-signal=XFSZ", "prlimit", &limit];
        solo.shard.wrapper = limit.map(ToOwned::to_owned).into();
        solo.shard.start()?;
        let mut is_alive = solo.shard.wait_admitted_or_exit().await?.is_ok();
        for _ in 0..MAX_ROUNDS_TO_LIMIT {
            is_alive = is_alive && solo.write(COMMANDS).await?;
        }
        ensure!(!is_alive, "the shard kept running:\n{}", solo.shard.output());
        ensure!(!solo.shard.wait_exit().await?.success(), "the shard exited with status 0");
        self.summary.short_writes += 1;
        self.require_durable(&mut solo).await
    }

    /// Restarts the shard without faults and checks that all acknowledged writes survived.
    async fn require_durable(&mut self, solo: &mut Solo) -> anyhow::Result<()> {
        solo.shard.wrapper.clear();
        solo.shard.start()?;
        if solo.is_created {
            solo.shard.wait_admitted().await?;
        } else {
            solo.coordinator.bootstrap(&mut [&mut solo.shard]).await?;
        }
        let observed = solo.read().await.context("the shard exited during the reads")?;
        let states = observed.into_iter().map(|(key, observed)| match observed {
            Ok(state) => Ok((key, state)),
            Err(text) => Err(anyhow!("{key}: {text}")),
        });
        let states = states.collect::<anyhow::Result<_>>()?;
        let found = solo.writer.oracle.check(&states, &[]).map_err(|error| anyhow!(error))?;
        self.summary.found += found;
        ensure!(solo.write(2).await?, "the shard no longer accepts writes");
        solo.shard.kill()
    }
}

/// Runs the workload: start, bootstrap if the directory is new, write, change the ring, write,
/// stop.
async fn work(solo: &mut Solo, is_creation: bool) -> anyhow::Result<ExitStatus> {
    solo.shard.start()?;
    if is_creation {
        solo.is_created = solo.coordinator.bootstrap(&mut [&mut solo.shard]).await.is_ok();
    }
    let is_alive = solo.is_created && solo.shard.wait_admitted_or_exit().await?.is_ok();
    // If the new ring cannot be persisted, the shard exits without responding.
    if is_alive
        && solo.write(COMMANDS).await?
        && solo.coordinator.next_ring(&[&solo.shard]).await.is_ok()
    {
        solo.write(COMMANDS).await?;
    }
    solo.shard.stop().await
}

fn reason_to_tolerate(call: &Call) -> Option<&'static str> {
    // A directory pattern also matches the files inside it.
    let file = format!("/{}/", call.file.as_deref().unwrap_or_default());
    let tolerated = TOLERATED.iter().find(|(what, _)| file.contains(what) || call.name == *what);
    let not_fatal = (!FATAL_CALLS.contains(&call.name.as_str())).then_some("non-fatal call");
    tolerated.map(|(_, why)| *why).or(not_fatal)
}
