//! Pure. What one worker knows about the nominees of contended keys. Times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use ring::Point;
use transactions::{
    MAX_CONTENDED_KEYS, MAX_NOMINATIONS, NOMINATION_LIFETIME, Nomination, Nominee, WorkerId,
};

/// A nominee that has been silent for longer gets a ping before it gets a run. Unlike a run, a ping
/// leaves nothing in doubt if the nominee has died.
pub(super) const STAMP_LIFETIME: Duration = Duration::from_millis(500);

/// Whether a nominee can take a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    Unknown,
    /// It has just sent this stamp.
    Alive(Duration),
    /// It does not answer, or is shutting down.
    Avoided,
}

/// Each entry has the time at which it expires.
pub(crate) struct Directory {
    own: WorkerId,
    nominees: BTreeMap<Point, (Nominee, Duration)>,
    contacts: BTreeMap<WorkerId, (Contact, Duration)>,
}

impl Directory {
    pub(crate) const fn new(own: WorkerId) -> Self {
        Self { own, nominees: BTreeMap::new(), contacts: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nominees.is_empty()
    }

    /// Whether another worker is the nominee of a key.
    #[inline]
    pub(crate) fn is_foreign(&self, point: Point) -> bool {
        !self.is_empty() && self.nominees.get(&point).is_some_and(|it| it.0.worker != self.own)
    }

    pub(super) fn own_keys(&self) -> impl Iterator<Item = Point> {
        self.nominees.iter().filter(|(_, (it, _))| it.worker == self.own).map(|(point, _)| *point)
    }

    /// When this worker was first nominated for any of these keys, in Unix microseconds. It counts
    /// as just older than a nominee that it avoids, so that it can take over at once.
    pub(crate) fn own_since(&self, points: impl Iterator<Item = Point>) -> Option<u64> {
        let since = |(Nominee { since_micros, worker }, _)| match self.contacts.get(&worker) {
            _ if worker == self.own => Some(since_micros),
            Some((Contact::Avoided, _)) => since_micros.checked_sub(1),
            _ => None,
        };
        self.known(points).filter_map(since).min()
    }

    /// The other worker that should run a request for these keys, and the key that decides that.
    pub(super) fn target(&self, points: impl Iterator<Item = Point>) -> Option<(WorkerId, Point)> {
        let (nominee, point) = self.known(points).min()?;
        (nominee.worker != self.own).then_some((nominee.worker, point))
    }

    fn known(&self, points: impl Iterator<Item = Point>) -> impl Iterator<Item = (Nominee, Point)> {
        let points = points.take_while(|_| !self.is_empty());
        points.filter_map(|point| Some((self.nominees.get(&point)?.0, point)))
    }

    /// What to tell a worker that has sent requests for these keys.
    pub(super) fn nominations(
        &self,
        points: impl Iterator<Item = Point>,
        is_read_mostly: impl Fn(Point) -> bool,
        now: Duration,
    ) -> Vec<Nomination> {
        let known = BTreeMap::from_iter(points.filter_map(|it| self.nominees.get_key_value(&it)));
        let all = known.into_iter().map(|(&point, &(nominee, expires_at))| Nomination {
            point,
            nominee,
            lifetime: expires_at.saturating_sub(now),
            is_read_mostly: is_read_mostly(point),
        });
        all.take(MAX_NOMINATIONS).collect()
    }

    pub(super) fn insert(&mut self, nomination: Nomination, now: Duration) {
        let Nomination { point, nominee, lifetime, .. } = nomination;
        if self.nominees.len() < MAX_CONTENDED_KEYS || self.nominees.contains_key(&point) {
            self.nominees.insert(point, (nominee, now + lifetime.min(NOMINATION_LIFETIME)));
        }
    }

    pub(super) fn contact(&self, worker: WorkerId, now: Duration) -> Contact {
        let known = self.contacts.get(&worker).filter(|(_, expires_at)| now < *expires_at);
        known.map_or(Contact::Unknown, |(contact, _)| *contact)
    }

    /// Records a nominee's stamp, or that it has not given one.
    pub(super) fn set_stamp(&mut self, worker: WorkerId, stamp: Option<Duration>, now: Duration) {
        let lifetime = if stamp.is_some() { STAMP_LIFETIME } else { NOMINATION_LIFETIME };
        let contact = stamp.map_or(Contact::Avoided, Contact::Alive);
        self.contacts.insert(worker, (contact, now + lifetime));
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.nominees.retain(|_, (_, expires_at)| now < *expires_at);
        self.contacts.retain(|_, (_, expires_at)| now < *expires_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Worker `n` has been the nominee of key `n` since time `n`.
    fn nomination(n: u64) -> Nomination {
        let nominee = Nominee { since_micros: n, worker: WorkerId(n) };
        Nomination {
            point: Point(n.into()),
            nominee,
            lifetime: Duration::MAX,
            is_read_mostly: false,
        }
    }

    #[test]
    fn a_request_goes_to_the_oldest_nominee_of_its_keys() {
        let mut directory = Directory::new(WorkerId(2));
        (1..=3).for_each(|n| directory.insert(nomination(n), Duration::ZERO));
        let target = |keys: [u128; 2]| directory.target(keys.into_iter().map(Point));
        assert_eq!(target([2, 1]), Some((WorkerId(1), Point(1))));
        assert_eq!([target([2, 3]), target([4, 5])], [None, None]);
        assert_eq!(directory.own_since((1..=3).map(Point)), Some(2));
        directory.set_stamp(WorkerId(1), None, Duration::ZERO);
        assert_eq!(directory.own_since((1..=3).map(Point)), Some(0));
    }

    #[test]
    fn nominations_are_limited_in_number_and_in_time() {
        let mut directory = Directory::new(WorkerId(0));
        (0..=MAX_CONTENDED_KEYS as u64)
            .for_each(|n| directory.insert(nomination(n), Duration::ZERO));
        assert_eq!(directory.nominees.len(), MAX_CONTENDED_KEYS);
        let passed_on =
            directory.nominations((0..100).map(Point), |_| true, NOMINATION_LIFETIME / 2);
        assert_eq!(passed_on.len(), MAX_NOMINATIONS);
        assert_eq!(passed_on[0].lifetime, NOMINATION_LIFETIME / 2);
        assert!(passed_on[0].is_read_mostly);
        directory.expire(NOMINATION_LIFETIME);
        assert!(directory.is_empty());
    }
}
