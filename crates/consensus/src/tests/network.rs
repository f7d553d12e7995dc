//! What becomes of messages between hosts. Each direction of each link fails by itself.

use std::collections::BTreeMap;

use judge::random::Random;

use super::world::{FAULTS_END, MS};

/// What is wrong with one direction of a link.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outage {
    /// Nothing arrives.
    Cut,
    /// Everything arrives when the outage ends, at once and in order.
    Stalled,
    /// Each message is late by a time of its own, and many arrive twice.
    Erratic,
}

#[derive(Default)]
pub(super) struct Network {
    /// By sender and receiver, with their ends.
    outages: BTreeMap<(usize, usize), (Outage, u64)>,
}

impl Network {
    pub(super) fn fail(&mut self, from: usize, to: usize, outage: Outage, until: u64) {
        self.outages.insert((from, to), (outage, until.min(FAULTS_END)));
    }

    /// After how long a message arrives that is sent now: never, once or twice.
    pub(super) fn delays(&self, link: (usize, usize), now: u64, random: &mut Random) -> Vec<u64> {
        let (n_arrivals, latest) = match self.outages.get(&link).filter(|(_, end)| now < *end) {
            Some((Outage::Cut, _)) => return Vec::new(),
            Some((Outage::Stalled, end)) => return vec![end - now],
            Some((Outage::Erratic, _)) => (1 + random.below(2), 1_500 * MS),
            None if now >= FAULTS_END => (1, 5 * MS),
            None => match random.below(100) {
                0..2 => (0, 0),
                2..5 => (1, 3_000 * MS),
                _ => (1, 5 * MS),
            },
        };
        let mut delays: Vec<_> = (0..n_arrivals).map(|_| random.next() % latest).collect();
        if now < FAULTS_END && random.once_in(50) {
            delays.push(random.next() % (5_000 * MS));
        }
        delays
    }
}
