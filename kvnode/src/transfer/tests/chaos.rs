//! Random handoffs, cancellations and crashes under write load. No acknowledged write may be lost,
//! and every key must end up on exactly one shard.

use std::sync::atomic::{AtomicBool, Ordering};

use handoff::HandoffId;
use ring::{Point, RangeSet, RingRange};
use shard_api::{Phase, Role};
use shell::rng::{OsRng, Rng as _};
use store::Durability;

use super::writer::{check_all, write};
use crate::tests::cluster::{Cluster, terms};

const NAMES: [&str; 3] = ["a", "b", "c"];

struct Chaos {
    cluster: Cluster,
    random_values: Vec<u64>,
}

impl Chaos {
    fn below(&mut self, bound: usize) -> usize {
        let drawn = self.random_values.pop().unwrap_or(0);
        usize::try_from(drawn % bound as u64).unwrap()
    }

    fn name(&mut self) -> &'static str {
        NAMES[self.below(NAMES.len())]
    }

    fn start_handoff(&mut self) {
        let (source, target) = (self.name(), self.name());
        let low = Point(u128::from(OsRng.next_u64()) << 64);
        let half: RangeSet = RingRange::new(low, Point::MAX).into_iter().collect();
        let [giver, receiver] = [source, target].map(|name| self.cluster.state(name));
        let ranges = giver.owned.ranges().intersection(&half);
        if source == target || ranges.is_empty() {
            return;
        }
        let highest = NAMES.map(|name| self.cluster.state(name).highest_epoch);
        let (id, epoch) = (HandoffId(OsRng.next_u128()), highest.iter().max().unwrap() + 1);
        if self.cluster.receive(target, id, terms(giver.shard, &ranges, epoch)).is_ok() {
            // The source refuses if some of the ranges are already moving, orphaning the target.
            let _ = self.cluster.give(source, id, terms(receiver.shard, &ranges, epoch));
        }
    }

    fn cancel(&mut self) {
        let name = self.name();
        let state = self.cluster.state(name);
        if let Some(open) = state.handoffs.iter().find(|handoff| !handoff.finished) {
            let _ = self.cluster.cancel(name, open.id);
        }
    }

    /// Cancels orphaned targets, as the planner would, and waits for the other handoffs.
    fn settle(&self) {
        loop {
            let states = NAMES.map(|name| self.cluster.state(name));
            let sides = || states.iter().flat_map(|state| &state.handoffs);
            if sides().all(|side| side.finished) {
                return;
            }
            for state in &states {
                for open in state.handoffs.iter().filter(|side| side.phase == Phase::Receiving) {
                    if !sides().any(|side| side.id == open.id && side.role == Role::Source) {
                        let _ = self.cluster.cancel(&state.shard.name, open.id);
                    }
                }
            }
            std::thread::yield_now();
        }
    }
}

fn survives(durability: Durability) {
    const N_STEPS: usize = 150;
    let cluster = Cluster::of(&NAMES, durability);
    let (client, stop) = (cluster.client(), AtomicBool::new(false));
    let random_values = (0..N_STEPS * 4).map(|_| OsRng.next_u64()).collect();
    println!("random values: {random_values:?}");
    let mut chaos = Chaos { cluster, random_values };
    let known = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write("key", client, &stop));
        for _ in 0..N_STEPS {
            let what = chaos.below(8);
            match what {
                0..4 => chaos.start_handoff(),
                4 => chaos.cancel(),
                5 => {
                    let name = chaos.name();
                    chaos.cluster.restart(name);
                }
                _ => {
                    let name = chaos.name();
                    chaos.cluster.wait_for(name, |state| state.admitted);
                }
            }
        }
        chaos.settle();
        stop.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    for name in NAMES {
        chaos.cluster.wait_for(name, |state| state.admitted);
    }
    let n_live = check_all(&mut chaos.cluster.client(), &known);
    chaos.cluster.wait_until_clean(n_live);
}

#[test]
fn nothing_is_lost_in_chaos() {
    survives(Durability::Always);
    survives(Durability::EverySec);
}
