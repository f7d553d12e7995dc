//! The planner and replica placement together, over the life of a replicated cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use capacity::{Conditions, Placer, Replicas, Site};

use super::*;

const VOLUME_BYTES: f64 = 10.0 * GB;
/// Clients stop writing at this fill.
const MAX_FILL: f64 = 0.7;
const MAX_ROUNDS: usize = 40;

#[derive(Clone, Copy, Debug)]
enum Event {
    Growth,
    Backlog,
    Drain,
    Flush,
    Days,
    Scale(isize),
    LostNode,
    LostZone,
}

struct Life {
    cluster: Cluster,
    sites: Sites,
    groups: BTreeMap<String, Vec<String>>,
    down: BTreeSet<String>,
    layout: Layout,
    history: LoadHistory,
    now: Duration,
}

impl Life {
    fn new(n_shards: usize, seed: u64) -> Self {
        let mut cluster = Cluster::new(n_shards, [n_shards as f64 * GB, 0.0], seed);
        // The scheduler keeps the zones even, but fills them in any order.
        let mut zones = Vec::from_iter((0..ring::MAX_MEMBERS).map(|host| host % 3));
        let (first, later) = zones.split_at_mut(n_shards / 3 * 3);
        for batch in later.chunks_mut(3).chain([first]) {
            batch.sort_by_cached_key(|_| cluster.random.below(1 << 32));
        }
        let sites = zones.iter().map(|zone| Site { node: None, zone: Some(zone.to_string()) });
        let sites = names(zones.len()).into_iter().zip(sites).collect();
        let mut life = Self {
            cluster,
            sites,
            groups: BTreeMap::new(),
            down: BTreeSet::new(),
            layout: Layout::default(),
            history: LoadHistory::default(),
            now: Duration::ZERO,
        };
        life.place(n_shards);
        life
    }

    fn n_shards(&self) -> usize {
        self.cluster.document.members.len()
    }

    /// The true contents of the volumes, with these bytes added to the shards.
    fn account(&self, received: &BTreeMap<String, f64>) -> Account {
        let sizes = self.cluster.weights(BYTES);
        let mut volumes = capacity::Volumes::new();
        let empty = || Volume::with_room(VOLUME_BYTES as u64);
        for (shard, hosts) in &self.groups {
            let size: f64 = sizes.get(shard).into_iter().chain(received.get(shard)).sum();
            volumes.entry(shard.clone()).or_insert_with(empty);
            for host in hosts {
                volumes
                    .entry(host.clone())
                    .or_insert_with(empty)
                    .stores
                    .insert(shard.clone(), size as u64);
            }
        }
        volumes.retain(|host, _| !self.down.contains(host));
        Account::new(volumes)
    }

    fn space(&self) -> Space {
        Space {
            account: self.account(&[].into()),
            layout: self.layout.clone(),
            is_measured: true,
            is_replicated: false,
        }
    }

    fn fill(&self) -> f64 {
        self.account(&[].into()).max_fill()
    }

    /// Moves the replicas for this number of shards until they rest.
    fn place(&mut self, n_shards: usize) {
        let members = names(n_shards);
        self.layout.update(&members, &self.sites, 3, 6);
        let existing = names(n_shards.max(self.n_shards())).into_iter();
        let group = |shard: String| {
            self.groups.remove_entry(&shard).unwrap_or((shard.clone(), vec![shard]))
        };
        self.groups = existing.map(group).collect();
        let avoided = &Vec::from_iter(self.down.clone());
        for _ in 0..MAX_ROUNDS {
            let mut account = self.account(&[].into());
            if n_shards != self.n_shards() {
                account = account.rebalancing_to(&members);
            }
            let conditions = Conditions { unreachable: self.down.clone(), ..Conditions::default() };
            let mut placer = Placer::new(&self.layout, account, conditions);
            let before = self.groups.clone();
            let mut after = BTreeMap::new();
            for (shard, hosts) in &mut self.groups {
                let mut choice = placer.place(Replicas { shard, hosts, avoided });
                choice.hosts.retain(|host| !choice.overfull.contains(host));
                hosts.extend(choice.hosts.clone());
                after.insert(shard.clone(), choice.hosts);
            }
            assert!(self.fill() <= 1.0, "a new replica overfills its volume");
            self.groups = after;
            if self.groups == before {
                return;
            }
        }
        panic!("the replicas keep moving");
    }

    fn adopt(&mut self, next: RingDocument) {
        let mut after = self.cluster.clone();
        let peak = self.account(&after.adopt(next)).max_fill();
        assert!(peak <= 1.0, "a handoff fills a volume to {peak}");
        self.cluster = after;
    }

