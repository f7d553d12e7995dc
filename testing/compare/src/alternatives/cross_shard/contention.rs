//! Shell. Measures how requests that share a key scale with routers and threads.

use std::num::NonZeroU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use shell::rng::SplitMix64;
use testkit::profile::{Profile, Router, Testbed};
use testkit::{Client, Command, TIMEOUT, Value, show, try_until};

use crate::alternatives::Setup;
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::rounds::{Rounds, Spread};
use crate::table::{markdown, number};

/// The longest lease keeps saturated CPUs from causing elections.
const FLAGS: &str = "--shards 3 --durability always --colocate-db 1 --lease-ms 800";
const CLIENTS: u64 = 48;
const WARM_UP: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(2);
/// How long readers get to recover from a write.
const RECOVERY: Duration = Duration::from_secs(3);

/// Commands are separated by semicolons, and each `#` becomes a random number.
const WRITES: [(&str, &str); 2] = [
    ("shared queue", "MULTI;SADD queues mail;LPUSH queue:mail job;EXEC"),
    ("shared counter", "MULTI;SET session:# x;INCR logins;EXEC"),
];
const READ: &str = "MGET settings user:# user:# user:# user:#";

/// Where the clients connect.
struct Side<'a> {
    /// Routers × threads.
    name: String,
    routers: &'a [Router],
    database: u8,
}

/// The throughput in one window, and the mean cost of a request.
struct Sample {
    per_second: f64,
    fsyncs: f64,
    request_bytes: f64,
}

pub(super) fn run(
    setup: &Setup<'_>,
    profile: &Profile,
    rounds: NonZeroU32,
) -> anyhow::Result<Vec<Figure>> {
    let Profile { routers, router_threads, round_trip, fsync, .. } = *profile;
    println!("production profile: round trips of {round_trip:?}, fsyncs of {fsync:?}");
    let cluster = LocalCluster::start_in(profile, setup.program, setup.directory, FLAGS)?;
    let testbed = cluster.testbed()?;
    let threaded = cluster.start_routers(routers, router_threads)?;
    let single = cluster.start_routers(routers, 1)?;
    let sides = [
        Side { name: format!("{routers}×{router_threads}"), routers: &threaded, database: 0 },
        Side { name: "1×1".to_owned(), routers: &single[..1], database: 0 },
        Side { name: format!("{routers}×1"), routers: &single, database: 0 },
        Side { name: "colocated".to_owned(), routers: &threaded, database: 1 },
    ];
    let mut figures = Vec::new();
    let mut lines = Vec::new();
    for (work, request) in WRITES {
        let measure = |side: &Side<'_>| side.under_load(request, |load| load.sample(testbed));
        let samples = Rounds::measure(rounds, &sides, measure)?;
        for (index, side) in sides.iter().enumerate() {
            lines.push(line(work, side, &Vec::from_iter(samples.of_side(index))));
        }
        for (index, goal) in
            [(1, Goal::AtLeast(0.7)), (2, Goal::Informational), (3, Goal::Informational)]
        {
            let label = format!("{work}, {} against {}", sides[0].name, sides[index].name);
            figures.push(figure(label, samples.ratio(index, |sample| sample.per_second), goal));
        }
    }
    let samples = Rounds::measure(rounds, &sides[..2], |side| side.read_around_write(testbed))?;
    for (index, side) in sides[..2].iter().enumerate() {
        let (before, after): (Vec<_>, Vec<_>) =
            samples.of_side(index).map(|[before, after]| (before, after)).unzip();
        lines
            .extend([line("MGET before SET", side, &before), line("MGET after SET", side, &after)]);
        let ratios =
            samples.of_side(index).map(|[before, after]| after.per_second / before.per_second);
        let label = format!("MGET through {}, after one SET against before", side.name);
        figures.push(figure(label, Spread::of(ratios), Goal::AtLeast(0.9)));
    }
    println!(
        "\n{}",
        markdown(["work", "routers", "per second", "fsyncs each", "bytes each"], &lines)
    );
    Ok(figures)
}

