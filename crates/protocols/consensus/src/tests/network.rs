//! The simulated network. Each direction of each link fails independently.

use std::collections::BTreeMap;

use judge::random::Random;

use super::world::{FAULTS_END, MS};

/// A failure of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outage {
    /// All messages are dropped.
    Cut,
    /// Messages are delivered together and in order when the outage ends.
    Stalled,
    /// Messages are delayed at random, and many are duplicated.
    Erratic,
}

#[derive(Default)]
pub(super) struct Network {
    /// Each outage and its end time, by sender and receiver.
    outages: BTreeMap<(usize, usize), (Outage, u64)>,
}

impl Network {
    pub(super) fn fail(&mut self, from: usize, to: usize, outage: Outage, until: u64) {
        self.outages.insert((from, to), (outage, until.min(FAULTS_END)));
    }

    /// Returns one delay per delivery of a message sent now: none if lost, several if duplicated.
    pub(super) fn delays(&self, link: (usize, usize), now: u64, random: &mut Random) -> Vec<u64> {
        let (n_arrivals, latest) = match self.outages.get(&link).filter(|(_, end)| now < *end) {
            Some((Outage::Cut, _)) => return Vec::new(),
            Some((Outage::Stalled, end)) => return vec![end - now],
            Some((Outage::Erratic, _)) => (1 + random.below(2), 1_500 * MS),
            // A healthy connection keeps the order of its messages.
            None if now >= FAULTS_END => return vec![2 * MS],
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
