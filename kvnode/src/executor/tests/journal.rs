use resp::redis::{Audience, Message, Topic, TopicKind};
use router_protocol::feed::{Event, Request};

use super::*;
use crate::executor::messaging::broker::FeedEvents;

impl Fixture {
    fn lead(&mut self, term: Option<u64>) {
        self.executor.state.data.broker.succession.term = term;
        self.publish(&serving());
    }

    /// Opens a feed with a subscriber of `news`.
    fn subscribe_with(&mut self, start: Request) -> FeedEvents {
        let events = self.executor.state.open_feed(1).expect("a new feed");
        self.executor.state.handle_feed_request(1, Request::Acknowledge(0));
        let topic = Topic::shared(TopicKind::Channel, "news".into());
        for request in [Request::Count(topic, 1), start, Request::Sync(1)] {
            self.executor.state.handle_feed_request(1, request);
        }
        events
    }

    /// Starts a leader with a subscriber of `news`. Also returns the position of its journal.
    fn with_journal() -> (Self, FeedEvents, u64) {
        let mut shard = Self::new();
        shard.lead(Some(1));
        let mut events = shard.subscribe_with(Request::Start(None));
        shard.sync();
        let position = last_position(&mut events);
        (shard, events, position)
    }

    /// Runs a command, and returns whether its reply waits for a delivery.
    fn awaits_delivery(&mut self, line: &str) -> bool {
        self.run_as_router(line);
        self.executor.state.deliveries().end_request().is_some()
    }
}

fn last_position(events: &mut FeedEvents) -> u64 {
    match received(events).pop() {
        Some((_, Event::Synced { position: Some(position), .. })) => position,
        other => panic!("no position in {other:?}"),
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
    let opened_in = shard.executor.state.data.writer.open_batch();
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
        message("c", Some(first + 1)),
        Event::Synced { number: 1, owns_ranges: true, position: Some(first + 2) },
    ];
    assert_eq!(received(&mut events), expected.map(|event| (0, event)));
    shard.executor.state.close_feed(1);
    let mut events = shard.subscribe_with(Request::Resume(first + 3, None));
    assert_eq!(received(&mut events)[0], (0, Event::Started { is_continuous: false }));
}

#[test]
fn a_message_costs_no_commit_without_replicas_or_without_subscribers() {
    for (term, is_subscribed) in [(None, true), (Some(1), false)] {
        let mut shard = Fixture::new();
        shard.lead(term);
        shard.sync();
        let _events = is_subscribed.then(|| shard.subscribe_with(Request::Start(None)));
        shard.executor.state.handle_feed_request(2, Request::Sync(1));
        assert_eq!(reply_of(shard.run_as_router("PUBLISH news a")).1, 0);
        assert!(!shard.executor.has_open_writes());
    }
}

#[test]
fn a_subscriber_of_another_channel_costs_neither_a_commit_nor_a_wait() {
    let (mut shard, _events, _) = Fixture::with_journal();
    assert!(!shard.awaits_delivery("PUBLISH other a") && !shard.executor.has_open_writes());
    assert!(shard.awaits_delivery("PUBLISH news a") && shard.executor.has_open_writes());
}

#[test]
fn a_closed_feed_misses_nothing_until_it_is_cut_off() {
    for is_cut_off in [false, true] {
        let (mut shard, _events, first) = Fixture::with_journal();
        shard.executor.state.close_feed(1);
        assert!(shard.awaits_delivery("PUBLISH news a"));
        if is_cut_off {
            shard.executor.state.cut_off_absent_feeds();
            shard.executor.state.deliveries().forget_cut_off();
            assert!(!shard.awaits_delivery("PUBLISH news b"));
        }
        shard.sync();
        let mut shard = shard.fail_over();
        shard.lead(Some(7));
        let events = received(&mut shard.subscribe_with(Request::Resume(first, None)));
        assert_eq!(events[0].1, Event::Started { is_continuous: !is_cut_off });
        assert_eq!(events[1].1 == message("a", Some(first)), !is_cut_off);
    }
}

#[test]
fn a_connected_feed_can_resume_after_a_cut() {
    let (mut shard, mut events, _) = Fixture::with_journal();
    shard.executor.state.cut_off_absent_feeds();
    shard.sync();
    let position = last_position(&mut events);
    let mut shard = shard.fail_over();
    shard.lead(Some(7));
    let events = received(&mut shard.subscribe_with(Request::Resume(position, None)));
    assert_eq!(events[0].1, Event::Started { is_continuous: true });
}

#[test]
fn a_new_leader_waits_for_the_feeds_of_its_predecessor() {
    let (mut shard, _events, first) = Fixture::with_journal();
    shard.run_as_router("PUBLISH news a");
    shard.sync();
    let mut shard = shard.fail_over();
    shard.lead(Some(7));
    let lines = ["RINGKV.SETTLE 7 0", "GET a", "PING"];
    assert_eq!(lines.map(|line| shard.awaits_delivery(line)), [true, true, false]);
    let _events = shard.subscribe_with(Request::Resume(first, None));
    assert!(shard.awaits_delivery("GET a"));
    let number = shard.executor.state.take_checkpoint(1).unwrap();
    shard.executor.state.handle_feed_request(1, Request::Acknowledge(number));
    assert_eq!(lines.map(|line| shard.awaits_delivery(line)), [false; 3]);
}

#[test]
fn the_journal_closes_before_a_write_is_refused() {
    let (mut shard, mut events, _) = Fixture::with_journal();
    let unavailable_bytes = {
        shard.engine.faults().free_bytes = Some(1 << 40);
        (1 << 40) - shard.store.free_bytes().unwrap()
    };
    shard.engine.faults().free_bytes = Some(unavailable_bytes + (1 << 20));
    testkit::until("the store notices", || shard.store.is_short_of_space());
    shard.run_as_router("PUBLISH news a");
    assert_eq!(received(&mut events)[0].1, message("a", None));
    shard.sync();
    shard.executor.state.handle_feed_request(1, Request::Sync(2));
    shard.run_as_router("PUBLISH news b");
    assert!(!shard.executor.has_open_writes());
    assert_eq!(shard.call("SET a 1"), "OK");
}
