//! Pure. Decides which replies must wait until routers have acknowledged the messages and
//! invalidations on their feeds (ADR 63).
//!
//! Each such *delivery* has a number. A reply waits for the deliveries of its own request, and for
//! those of earlier requests that have written one of its keys.

use std::collections::BTreeMap;
use std::time::Duration;

use planted::Bug;
use ring::Point;

/// How long replies wait for a feed that has to reconnect. Its router may have crashed, and that
/// must not stall the clients of other routers for a second.
pub(crate) const MAX_ABSENCE: Duration = Duration::from_millis(800);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Presence {
    #[default]
    Connected,
    /// The feed may yet resume from the journal. Its topics are unknown, so it is owed everything.
    Absent,
    /// It cannot resume once the open batch is committed.
    CutOff,
}

/// The deliveries to one feed.
#[derive(Debug, Default)]
struct Recipient {
    presence: Presence,
    /// It has received all of its deliveries up to this number.
    acknowledged: u64,
    /// The number of its latest checkpoint.
    asked: u64,
    /// The number of its latest delivery.
    last: u64,
}

impl Recipient {
    const fn is_behind(&self) -> bool {
        self.acknowledged < self.last
    }

    const fn add(&mut self, number: u64) {
        if !self.is_behind() {
            self.acknowledged = number - 1;
        }
        self.last = number;
    }
}

/// The deliveries of one shard. A [`Duration`] is a time on its monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    /// The feeds that acknowledge. Those of 0.5.0 routers do not.
    recipients: BTreeMap<u64, Recipient>,
    last: u64,
    /// Every delivery up to this number has been acknowledged, or given up.
    completed: u64,
    /// For each key whose writer still waits, the delivery that it waits for.
    keys: BTreeMap<Point, u64>,
    /// The same for all other keys. A new leader does not know which of them had messages.
    any_key: u64,
    /// The keys that the running request has written.
    written: Vec<Point>,
    /// The delivery that the running request must wait for.
    awaited: u64,
    /// When to stop waiting for the absent feeds.
    deadline: Option<Duration>,
}

impl Deliveries {
    /// Expects the feeds of the previous leader, which `may_lack` some of its messages.
    pub(crate) fn inherit(&mut self, feeds: &[u64], may_lack: bool) {
        let absent =
            |feed: &u64| (*feed, Recipient { presence: Presence::Absent, ..Recipient::default() });
        self.recipients.extend(feeds.iter().map(absent));
        if may_lack && !planted::is(Bug::NewLeaderForgetsFeeds) {
            self.add_for_absent();
            self.any_key = std::mem::take(&mut self.awaited);
        }
    }

    /// Adds a feed that has started. If it was absent, its replay has the deliveries so far.
    pub(super) fn join(&mut self, feed: u64) {
        let recipient = self.recipients.entry(feed).or_default();
        (recipient.presence, recipient.asked) = (Presence::Connected, recipient.acknowledged);
        if self.absent().next().is_none() {
            self.deadline = None;
        }
    }

    /// Records that a feed has closed. Unless it `may_resume`, nothing waits for it any more.
    pub(super) fn leave(&mut self, feed: u64, may_resume: bool, now: Duration) {
        let recipient = self.recipients.get_mut(&feed);
        let Some(recipient) = recipient.filter(|it| it.presence == Presence::Connected) else {
            return;
        };
        if !may_resume {
            self.recipients.remove(&feed);
            return self.advance();
        }
        recipient.presence = Presence::Absent;
        self.limit_wait(now + MAX_ABSENCE);
    }

    /// The feeds that may yet resume.
    pub(super) fn absent(&self) -> impl Iterator<Item = u64> {
        self.recipients.iter().filter(|(_, it)| it.presence == Presence::Absent).map(|(id, _)| *id)
    }

