//! Pure. Passes messages between routers, which do not know each other. Their content is opaque.

use std::collections::BTreeMap;

use bytes::Bytes;
use shard_api::router_protocol::feed::Event;

/// Events, each with the ID of the feed that it is for.
pub(super) type Events = Vec<(u64, Event)>;

/// The routers that have joined this shard's relay.
#[derive(Default)]
pub(super) struct Relay {
    /// The ID of each router's feed, by the ID of the router.
    feeds: BTreeMap<u64, u64>,
}

impl Relay {
    /// Makes `feed` the way to `router`, in place of any feed that the router has abandoned.
    pub(super) fn join(&mut self, feed: u64, router: u64) -> Events {
        self.feeds.retain(|_, known| *known != feed);
        self.feeds.insert(router, feed);
        self.announce()
    }

    /// Removes the router that has joined on `feed`, if there is one.
    pub(super) fn leave(&mut self, feed: u64) -> Events {
        let Some(router) = self.router_on(feed) else { return Events::new() };
        self.feeds.remove(&router);
        self.announce()
    }

    /// Forwards a message from the router on `feed`. It is dropped unless both routers have joined.
    pub(super) fn forward(&self, feed: u64, to: u64, payload: Bytes) -> Option<(u64, Event)> {
        Some((*self.feeds.get(&to)?, Event::Relayed { from: self.router_on(feed)?, payload }))
    }

    fn router_on(&self, feed: u64) -> Option<u64> {
        self.feeds.iter().find_map(|(router, known)| (*known == feed).then_some(*router))
    }

    fn announce(&self) -> Events {
        let routers = Event::Routers(self.feeds.keys().copied().collect());
        self.feeds.values().map(|feed| (*feed, routers.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_follow_a_router_to_its_newest_feed() {
        let mut relay = Relay::default();
        relay.join(1, 10);
        let both = Event::Routers(vec![10, 20]);
        assert_eq!(relay.join(2, 20), [(1, both.clone()), (2, both)]);
        relay.join(3, 20);
        assert_eq!(relay.leave(2), []);
        let relayed = Event::Relayed { from: 10, payload: "hello".into() };
        assert_eq!(relay.forward(1, 20, "hello".into()), Some((3, relayed)));
        assert_eq!(relay.forward(2, 10, "from an abandoned feed".into()), None);
        assert_eq!(relay.leave(3), [(1, Event::Routers(vec![10]))]);
        assert_eq!(relay.forward(1, 20, "too late".into()), None);
    }
}
