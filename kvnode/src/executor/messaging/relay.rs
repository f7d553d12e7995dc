//! Pure. Passes messages between routers, which do not know each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use ring::ClusterVersion;
use router_protocol::feed::Event;
use transactions::forwarding::Message;

/// Events, each with the ID of the feed that it is for.
pub(super) type Events = Vec<(u64, Event)>;

/// The routers and the workers that can be reached through this shard. Each of them can reach only
/// those of its own kind.
#[derive(Default)]
pub(super) struct Relay {
    routers: Members,
    pub(super) workers: Members,
}

/// A one-to-one mapping between feeds and the IDs of their owners.
#[derive(Default)]
pub(super) struct Members {
    feeds: BTreeMap<u64, u64>,
    by_feed: BTreeMap<u64, u64>,
}

impl Members {
    /// Makes `feed` the way to `member`, in place of any feed that the member has abandoned.
    pub(super) fn insert(&mut self, feed: u64, member: u64) {
        self.remove(feed);
        if let Some(abandoned) = self.feeds.insert(member, feed) {
            self.by_feed.remove(&abandoned);
        }
        self.by_feed.insert(feed, member);
    }

    /// Returns whether the feed belonged to a member.
    fn remove(&mut self, feed: u64) -> bool {
        self.by_feed.remove(&feed).and_then(|member| self.feeds.remove(&member)).is_some()
    }

    /// The member on `feed`, and the feed of the member `to`.
    fn route(&self, feed: u64, to: u64) -> Option<(u64, u64)> {
        Some((*self.by_feed.get(&feed)?, *self.feeds.get(&to)?))
    }
}

impl Relay {
    /// Adds a router, and tells all routers.
    pub(super) fn join(&mut self, feed: u64, router: u64) -> Events {
        self.routers.insert(feed, router);
        self.announce()
    }

    /// Removes the router or the worker on `feed`, if there is one.
    pub(super) fn leave(&mut self, feed: u64) -> Events {
        self.workers.remove(feed);
        if self.routers.remove(feed) { self.announce() } else { Events::new() }
    }

    /// Forwards a message from `feed`. It is dropped unless both its ends are members, but a worker
    /// is told if its requests have not reached their nominee.
    pub(super) fn forward(
        &self,
        feed: u64,
        to: u64,
        payload: Bytes,
        version: ClusterVersion,
    ) -> Option<(u64, Event)> {
        if self.workers.by_feed.contains_key(&feed) && !self.workers.feeds.contains_key(&to) {
            let answer = Message::decode(&payload)?.undeliverable()?;
            return Some((feed, Event::Relayed { from: to, payload: answer.encode(version) }));
        }
        let (from, target) =
            self.workers.route(feed, to).or_else(|| self.routers.route(feed, to))?;
        Some((target, Event::Relayed { from, payload }))
    }

    fn announce(&self) -> Events {
        let routers = Event::Routers(self.routers.feeds.keys().copied().collect());
        self.routers.feeds.values().map(|feed| (*feed, routers.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ring::Point;
    use transactions::forwarding::{Action, Answer, Call, Run, Status};

    use super::*;

    const VERSION: ClusterVersion = ClusterVersion::BASELINE;

    #[test]
    fn only_the_start_of_a_run_is_answered_for_a_nominee_that_has_gone() {
        let mut relay = Relay::default();
        relay.workers.insert(1, 10);
        let call = |action| {
            let call = Call { number: 7, floor: 7, stamp: Duration::ZERO, via: Point::MIN, action };
            relay.forward(1, 20, Message::Call(call).encode(VERSION), VERSION)
        };
        let status = Status::Done(Vec::new());
        let answer = Answer { number: 7, stamp: None, status, nominations: Vec::new() };
        let event = Event::Relayed { from: 20, payload: Message::Answer(answer).encode(VERSION) };
        assert_eq!(call(Action::Start(Run::default())), Some((1, event)));
        assert_eq!([Action::Query, Action::Withdraw].map(call), [None, None]);
    }

    #[test]
    fn workers_reach_only_each_other_and_are_not_announced() {
        let mut relay = Relay::default();
        relay.workers.insert(1, 10);
        relay.workers.insert(2, 20);
        assert_eq!(relay.join(3, 20), [(3, Event::Routers(vec![20]))]);
        assert_eq!(relay.forward(1, 20, "hello".into(), VERSION).unwrap().0, 2);
        assert_eq!(relay.leave(2), []);
        assert_eq!(relay.forward(1, 20, "too late".into(), VERSION), None);
    }

    #[test]
    fn messages_follow_a_router_to_its_newest_feed() {
        let mut relay = Relay::default();
        relay.join(1, 10);
        let both = Event::Routers(vec![10, 20]);
        assert_eq!(relay.join(2, 20), [(1, both.clone()), (2, both)]);
        relay.join(3, 20);
        assert_eq!(relay.leave(2), []);
        let relayed = Event::Relayed { from: 10, payload: "hello".into() };
        assert_eq!(relay.forward(1, 20, "hello".into(), VERSION), Some((3, relayed)));
        assert_eq!(relay.forward(2, 10, "from an abandoned feed".into(), VERSION), None);
        assert_eq!(relay.leave(3), [(1, Event::Routers(vec![10]))]);
        assert_eq!(relay.forward(1, 20, "too late".into(), VERSION), None);
    }
}
