//! Pure. Tests when keyspace events may leave the shard.

use resp::redis::{EventClasses, Topic, TopicKind};
use router_protocol::feed::Event;

use super::*;

#[test]
fn an_event_waits_for_the_batch_of_its_write() {
    let mut shard = Fixture::new();
    let mut events = shard.executor.state.open_feed(1).unwrap();
    let broker = &mut shard.executor.state.data.broker;
    broker.set_notified_classes(|_| EventClasses::parse(b"E$").unwrap());
    broker.set_count(1, &Topic::shared(TopicKind::Channel, "__keyevent@0__:set".into()), 1);
    broker.start(1, None);
    events.try_recv().expect("the start of the feed");

    let batch = shard.batch_of("SET a 1");
    assert_ne!(batch, 0);
    assert_eq!(events.try_recv().expect("the event").0, batch);
}

#[test]
fn a_write_that_drops_expired_fields_announces_them_once_and_first() {
    for (line, expected) in [
        ("HINCRBY h a 1", "hexpired hincrby"),
        ("HINCRBYFLOAT h a 1", "hexpired hincrbyfloat"),
        ("HSET h a 1 b 2", "hexpired hset"),
        ("HSETNX h a 1", "hexpired hset"),
        ("HSETEX h EX 9 FIELDS 1 a 1", "hexpired hset hexpire"),
        ("HDEL h live", "hexpired hdel del"),
        ("HPEXPIRE h 0 FIELDS 1 live", "hexpired hdel del"),
        ("DEL h h", "hexpired del"),
        ("SET h 1", "hexpired set"),
        // These leave the fields to the sweeper.
        ("HSET h live 2", "hset"),
        ("HDEL h a", ""),
        ("HINCRBY h a x", ""),
        ("RENAME h {h}2", "rename_from"),
    ] {
        let mut shard = Fixture::new();
        shard.call("HSET h a 1 b 1 live 1");
        shard.call("HPEXPIRE h 10 FIELDS 2 a b");
        shard.time.advance(10);
        assert_eq!(events_of(&mut shard, line), expected, "{line}");
    }
}

#[test]
fn a_conditional_write_announces_only_what_it_has_done() {
    for (line, expected) in [
        ("SET h 1 IFEQ other", ""),
        ("SET h 1 IFEQ keepttl EX 9", "set expire"),
        ("SET h 1 IFNE fields KEEPTTL", "set"),
        ("MSETEX 1 h keepttl EX 9", "set expire"),
        ("MSETEX 1 h 1 KEEPTTL", "set"),
        ("MSETEX 1 h 1 NX", ""),
        ("DELEX h IFNE keepttl", ""),
        ("DELEX h IFEQ keepttl", "del"),
        ("DELIFEQ h keepttl", "del"),
    ] {
        let mut shard = Fixture::new();
        shard.call("SET h keepttl EX 99");
        assert_eq!(events_of(&mut shard, line), expected, "{line}");
    }
}

#[test]
fn xdel_is_announced_only_if_an_entry_is_deleted() {
    for (line, expected) in [
        ("XACKDEL h g IDS 1 1", ""),
        ("XACKDEL h g IDS 2 1 2", "xdel"),
        ("XDELEX h DELREF IDS 1 1", ""),
        ("XDELEX h ACKED IDS 1 2", ""),
        ("XDELEX h IDS 1 2", "xdel"),
    ] {
        let mut shard = Fixture::new();
        shard.call("XADD h 1 f v");
        shard.call("XADD h 2 f v");
        shard.call("XGROUP CREATE h g 0");
        shard.call("XREADGROUP GROUP g c STREAMS h >");
        shard.call("XDEL h 1");
        assert_eq!(events_of(&mut shard, line), expected, "{line}");
    }
}

/// Runs a command, and returns the names of its events for the key `h`.
fn events_of(shard: &mut Fixture, line: &str) -> String {
    let mut events = shard.executor.state.open_feed(1).unwrap();
    let broker = &mut shard.executor.state.data.broker;
    broker.set_notified_classes(|_| EventClasses::parse(b"KA").unwrap());
    let topic = Topic::shared(TopicKind::Channel, "__keyspace@0__:h".into());
    broker.set_count(1, &topic, 1);
    broker.start(1, None);
    events.try_recv().expect("the start of the feed");

    shard.call(line);
    let mut names = Vec::new();
    while let Ok((_, frame)) = events.try_recv() {
        let Some(Event::Message(message, _)) = Event::parse(&frame) else { panic!("{frame:?}") };
        names.push(message.payload.escape_ascii().to_string());
    }
    names.join(" ")
}

#[test]
fn a_json_event_is_named_after_its_command() {
    for (line, expected) in [
        ("JSON.SET h $ 2", "json.set"),
        ("JSON.NUMINCRBY h [0] 0", "json.numincrby"),
        ("JSON.TOGGLE h $", ""),
        ("JSON.ARRPOP h", "json.arrpop"),
        ("JSON.MSET h $ 1", "json.mset"),
        ("JSON.FORGET h", "json.del"),
    ] {
        let mut shard = Fixture::new();
        shard.call("JSON.SET h $ [1]");
        assert_eq!(events_of(&mut shard, line), expected, "{line}");
    }
}
