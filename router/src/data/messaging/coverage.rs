//! Pure. Tracks whether a worker has received every message of one shard.

use router_protocol::feed::{Predecessor, Request};
use tokio::time::Instant;

/// Whether subscribers can rely on what they have received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum Delivery {
    Complete,
    /// They may have missed a message, and must be disconnected.
    InDoubt,
}

impl Delivery {
    const fn in_doubt_if(condition: bool) -> Self {
        if condition { Self::InDoubt } else { Self::Complete }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The feed is expected to start, and SUBSCRIBE waits for that. If there are subscribers, the
    /// shard's process must follow `predecessor`, or have a journal, and replay its messages.
    Awaited { until: Instant, predecessor: Option<Predecessor> },
    /// The feed has started, and the shard has answered this sync.
    Started { synced: u64 },
    /// SUBSCRIBE no longer waits for the shard.
    Abandoned,
}

/// The state of one feed.
#[derive(Debug)]
pub(super) struct Coverage {
    state: State,
    /// False if the shard last said that it owns no range.
    may_publish: bool,
    /// The number of the first message in the shard's journal that may not have arrived.
    position: Option<u64>,
}

impl Coverage {
    /// A shard that appears while there are subscribers is new, so its predecessor is empty.
    pub(super) fn new(has_subscribers: bool, until: Instant) -> Self {
        let predecessor = has_subscribers.then_some(Predecessor::Empty);
        Self { state: State::Awaited { until, predecessor }, may_publish: true, position: None }
    }

    /// The request that starts the feed, and asks for what it has missed.
    pub(super) const fn start_request(&self) -> Request {
        let predecessor =
            if let State::Awaited { predecessor, .. } = self.state { predecessor } else { None };
        match self.position {
            Some(position) => Request::Resume(position, predecessor),
            None => Request::Start(predecessor),
        }
    }

    /// Whether any leader of the shard can replay what the feed misses from now on.
    pub(super) const fn can_resume(&self) -> bool {
        self.position.is_some()
    }

    pub(super) const fn is_started(&self) -> bool {
        matches!(self.state, State::Started { .. })
    }

    /// Whether the shard last said that it owns no range, so that it has nothing to report.
    pub(super) const fn is_silent(&self) -> bool {
        !self.may_publish
    }

    /// Whether a change of subscriptions, which was followed by this sync, must wait for the shard.
    pub(super) const fn delays(&self, sync: u64, subscribes: bool) -> bool {
        match self.state {
            State::Awaited { .. } => subscribes,
            State::Started { synced } => synced < sync,
            State::Abandoned => false,
        }
    }

    pub(super) fn on_started(&mut self, is_continuous: bool) -> Delivery {
        self.may_publish = true;
        let could_resume = self.can_resume();
        self.position.take_if(|_| !is_continuous);
        match std::mem::replace(&mut self.state, State::Started { synced: 0 }) {
            State::Awaited { predecessor, .. } => {
                Delivery::in_doubt_if((predecessor.is_some() || could_resume) && !is_continuous)
            }
            State::Started { .. } | State::Abandoned => Delivery::InDoubt,
        }
    }

    /// Records a message, and its number in the journal.
    pub(super) fn on_message(&mut self, number: Option<u64>) {
        self.position = number.and_then(|number| number.checked_add(1));
    }

    pub(super) fn on_synced(&mut self, number: u64, owns_ranges: bool, position: Option<u64>) {
        if let State::Started { synced } = &mut self.state {
            (*synced, self.may_publish) = (number, owns_ranges);
            self.position = position;
        }
    }

    /// Records that the shard's process has sent its last message.
    pub(super) fn on_ended(&mut self, predecessor: Predecessor, until: Instant) {
        if self.is_started() {
            self.state = State::Awaited { until, predecessor: Some(predecessor) };
            self.may_publish = predecessor != Predecessor::Empty;
            self.position.take_if(|_| !self.may_publish);
        }
    }

    /// Records that the connection has closed.
    pub(super) fn on_closed(&mut self, until: Instant) -> Delivery {
        if !self.is_started() {
            return Delivery::Complete;
        }
        let awaited = State::Awaited { until, predecessor: None };
        if self.can_resume() {
            self.state = awaited;
            return Delivery::Complete;
        }
        self.state = if self.may_publish { awaited } else { State::Abandoned };
        Delivery::in_doubt_if(self.may_publish)
    }

    /// Abandons a feed that has not started in time.
    pub(super) fn on_tick(&mut self, now: Instant) -> Delivery {
        if !matches!(self.state, State::Awaited { until, .. } if until <= now) {
            return Delivery::Complete;
        }
        let delivery = self.if_dropped();
        self.state = State::Abandoned;
        self.position = None;
        delivery
    }

    /// The consequence of receiving nothing more from the shard.
    pub(super) const fn if_dropped(&self) -> Delivery {
        let has_subscribers =
            self.can_resume() || !matches!(self.state, State::Awaited { predecessor: None, .. });
        Delivery::in_doubt_if(self.may_publish && has_subscribers)
    }
}

#[cfg(test)]
mod tests;