fn figure(label: String, ratio: Spread, goal: Goal) -> Figure {
    println!("{label}: ratio {ratio}");
    Figure::new(label, ratio.median, goal)
}

fn line(work: &str, side: &Side<'_>, samples: &[&Sample]) -> [String; 5] {
    let median =
        |metric: fn(&Sample) -> f64| number(Spread::of(samples.iter().copied().map(metric)).median);
    [
        work.to_owned(),
        side.name.clone(),
        median(|sample| sample.per_second),
        median(|sample| sample.fsyncs),
        median(|sample| sample.request_bytes),
    ]
}

impl Side<'_> {
    /// Samples uninterrupted reads of a popular key before and after one write to it.
    fn read_around_write(&self, testbed: &Testbed) -> anyhow::Result<[Sample; 2]> {
        self.under_load(READ, |load| {
            let before = load.sample(testbed)?;
            execute(&mut self.connect(0)?, "SET settings 1")?;
            sleep(RECOVERY);
            Ok([before, load.sample(testbed)?])
        })
    }

    /// Calls `measure` while the clients repeat `request`. Any error reply fails the measurement.
    fn under_load<T>(
        &self,
        request: &str,
        measure: impl FnOnce(&Load) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let load = &Load::default();
        thread::scope(|scope| {
            let spawn =
                |number| scope.spawn(move || load.repeat(self.connect(number)?, request, number));
            let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
            // A router's threads connect to the shards on their first requests.
            let started =
                try_until("the load runs", TIMEOUT, || Ok(load.completed.load(Relaxed) >= CLIENTS));
            sleep(WARM_UP);
            let result = started.and_then(|()| measure(load));
            load.is_stopped.store(true, Relaxed);
            for client in clients {
                client.join().map_err(|_| anyhow!("a client panicked"))??;
            }
            result
        })
    }

    fn connect(&self, number: u64) -> anyhow::Result<Client> {
        let mut client =
            Client::try_connect(self.routers[number as usize % self.routers.len()].resp)?;
        execute(&mut client, &format!("SELECT {}", self.database))?;
        Ok(client)
    }
}

/// What the clients share.
#[derive(Default)]
struct Load {
    completed: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    fn repeat(&self, mut client: Client, template: &str, seed: u64) -> anyhow::Result<()> {
        let mut random = SplitMix64::new(seed);
        while !self.is_stopped.load(Relaxed) {
            let fill = |part: &str| part.replace('#', &(random.next_u64() % 1_000_000).to_string());
            let request: String = template.split_inclusive('#').map(fill).collect();
            execute(&mut client, &request)?;
            self.completed.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    fn sample(&self, testbed: &Testbed) -> anyhow::Result<Sample> {
        let costs_before = testbed.costs()?;
        let completed_before = self.completed.load(Relaxed);
        let started = Instant::now();
        sleep(WINDOW);
        let requests = (self.completed.load(Relaxed) - completed_before) as f64;
        let per_second = requests / started.elapsed().as_secs_f64();
        let costs = testbed.costs()? - costs_before;
        Ok(Sample {
            per_second,
            fsyncs: costs.fsyncs as f64 / requests,
            request_bytes: costs.request_bytes as f64 / requests,
        })
    }
}

/// Sends the commands of a request as one pipeline, and fails on an error reply.
fn execute(client: &mut Client, request: &str) -> anyhow::Result<()> {
    let mut pipeline = Vec::new();
    for command in request.split(';') {
        pipeline.extend_from_slice(Command::new(&Vec::from_iter(command.split(' '))).raw());
    }
    client.try_send_raw(&pipeline)?;
    for command in request.split(';') {
        let reply = client.try_value()?;
        ensure!(!matches!(reply, Value::Error(_)), "{command}: {}", show(&reply));
    }
    Ok(())
}
