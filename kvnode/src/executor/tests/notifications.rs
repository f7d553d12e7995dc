//! Pure. Tests when keyspace events may leave the shard.

use resp::redis::{EventClasses, Topic, TopicKind};

use super::*;

#[test]
fn an_event_waits_for_the_batch_of_its_write() {
    let mut shard = Fixture::new();
    let mut events = shard.executor.open_feed(1).unwrap();
    let broker = &mut shard.executor.data.broker;
    broker.notified_classes = EventClasses::parse(b"E$").unwrap();
    broker.set_count(1, &Topic { kind: TopicKind::Channel, name: "__keyevent@0__:set".into() }, 1);
    broker.start(1, None);
    events.try_recv().expect("the start of the feed");

    let batch = shard.batch_of("SET a 1");
    assert_ne!(batch, 0);
    assert_eq!(events.try_recv().expect("the event").0, batch);
}