    /// Sets the [deadline](Self::deadline) to this time at the latest, if an absent feed is behind.
    pub(crate) fn limit_wait(&mut self, until: Duration) {
        if self.deadline.is_none_or(|deadline| until < deadline)
            && self.recipients.values().any(|it| it.presence == Presence::Absent && it.is_behind())
        {
            self.deadline = Some(until);
        }
    }

    /// When [`Self::cut_off_absent`] is due.
    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    /// Stops expecting the absent feeds. Replies still wait until [`Self::forget_cut_off`].
    pub(super) fn cut_off_absent(&mut self) {
        self.deadline = None;
        let absent = self.recipients.values_mut().filter(|it| it.presence == Presence::Absent);
        absent.for_each(|recipient| recipient.presence = Presence::CutOff);
    }

    /// Call it once no leader can replay anything to the feeds that have been cut off.
    pub(crate) fn forget_cut_off(&mut self) {
        self.recipients.retain(|_, it| it.presence != Presence::CutOff);
        self.advance();
    }

    /// Records that the running request has sent something to a feed.
    pub(crate) fn add(&mut self, feed: u64) {
        if let Some(recipient) = self.recipients.get_mut(&feed) {
            self.last += 1;
            self.awaited = self.last;
            recipient.add(self.last);
        }
    }

    /// Records a message for every feed that is not connected.
    pub(super) fn add_for_absent(&mut self) {
        for recipient in self.recipients.values_mut() {
            if recipient.presence != Presence::Connected {
                self.last += 1;
                self.awaited = self.last;
                recipient.add(self.last);
            }
        }
    }

    /// Records that the running request depends on a key.
    #[inline]
    pub(crate) fn on_read(&mut self, point: Point) {
        if self.completed < self.last && !planted::is(Bug::ReadPassesDelivery) {
            let number = self.keys.get(&point).copied().unwrap_or(self.any_key);
            self.awaited = self.awaited.max(number);
        }
    }

    /// Records that the running request has written a key.
    #[inline]
    pub(crate) fn on_write(&mut self, point: Point) {
        if !self.recipients.is_empty() {
            self.on_read(point);
            self.written.push(point);
        }
    }

    /// Makes the running request wait for all deliveries so far.
    pub(crate) const fn await_all(&mut self) {
        self.awaited = self.last;
    }

    /// Ends the running request. Returns the delivery that its reply must wait for, if any.
    #[inline]
    pub(crate) fn end_request(&mut self) -> Option<u64> {
        let awaited = std::mem::take(&mut self.awaited);
        if awaited <= self.completed || planted::is(Bug::ReplyBeforeDelivery) {
            self.written.clear();
            return None;
        }
        self.keys.extend(self.written.drain(..).map(|point| (point, awaited)));
        Some(awaited)
    }

    /// Returns the number of a checkpoint, if a feed has had deliveries since its last one.
    pub(super) fn take_checkpoint(&mut self, feed: u64) -> Option<u64> {
        let recipient = self.recipients.get_mut(&feed)?;
        (recipient.presence == Presence::Connected && recipient.asked < recipient.last).then(|| {
            recipient.asked = recipient.last;
            recipient.last
        })
    }

    /// Records that a feed has received everything before the checkpoint with this number.
    pub(super) fn acknowledge(&mut self, feed: u64, number: u64) {
        if let Some(recipient) = self.recipients.get_mut(&feed) {
            recipient.acknowledged = number.min(recipient.asked).max(recipient.acknowledged);
            self.advance();
        }
    }

    /// The replies that wait for a delivery up to this number may be sent.
    pub(crate) const fn completed(&self) -> u64 {
        self.completed
    }

    fn advance(&mut self) {
        let behind = self.recipients.values().filter(|it| it.is_behind());
        let completed = behind.map(|it| it.acknowledged).min().unwrap_or(self.last);
        if std::mem::replace(&mut self.completed, completed) < completed {
            self.keys.retain(|_, number| *number > completed);
        }
    }
}

#[cfg(test)]
mod tests;
