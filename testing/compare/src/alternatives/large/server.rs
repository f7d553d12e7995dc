//! Shell. One server on its disk and under its memory limit, and the meters around each phase.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use testkit::cgroup::Cgroup;
use testkit::try_until;

use super::bytes_of;
use super::clients::probe;
use super::costs::{Cost, Phase};
use super::disk::{CloudDisk, DiskCounts};
use crate::alternatives::larger_than_memory::KVROCKS_SETTINGS;
use crate::alternatives::larger_than_memory::limits::wrap;
use crate::alternatives::programs::{Running, kvrocks};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, cpu_seconds, output_of};

const TIMEOUT: Duration = Duration::from_secs(3_600);
/// A server is idle if it moves fewer bytes in this time. Garbage is estimated every ten seconds.
const IDLE_TIME: Duration = Duration::from_secs(12);
const MAX_IDLE_BYTES: f64 = 2e6;
/// The scrubber reads whole files, in requests of the size of the readahead.
const SCRUB_REQUEST_BYTES: f64 = 128.0 * 1024.0;
/// The index and the filter of a table of sessions take about 4 % of it, and its metadata follows.
const INDEX_SHARE: f64 = 0.05;
const TRAILER_BYTES: f64 = 16.0 * 1024.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Product {
    Ringkv,
    Kvrocks,
}

/// The fields are dropped in this order.
pub(super) struct Server {
    running: Option<Running>,
    _cgroup: Cgroup,
    pub(super) disk: CloudDisk,
    product: Product,
    /// Runs the program in the cgroup.
    launcher: PathBuf,
    memory_mib: u64,
    gib: f64,
}

impl Server {
    /// Starts a server on a new disk in `directory`, which the data fills to about half.
    pub(super) fn new(
        product: Product,
        program: &Path,
        directory: &Path,
        gib: f64,
        memory_mib: u64,
    ) -> anyhow::Result<Self> {
        let disk = CloudDisk::new(&directory.join("mount"), bytes_of(2.5 * gib + 2.0))?;
        let cgroup = Cgroup::create("large", memory_mib).context("a memory limit needs root")?;
        let launcher = wrap(&cgroup, &as_in_a_pod(program, directory)?, directory)?;
        let mut server =
            Self { running: None, _cgroup: cgroup, disk, product, launcher, memory_mib, gib };
        server.start()?;
        Ok(server)
    }

    fn start(&mut self) -> anyhow::Result<()> {
        let Self { launcher, disk, .. } = &self;
        self.running = Some(match self.product {
            Product::Ringkv => Running::Ringkv(Box::new(LocalCluster::start(
                launcher,
                &disk.mount,
                "ringkv",
                1,
                "--durability everysec",
            )?)),
            Product::Kvrocks => {
                let cache_mib = self.memory_mib / 4;
                let settings = format!("{KVROCKS_SETTINGS} --rocksdb.block_cache_size {cache_mib}");
                Running::Peer(kvrocks(launcher, &disk.mount, &settings)?)
            }
        });
        Ok(())
    }

    pub(super) fn port(&self) -> u16 {
        self.running.as_ref().map_or(0, Running::port)
    }

    fn pid(&self) -> u32 {
        self.running.as_ref().map_or(0, Running::pid)
    }

    /// The cluster, if this is ringkv.
    pub(super) fn cluster(&self) -> Option<&LocalCluster> {
        self.running.as_ref()?.cluster()
    }

