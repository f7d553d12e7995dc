use ring::DatabaseSet;

use super::*;

fn publish(broker: &mut Broker, payload: &[u8], now: Duration) -> Reply {
    let command = Command::new(&[b"PUBLISH", &b"news"[..], payload]);
    let reply = broker.execute(Id::Publish, &command, Namespace::SHARED, usize::MAX).unwrap();
    commit(broker, now);
    reply
}

fn commit(broker: &mut Broker, now: Duration) {
    broker.take_staged().iter().for_each(|message| broker.publish(0, message, None, || now));
}

/// Opens and starts a feed that has two subscribers of the channel and one of a pattern.
fn attach(broker: &mut Broker, id: u64, predecessor: Option<Predecessor>) -> FeedEvents {
    let events = broker.open(id).unwrap();
    broker.set_count(id, &Topic::shared(TopicKind::Channel, "news".into()), 2);
    broker.set_count(id, &Topic::shared(TopicKind::Pattern, "n*".into()), 1);
    broker.start(id, predecessor);
    events
}

fn received(events: &mut FeedEvents) -> Vec<Event> {
    std::iter::from_fn(|| Event::parse(&events.try_recv().ok()?.1)).collect()
}

fn message(payload: &'static str) -> Event {
    Event::Message(
        Message {
            audience: Audience::SHARED,
            is_sharded: false,
            channel: "news".into(),
            payload: payload.into(),
        },
        None,
    )
}

fn leader(term: u64) -> Broker {
    Broker {
        succession: Succession { term: Some(term), started_empty: false },
        ..Broker::default()
    }
}

#[test]
fn a_feed_gets_each_message_once_and_counts_for_all_its_subscribers() {
    let mut broker = Broker::default();
    let mut events = attach(&mut broker, 1, None);
    assert!(broker.open(1).is_none());
    assert_eq!(publish(&mut broker, b"a", Duration::ZERO), Reply::Integer(3));
    assert_eq!(received(&mut events), [Event::Started { is_continuous: false }, message("a")]);
    broker.close(1);
    assert_eq!(publish(&mut broker, b"b", Duration::ZERO), Reply::Integer(0));
}

#[test]
fn only_the_direct_successor_replays_its_backlog() {
    let mut broker = leader(8);
    publish(&mut broker, b"early", Duration::ZERO);
    let mut events = attach(&mut broker, 1, Some(Predecessor::Leader(7)));
    broker.end(1, true);
    let (started, ended) = (Event::Started { is_continuous: true }, Predecessor::Leader(8));
    assert_eq!(received(&mut events), [started, message("early"), Event::Ended(ended)]);
    for (id, predecessor) in (2..).zip([Predecessor::Leader(6), ended, Predecessor::Empty]) {
        let mut events = attach(&mut broker, id, Some(predecessor));
        assert_eq!(received(&mut events), [Event::Started { is_continuous: false }]);
    }
}

#[test]
fn a_backlog_that_is_too_large_or_too_old_is_reported_as_a_gap() {
    for (n_bytes, age) in [(MAX_BACKLOG_BYTES, Duration::ZERO), (1, MAX_BACKLOG_AGE)] {
        let mut broker = leader(8);
        publish(&mut broker, b"first", Duration::ZERO);
        publish(&mut broker, &vec![0; n_bytes], age);
        let mut events = attach(&mut broker, 1, Some(Predecessor::Leader(7)));
        assert_eq!(received(&mut events), [Event::Started { is_continuous: false }]);
    }
}

#[test]
fn all_patterns_share_one_limit_on_matching() {
    let mut broker = Broker::default();
    let command = Command::new(&["PUBLISH", &"c".repeat(4_000), "x"]);
    let mut publish_to = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            // Each takes about four million steps.
            let name = format!("*[x]{number:01000}").into();
            broker.set_count(1, &Topic::shared(TopicKind::Pattern, name), 1);
        }
        broker.execute(Id::Publish, &command, Namespace::SHARED, usize::MAX)
    };
    assert!(matches!(publish_to(0..8), Ok(Reply::Integer(0))));
    assert!(matches!(publish_to(8..32), Err(CommandError::Limit(_))));
}

#[test]
fn a_backlog_that_takes_too_long_to_match_is_reported_as_a_gap() {
    let command = Command::new(&["PUBLISH", &"c".repeat(4_000), "x"]);
    // This takes about four million steps for each message.
    let pattern = Topic::shared(TopicKind::Pattern, format!("*[x]{:01000}", 0).into());
    // The patterns of another feed do not count.
    for (n_messages, subscriber, is_continuous) in [(8, 1, true), (32, 1, false), (32, 2, true)] {
        let mut broker = leader(8);
        for _ in 0..n_messages {
            broker.execute(Id::Publish, &command, Namespace::SHARED, usize::MAX).unwrap();
            commit(&mut broker, Duration::ZERO);
        }
        broker.set_count(subscriber, &pattern, 1);
        let mut events = attach(&mut broker, 1, Some(Predecessor::Leader(7)));
        assert_eq!(received(&mut events), [Event::Started { is_continuous }]);
    }
}

