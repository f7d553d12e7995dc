use resp::redis::{Audience, Message, Topic, TopicKind};
use router_protocol::feed::{Event, Request};

use super::*;
use crate::executor::messaging::broker::FeedEvents;

impl Fixture {
    fn lead(&mut self, term: Option<u64>) {
        self.executor.data.broker.succession.term = term;
        self.publish(&serving());
    }

    /// Opens a feed with a subscriber of `news`.
    fn subscribe_with(&mut self, start: Request) -> FeedEvents {
        let events = self.executor.open_feed(1).expect("a new feed");
        let topic = Topic::shared(TopicKind::Channel, "news".into());
        for request in [Request::Count(topic, 1), start, Request::Sync(1)] {
            self.executor.handle_feed_request(1, request);
        }
        events
    }
}

/// The events so far, each with the batch that it waits for.
fn received(events: &mut FeedEvents) -> Vec<(BatchNo, Event)> {
    let events = std::iter::from_fn(|| events.try_recv().ok());
    events.map(|(batch, frame)| (batch, Event::parse(&frame).expect("an event"))).collect()
}

fn message(payload: &'static str, number: Option<u64>) -> Event {
    let message = Message {
        audience: Audience::SHARED,
        is_sharded: false,
        channel: "news".into(),
        payload: payload.into(),
    };
    Event::Message(message, number)
}

#[test]
fn a_message_is_committed_before_it_is_sent_and_the_next_leader_replays_it() {
    let mut shard = Fixture::new();
    shard.lead(Some(1));
    let mut events = shard.subscribe_with(Request::Start(None));
    let opened_in = shard.executor.data.writer.open_batch();
    let [_, (batch, Event::Synced { position: Some(first), .. })] = received(&mut events)[..]
    else {
        panic!("no position");
    };
    assert_eq!(batch, opened_in);
    shard.sync();
    let published = reply_of(shard.run_as_router("PUBLISH news a"));
    assert_eq!(published, (Reply::Integer(1), opened_in + 1));
    assert_eq!(received(&mut events), [(opened_in + 1, message("a", Some(first)))]);
    shard.call_as_router("PUBLISH other b");
    shard.call_as_router("EVAL return(redis.call('PUBLISH','news','c')) 0");
    shard.sync();
    shard.run_as_router("PUBLISH news uncommitted");

    let mut shard = shard.fail_over();
    shard.lead(Some(7));
    let mut events = shard.subscribe_with(Request::Resume(first + 1, None));
    let expected = [
        Event::Started { is_continuous: true },
        message("c", Some(first + 2)),
        Event::Synced { number: 1, owns_ranges: true, position: Some(first + 3) },
    ];
    assert_eq!(received(&mut events), expected.map(|event| (0, event)));
    shard.executor.close_feed(1);
    let mut events = shard.subscribe_with(Request::Resume(first + 4, None));
    assert_eq!(received(&mut events)[0], (0, Event::Started { is_continuous: false }));
}

#[test]
fn a_message_costs_no_commit_without_replicas_or_without_subscribers() {
    for (term, is_subscribed) in [(None, true), (Some(1), false)] {
        let mut shard = Fixture::new();
        shard.lead(term);
        shard.sync();
        let _events = is_subscribed.then(|| shard.subscribe_with(Request::Start(None)));
        shard.executor.handle_feed_request(2, Request::Sync(1));
        assert_eq!(reply_of(shard.run_as_router("PUBLISH news a")).1, 0);
        assert!(!shard.executor.has_open_writes());
    }
}
