//! Shell. Puts a closed-loop load on a set of routers, and samples its throughput and its costs.

use std::fs;
use std::num::NonZeroU32;
use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{self, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use shell::rng::SplitMix64;
use testkit::profile::{Router, Testbed};
use testkit::{Client, Command, TIMEOUT, Value, show, try_until};

use super::queues::Queue;
use crate::rounds::Rounds;
use crate::table::{markdown, number};

/// A load has started once it has completed this many requests or jobs.
const STARTING_REQUESTS: u64 = 24;
const WARM_UP: Duration = Duration::from_secs(1);
/// Outlasts a nomination, or one side would forward its requests to the routers of another.
const COOL_DOWN: Duration = Duration::from_millis(2_200);
const HOT_KEYS: u64 = 10;

/// Incompressible bytes, from which large values are cut.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut random = SplitMix64::new(0);
    (0..1 << 17).flat_map(|_| random.next_u64().to_le_bytes()).collect()
});

/// What the clients do. [`expand`] describes the syntax of a request.
#[derive(Clone, Copy)]
pub(crate) enum Work<'a> {
    /// Each client repeats `request`, while another one sends `each_second`.
    Requests {
        request: &'a str,
        clients: u64,
        each_second: Option<&'a str>,
    },
    Jobs(Queue),
}

/// A load, and where it goes.
pub(crate) struct Side<'a> {
    pub(crate) name: String,
    pub(crate) testbed: &'a Testbed,
    pub(crate) routers: &'a [Router],
    pub(crate) database: u8,
    /// The number of keys that random requests choose from.
    pub(crate) keys: u64,
    pub(crate) work: Work<'a>,
    /// Whether it contends for the same keys as the other sides.
    pub(crate) is_contended: bool,
}

/// The throughput in one window, and the mean cost of a request.
pub(crate) struct Sample {
    pub(crate) per_second: f64,
    fsyncs: f64,
    request_bytes: f64,
    /// The share of the machine's CPU time that was in use.
    busy_share: f64,
}

/// How the sides are measured.
#[derive(Clone, Copy)]
pub(crate) struct Sampling {
    pub(crate) rounds: NonZeroU32,
    pub(crate) window: Duration,
}

/// What the clients of a load share.
#[derive(Default)]
struct Progress {
    completed: AtomicU64,
    is_stopped: AtomicBool,
}

type Clients<'a> = Vec<ScopedJoinHandle<'a, anyhow::Result<()>>>;