#[test]
fn staged_messages_are_limited_and_can_be_discarded() {
    let (mut broker, command) = (Broker::default(), Command::new(&["PUBLISH", "news", "x"]));
    let limit = size_of::<Message>() + 5;
    assert!(broker.execute(Id::Publish, &command, Namespace::SHARED, limit).is_ok());
    assert!(matches!(
        broker.execute(Id::Publish, &command, Namespace::SHARED, limit),
        Err(CommandError::Limit(_))
    ));
    assert_eq!(broker.take_staged().len(), 1);
    assert!(broker.execute(Id::Publish, &command, Namespace::SHARED, limit).is_ok());
}

#[test]
fn a_feed_that_returns_is_told_of_a_gap_instead_of_getting_the_backlog_again() {
    let mut broker = leader(8);
    let mut events = attach(&mut broker, 1, Some(Predecessor::Leader(7)));
    publish(&mut broker, b"once", Duration::ZERO);
    assert_eq!(received(&mut events), [Event::Started { is_continuous: true }, message("once")]);
    broker.close(1);
    let mut events = attach(&mut broker, 1, Some(Predecessor::Leader(7)));
    assert_eq!(received(&mut events), [Event::Started { is_continuous: false }]);
}

#[test]
fn a_confined_listing_omits_the_event_channels_of_other_databases() {
    let mut broker = Broker::default();
    for name in ["__keyspace@1__:own", "__keyspace@2__:other"] {
        broker.set_count(1, &Topic::shared(TopicKind::Channel, name.into()), 1);
    }
    let own = DatabaseSet::parse(b"1").map(|set| OwnDatabases { set, has_private_channels: false });
    let listed = broker.inspect(&Command::new(&["PUBSUB", "CHANNELS"]), own).unwrap();
    assert_eq!(listed, Reply::Array(vec![Reply::Bulk("__keyspace@1__:own".into())]));
    assert!(broker.inspect(&Command::new(&["PUBSUB", "CHANNELS@2"]), own).is_err());
}

#[test]
fn a_feed_gets_only_the_messages_of_its_namespaces_also_in_a_replay() {
    let [own, other] = [0b10, 0b110].map(|bits| {
        let set = DatabaseSet::from_bits(bits);
        Namespace::of(Some(OwnDatabases { set, has_private_channels: true }))
    });
    let mut broker = leader(8);
    let mut events = broker.open(1).unwrap();
    broker.set_count(1, &Topic { namespace: own, kind: TopicKind::Pattern, name: "*".into() }, 1);
    let command = Command::new(&["PUBLISH", "news", "x"]);
    let publish_everywhere = |broker: &mut Broker| {
        for (namespace, count) in [(Namespace::SHARED, 0), (other, 0), (own, 1)] {
            let reply = broker.execute(Id::Publish, &command, namespace, usize::MAX).unwrap();
            assert_eq!(reply, Reply::Integer(count));
        }
        commit(broker, Duration::ZERO);
    };
    publish_everywhere(&mut broker);
    broker.start(1, Some(Predecessor::Leader(7)));
    publish_everywhere(&mut broker);
    let audience = Audience::Namespace(own);
    let private =
        Message { audience, is_sharded: false, channel: "news".into(), payload: "x".into() };
    let event = Event::Message(private, None);
    let expected = [Event::Started { is_continuous: true }, event.clone(), event];
    assert_eq!(received(&mut events), expected);
    broker.close(1);
    assert!(!broker.has_subscribers());
}

#[test]
fn a_new_shard_reports_a_gap_instead_of_replaying_what_may_have_been_overtaken() {
    let succession = Succession { term: None, started_empty: true };
    let mut broker = Broker { succession, ..Broker::default() };
    publish(&mut broker, b"a", Duration::ZERO);
    for (id, channel, is_continuous) in [(1, "news", false), (2, "other", true)] {
        let mut events = broker.open(id).unwrap();
        broker.acknowledge(id, 0);
        broker.set_count(id, &Topic::shared(TopicKind::Channel, channel.into()), 1);
        broker.start(id, Some(Predecessor::Empty));
        assert_eq!(received(&mut events), [Event::Started { is_continuous }]);
    }
}
