//! Pure. Tests that transactions across shards wake blocked clients.

use super::*;

#[test]
fn a_committed_list_wakes_a_waiter_for_each_element() {
    let mut shard = shard();
    let mut feed = shard.block_six("BRPOP queue 0");
    shard.call("RPUSH template a b c");
    let record = shard.executor.data.writer.get(&key("template")).unwrap().0.unwrap();
    let value = commands::Value { kind: store::Kind::List, bytes: record.value.unwrap() };
    let write = Write::Put { value, expiry_ms: None, change: Change::Content };
    shard.store_intent(1, vec![(key("queue"), write)]);
    assert!(shard.woken(&mut feed).is_empty());
    shard.step(1, &finish("queue"));
    assert_eq!(shard.woken(&mut feed), [1, 2, 3]);
}