    fn scale(&mut self, n_shards: usize) {
        let is_scale_out = n_shards > self.n_shards();
        let before = self.fill();
        self.place(n_shards);
        let measured = self.history.filled_in(self.cluster.measure());
        let space = self.space();
        let next = for_new_members(self.cluster.hashed(n_shards), &measured, &space);
        let assignment = assignment_of(Some(&next));
        let fits = space.shortages(&measured.bytes_received(&assignment)).is_empty()
            && (is_scale_out || space.final_shortages(measured.sizes(&assignment)).is_empty());
        assert!(fits || !is_scale_out || before > MAX_FILL, "no scale-out at {before}");
        if fits {
            self.adopt(next);
        }
        self.place(self.n_shards());
        let after = self.fill();
        // Seven shards cannot be divided evenly between the two hosts of a zone.
        let adds_room = is_scale_out && self.layout.advice().is_none();
        assert!(!adds_room || after <= before + 0.001, "{before} before, and {after} after");
        assert!(self.cluster.skew() <= MAX_SHARE || before.max(after) > 0.6);
    }

    /// Runs a day and a night with automatic balancing, and returns the number of balances.
    fn day(&mut self) -> usize {
        let mut n_balances = 0;
        for load in [5_000.0, 5_000.0, 0.0] {
            self.now += Duration::from_hours(8);
            self.cluster.even[LOAD] = load * self.n_shards() as f64;
            let measured = self.cluster.measure();
            self.history.sample(&measured, self.now);
            let measured = self.history.averaged(measured);
            if let Some(next) =
                improve(&self.cluster.document, &measured, &self.space(), Shares::Even)
            {
                self.adopt(next);
                n_balances += 1;
            }
        }
        n_balances
    }

    fn write(&mut self, change: impl FnOnce(Cluster) -> Cluster) {
        let before = self.cluster.clone();
        self.cluster = change(before.clone());
        if self.fill() > MAX_FILL {
            self.cluster = before;
        }
    }

    fn outage(&mut self, is_whole_zone: bool) {
        let hosts = names(self.n_shards());
        let lost = &hosts[self.cluster.random.below(hosts.len() as u64) as usize];
        let is_down = |host: &&String| {
            *host == lost || is_whole_zone && self.sites[*host] == self.sites[lost]
        };
        self.down = hosts.iter().filter(is_down).cloned().collect();
        self.place(hosts.len());
        self.down.clear();
        self.place(hosts.len());
        let sizes = self.cluster.measure().sizes(&self.cluster.assignment());
        if self.space().forecast(sizes).max_fill() <= MAX_FILL {
            assert!(self.layout.replicas().all(|(shard, host)| self.groups[shard].contains(host)));
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Growth => {
                self.write(|old| Cluster { even: old.even.map(|weight| 1.4 * weight), ..old });
            }
            Event::Backlog => self.write(|old| old.with_zipf(1..4, [2.0 * GB, 0.0])),
            Event::Drain => self.cluster.slots.clear(),
            Event::Flush => self.cluster.even[BYTES] /= 10.0,
            Event::Days => assert!((0..3).any(|_| self.day() == 0), "the data keeps moving"),
            Event::Scale(step) => {
                let n_shards =
                    self.n_shards().saturating_add_signed(step).clamp(3, ring::MAX_MEMBERS);
                if n_shards != self.n_shards() {
                    self.scale(n_shards);
                }
            }
            Event::LostNode => self.outage(false),
            Event::LostZone => self.outage(true),
        }
    }
}

#[test]
fn no_step_overfills_a_volume_and_nothing_oscillates() {
    use Event::{Backlog, Days, Drain, Flush, Growth, LostNode, LostZone, Scale};
    let events = [Growth, Growth, Backlog, Backlog, Drain, Flush, Days, LostNode, LostZone];
    let events = [&events[..], &[1, 2, 3, -1, -3].map(Scale)].concat();
    for (seed, n_shards) in (0..).zip((3..13).chain([24, 253])) {
        let mut life = Life::new(n_shards, seed);
        let mut random = SplitMix64::new(seed);
        // Each step takes seconds in the largest cluster.
        let mut events =
            if n_shards > 100 { vec![Backlog, Scale(3), LostNode] } else { events.clone() };
        events.sort_by_cached_key(|_| random.below(1 << 32));
        for event in events {
            println!("seed {seed}: {} shards at {:.2}, {event:?}", life.n_shards(), life.fill());
            life.apply(event);
        }
    }
}
