//! Hosts are named by single letters. Each volume has 100 bytes.

use super::*;
use crate::{MemoryUsage, Site};

const ROWS: &str = "abc bca cab def efd fde";

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

struct Cluster {
    layout: Layout,
    groups: Vec<Vec<String>>,
    shard_bytes: u64,
    memory: MemoryUsage,
    conditions: Conditions,
}

impl Cluster {
    fn new(zones: &str, groups: &str, shard_bytes: u64) -> Self {
        let hosts = names(&"abcdef"[..zones.len()]);
        let sites = names(zones).into_iter().map(|zone| Site { node: None, zone: Some(zone) });
        Self {
            layout: Layout::new(&hosts, &hosts.iter().cloned().zip(sites).collect(), 3, 6),
            groups: groups.split(' ').map(names).collect(),
            shard_bytes,
            memory: MemoryUsage::default(),
            conditions: Conditions::default(),
        }
    }

    fn volume(&self, host: &String) -> Volume {
        let groups = self.layout.hosts.iter().zip(&self.groups);
        let held = groups.filter(|(_, hosts)| hosts.contains(host));
        let stores = held.map(|(shard, _)| (shard.clone(), self.shard_bytes)).collect();
        Volume { stores, memory: Some(self.memory), ..Volume::with_room(100) }
    }

    /// Places every shard once, and completes the moves. Unreachable hosts have been given up.
    fn round(&mut self) -> Vec<Choice> {
        let avoided = &Vec::from_iter(self.conditions.unreachable.clone());
        let reachable = self.layout.hosts.iter().filter(|host| !avoided.contains(host));
        let account =
            Account::new(reachable.map(|host| (host.clone(), self.volume(host))).collect());
        let mut placer = Placer::new(&self.layout, account, self.conditions.clone());
        let mut choices = Vec::new();
        for (shard, hosts) in self.layout.hosts.iter().zip(&mut self.groups) {
            let choice = placer.place(Replicas { shard, hosts, avoided });
            hosts.clone_from(&choice.hosts);
            hosts.retain(|host| !choice.overfull.contains(host));
            choices.push(choice);
        }
        choices
    }

    fn settle(&mut self) -> String {
        assert!((0..10).any(|_| self.round() == self.round()), "the replicas keep moving");
        self.groups.iter().map(|hosts| hosts.concat()).collect::<Vec<_>>().join(" ")
    }

    fn counts(&self) -> Vec<usize> {
        self.layout.hosts.iter().map(|host| self.volume(host).stores.len()).collect()
    }
}

#[test]
fn uneven_replicas_move_to_each_host_one_at_a_time_and_not_during_an_upgrade() {
    let mut cluster = Cluster::new("xyzzyx", "abc bcf cef def efc fbc", 19);
    cluster.conditions.is_paused = true;
    cluster.settle();
    assert_eq!(cluster.counts(), [1, 3, 5, 1, 3, 5]);
    cluster.conditions.is_paused = false;
    cluster.round();
    assert_eq!([cluster.counts()[0], cluster.counts()[3]], [2, 2]);
    cluster.settle();
    assert_eq!(cluster.counts(), [3; 6]);
}

#[test]
fn a_lost_zone_is_repaired_as_far_as_there_is_room_and_gets_its_replicas_back() {
    for (shard_bytes, limit_bytes, n_waiting) in
        [(10, None, 0), (20, None, 2), (10, Some(1), 2), (25, None, 6)]
    {
        let mut cluster = Cluster::new("xyzxyz", ROWS, shard_bytes);
        cluster.memory.limit_bytes = limit_bytes;
        cluster.conditions.unreachable.extend(names("cf"));
        assert_eq!(cluster.settle().matches(['c', 'f']).count(), n_waiting);
        assert_eq!(cluster.round().iter().flat_map(|choice| &choice.lacks_room).count(), n_waiting);
        cluster.conditions.unreachable.clear();
        assert_eq!(cluster.settle(), ROWS);
    }
}

#[test]
fn a_host_is_vacated_within_its_zone_then_into_others_and_else_not_at_all() {
    for (shard_bytes, counts) in [(10, [0, 3, 3, 6, 3, 3]), (20, [0, 3, 3, 4, 4, 4]), (25, [3; 6])]
    {
        let mut cluster = Cluster::new("xyzxyz", ROWS, shard_bytes);
        cluster.conditions.vacating = Some("a".to_owned());
        cluster.settle();
        assert_eq!(cluster.counts(), counts);
    }
}

#[test]
fn a_replica_that_fits_nowhere_is_still_desired_but_waits() {
    let mut cluster = Cluster::new("xyz", "a b c", 60);
    let choice = cluster.round().remove(0);
    assert_eq!((choice.hosts, choice.overfull), (names("abc"), names("bc")));
    assert_eq!(cluster.counts(), [1; 3]);
}