impl Sampling {
    /// Measures the sides in alternating rounds, and prints their medians.
    pub(crate) fn measure(self, work: &str, sides: &[Side<'_>]) -> anyhow::Result<Rounds<Sample>> {
        let rounds = Rounds::measure(self.rounds, sides, |side| {
            if side.is_contended {
                sleep(COOL_DOWN);
            }
            self.run(side).with_context(|| format!("{work}, {}", side.name))
        })?;
        let line = |(index, side): (usize, &Side<'_>)| {
            let median = |metric: fn(&Sample) -> f64| number(rounds.median(index, metric));
            [
                side.name.clone(),
                median(|sample| sample.per_second),
                median(|sample| sample.fsyncs),
                median(|sample| sample.request_bytes),
                median(|sample| sample.busy_share),
            ]
        };
        let headers = [work, "per second", "fsyncs each", "bytes each", "CPUs busy"];
        print!("\n{}", markdown(headers, &Vec::from_iter(sides.iter().enumerate().map(line))));
        Ok(rounds)
    }

    /// Runs the load for one sample. Any error reply fails the measurement.
    pub(crate) fn run(self, side: &Side<'_>) -> anyhow::Result<Sample> {
        let progress = &Progress::default();
        thread::scope(|scope| {
            let mut clients = Clients::new();
            let mut program = None;
            match side.work {
                Work::Requests { request, clients: count, each_second } => {
                    let spawn = |id| scope.spawn(move || side.repeat(id, request, progress));
                    clients.extend((0..count).map(spawn));
                    let spawn = |it| scope.spawn(move || side.repeat_each_second(it, progress));
                    clients.extend(each_second.map(spawn));
                }
                Work::Jobs(queue) => {
                    execute(&mut side.connect(0)?, "FLUSHDB")?;
                    let (started, jobs) = queue.start(side.routers, side.database)?;
                    program = Some(started);
                    clients.push(scope.spawn(move || {
                        for () in jobs {
                            progress.completed.fetch_add(1, Relaxed);
                        }
                        ensure!(progress.is_stopped.load(Relaxed), queue.failure());
                        Ok(())
                    }));
                }
            }
            let sample =
                warm_up(progress, &clients).and_then(|()| self.sample(progress, side.testbed));
            progress.is_stopped.store(true, Relaxed);
            drop(program);
            for client in clients {
                client.join().map_err(|_| anyhow!("a client panicked"))??;
            }
            sample
        })
    }

    fn sample(self, progress: &Progress, testbed: &Testbed) -> anyhow::Result<Sample> {
        let costs_before = testbed.costs()?;
        let cpu_before = CpuTicks::read()?;
        let completed_before = progress.completed.load(Relaxed);
        let started = Instant::now();
        sleep(self.window);
        let requests = (progress.completed.load(Relaxed) - completed_before) as f64;
        let per_second = requests / started.elapsed().as_secs_f64();
        let cpu = CpuTicks::read()?;
        let costs = testbed.costs()? - costs_before;
        Ok(Sample {
            per_second,
            fsyncs: costs.fsyncs as f64 / requests,
            request_bytes: costs.request_bytes as f64 / requests,
            busy_share: 1.0 - (cpu.idle - cpu_before.idle) / (cpu.total - cpu_before.total),
        })
    }
}

fn warm_up(progress: &Progress, clients: &Clients<'_>) -> anyhow::Result<()> {
    try_until("the load runs", TIMEOUT, || {
        ensure!(!clients.iter().any(ScopedJoinHandle::is_finished), "a client has failed");
        Ok(progress.completed.load(Relaxed) >= STARTING_REQUESTS.max(clients.len() as u64))
    })?;
    sleep(WARM_UP);
    Ok(())
}

impl Side<'_> {
    fn repeat(&self, id: u64, template: &str, progress: &Progress) -> anyhow::Result<()> {
        let mut client = self.connect(id)?;
        let mut random = SplitMix64::new(id);
        while !progress.is_stopped.load(Relaxed) {
            execute(&mut client, &expand(template, self.keys, &mut random))?;
            progress.completed.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    fn repeat_each_second(&self, request: &str, progress: &Progress) -> anyhow::Result<()> {
        let mut client = self.connect(0)?;
        while !progress.is_stopped.load(Relaxed) {
            let started = Instant::now();
            execute(&mut client, request)?;
            sleep(Duration::from_secs(1).saturating_sub(started.elapsed()));
        }
        Ok(())
    }

    fn connect(&self, id: u64) -> anyhow::Result<Client> {
        let mut client = Client::try_connect(self.routers[id as usize % self.routers.len()].resp)?;
        execute(&mut client, &format!("SELECT {}", self.database))?;
        Ok(client)
    }
}

/// The time of all CPUs since the machine started.
struct CpuTicks {
    idle: f64,
    total: f64,
}

impl CpuTicks {
    fn read() -> anyhow::Result<Self> {
        let text = fs::read_to_string("/proc/stat")?;
        // The first eight columns add up to the total. The fourth and fifth are idle and iowait.
        let ticks = text.split_whitespace().skip(1).take(8).map(str::parse);
        let ticks: Vec<f64> = ticks.collect::<Result<_, _>>()?;
        Ok(Self { idle: ticks.iter().skip(3).take(2).sum(), total: ticks.iter().sum() })
    }
}

/// Fills in a request, whose commands are separated by semicolons. `#` becomes the number of a
/// random key, `?` that of a hot key, and `=` repeats the previous number.
fn expand(template: &str, n_keys: u64, random: &mut SplitMix64) -> String {
    let mut number = 0;
    let fill = |part: &str| {
        number = match part.chars().last() {
            Some('#') => random.next_u64() % n_keys,
            Some('?') => random.next_u64() % HOT_KEYS,
            Some('=') => number,
            _ => return part.to_owned(),
        };
        format!("{}{number:012}", &part[..part.len() - 1])
    };
    template.split_inclusive(['#', '?', '=']).map(fill).collect()
}

/// Returns the argument for a word. `$N` stands for a value of N bytes.
fn argument(word: &str) -> &[u8] {
    let noise = || NOISE.get(..word.strip_prefix('$')?.parse().ok()?);
    noise().unwrap_or(word.as_bytes())
}

/// Sends the commands of a request as one pipeline, and fails on an error reply.
fn execute(client: &mut Client, request: &str) -> anyhow::Result<()> {
    let mut pipeline = Vec::new();
    for command in request.split(';') {
        let arguments = Vec::from_iter(command.split(' ').map(argument));
        pipeline.extend_from_slice(Command::new(&arguments).raw());
    }
    client.try_send_raw(&pipeline)?;
    for command in request.split(';') {
        let reply = client.try_value()?;
        ensure!(!matches!(reply, Value::Error(_)), "{command}: {}", show(&reply));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis_client::protocol::key;

    #[test]
    fn placeholders_become_random_repeated_and_hot_keys() {
        let mut random = SplitMix64::new(1);
        assert_eq!(expand("GET key:#;PING", 1, &mut random), format!("GET {};PING", key(0)));
        let text = expand("# = # ?", 1 << 30, &mut random);
        let numbers = Vec::from_iter(text.split(' ').map(|word| word.parse::<u64>().unwrap()));
        assert!(numbers[0] == numbers[1] && numbers[0] != numbers[2] && numbers[3] < HOT_KEYS);
        assert_eq!(["$204800", "16"].map(|word| argument(word).len()), [204_800, 2]);
    }
}