    /// The disk's counters, without the reads of the scrubber.
    fn counts(&self) -> anyhow::Result<DiskCounts> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid()))?.flatten();
        let scrubbed = threads.filter_map(|thread| {
            let read = |name| fs::read_to_string(thread.path().join(name)).ok();
            read("comm").filter(|name| name.trim() == "scrubber")?;
            read("io")?
                .lines()
                .find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<f64>().ok())
        });
        let scrubbed_bytes: f64 = scrubbed.sum();
        let mut counts = self.disk.counts()?;
        counts.read_bytes -= scrubbed_bytes;
        counts.reads -= scrubbed_bytes / SCRUB_REQUEST_BYTES;
        Ok(counts)
    }

    /// Waits until the background work is done.
    pub(super) fn settle(&self) -> anyhow::Result<()> {
        let moved = || self.counts().map(|it| it.read_bytes + it.written_bytes);
        try_until("the disk is idle", TIMEOUT, || {
            self.disk.sync()?;
            let before = moved()?;
            thread::sleep(IDLE_TIME);
            self.disk.sync()?;
            Ok(moved()? - before < MAX_IDLE_BYTES)
        })
    }

    /// Runs `work` while another client reads a cached key.
    pub(super) fn measure(
        &self,
        phase: Phase,
        work: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<Cost> {
        self.measure_since(phase, self.counts()?, cpu_seconds(&[self.pid()])?, work)
    }

    /// Restarts the server with a cold page cache, and watches it for `duration`.
    pub(super) fn measure_restart(&mut self, duration: Duration) -> anyhow::Result<Cost> {
        self.running = None;
        self.disk.remount()?;
        let before = self.disk.counts()?;
        let started = Instant::now();
        self.start()?;
        let cost = self.measure_since(Phase::Restart, before, 0.0, || {
            thread::sleep(duration);
            Ok(())
        })?;
        let seconds = started.elapsed().as_secs_f64();
        Ok(Cost { seconds, index_bytes: self.cached_index_bytes()?, ..cost })
    }

    /// The bytes of ringkv's tables that are in the page cache, up to the size of each one's index.
    fn cached_index_bytes(&self) -> anyhow::Result<f64> {
        let files = "-type f -path */tables/* -exec fincore -bnr -o RES,SIZE {} +".split(' ');
        let listed = output_of(command("find", TIMEOUT).arg(&self.disk.mount).args(files))?;
        let of_table = |line: &str| {
            let (cached, size) = line.split_once(' ').context("unexpected output of fincore")?;
            Ok(cached.parse::<f64>()?.min(size.parse::<f64>()? * INDEX_SHARE + TRAILER_BYTES))
        };
        listed.lines().map(of_table).sum()
    }

    fn measure_since(
        &self,
        phase: Phase,
        before: DiskCounts,
        cpu_before: f64,
        work: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<Cost> {
        let is_done = AtomicBool::new(false);
        let port = self.port();
        let started = Instant::now();
        let p99_ms = thread::scope(|scope| {
            let prober = scope.spawn(|| probe(port, &is_done));
            let worked = work();
            is_done.store(true, Ordering::Relaxed);
            worked.and(prober.join().map_err(|_| anyhow!("the client panicked"))?)
        })?;
        if matches!(phase, Phase::Load | Phase::SmallKeysExpire) {
            // Without the client, because a busy shard spreads its counting over many minutes.
            self.settle()?;
        }
        let seconds = started.elapsed().as_secs_f64();
        self.disk.sync()?;
        let after = self.counts()?;
        Ok(Cost {
            server: if self.product == Product::Ringkv { "ringkv" } else { "kvrocks" },
            gib: self.gib,
            phase,
            seconds,
            disk: DiskCounts {
                reads: (after.reads - before.reads).max(0.0),
                read_bytes: (after.read_bytes - before.read_bytes).max(0.0),
                writes: after.writes - before.writes,
                written_bytes: after.written_bytes - before.written_bytes,
            },
            cpu_seconds: cpu_seconds(&[self.pid()])? - cpu_before,
            p99_ms,
            index_bytes: 0.0,
            used_bytes: self.disk.used_bytes()?,
        })
    }
}

/// Returns a script that runs the program with a nice value. That keeps `ringkv local` from
/// choosing batch scheduling, which pods do not have, and with which no request preempts a scan.
fn as_in_a_pod(program: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let path = directory.join("niced");
    fs::write(&path, format!("#!/bin/sh\nexec nice -n1 '{}' \"$@\"\n", program.display()))?;
    fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    Ok(path)
}
