//! Pure. Tests that transactions across shards wake blocked clients.

use super::*;

#[test]
fn a_committed_list_wakes_a_waiter_for_each_element() {
    let mut shard = shard();
    let mut feed = shard.block_six("BRPOP queue 0");
    shard.call("RPUSH template a b c");
    let record = shard.executor.state.data.writer.get(&key("template")).unwrap().0.unwrap();
    let value = commands::Value { kind: store::Kind::List, bytes: record.value.unwrap() };
    let write = Write::Put { value, expiry_ms: None, change: Change::Content };
    shard.store_intent(1, vec![(key("queue"), write)]);
    assert!(shard.woken(&mut feed).is_empty());
    shard.step(1, &finish("queue"));
    assert_eq!(shard.woken(&mut feed), [1, 2, 3]);
}

#[test]
fn only_pushes_pass_a_woken_client() {
    let mut shard = shard();
    let _feed = shard.block_six("BLPOP queue 0");
    assert_eq!(shard.call("RPUSH queue a"), "1");
    for line in ["DEL queue", "LLEN queue", "EVAL redis.call('lpop','queue') 1 queue"] {
        assert!(shard.meets_lock(line), "{line}");
    }
    assert_eq!(shard.call("EVAL return(redis.call('rpush','queue','b')) 1 queue"), "2");
    let response = shard.step(1, &Request::Lock(soft_lock("queue")));
    let Response::Awaited { keys, .. } = response else { panic!("{response:?}") };
    assert_eq!(keys, [(key("queue").point(), ::transactions::Precedence::Woken)]);

    assert!(shard.call_as_router("RINGKV.ATTEMPT 1 1 RETRY BLPOP queue 0").contains("\"a\""));
    assert!(shard.wakeups().is_empty() && shard.meets_lock("DEL queue"));
    assert!(shard.call_as_router("RINGKV.ATTEMPT 1 2 RETRY BLPOP queue 0").contains("\"b\""));
    assert_eq!(shard.wakeups(), [Wakeup::Slot(slot("queue"))]);
    assert_eq!(shard.call("DEL queue"), "0");
}

#[test]
fn a_script_that_pushes_and_trims_runs_while_plain_pushes_yield() {
    const SCRIPT: &str =
        "EVAL redis.call('rpush','queue','c');return(redis.call('llen','queue')) 1 queue";
    let mut shard = shard();
    let _feed = shard.block_six("BLPOP queue 0");
    shard.call("RPUSH queue a");
    assert!(shard.meets_lock(SCRIPT));
    let (woken, now) = (&mut shard.executor.state.locks.woken, shell::clock::since_boot());
    woken.note_delayed(key("queue").point(), now);
    woken.poll(now + Duration::from_millis(100));
    woken.remove_feed(1, now + Duration::from_secs(3_600));
    assert!(shard.meets_lock("RPUSH queue b"));
    assert_eq!(shard.call(SCRIPT), "2");
}

#[test]
fn the_woken_clients_of_a_router_that_has_gone_hold_nobody_up() {
    let mut shard = shard();
    let _feed = shard.block_six("BLPOP queue 0");
    shard.call("RPUSH queue a");
    assert!(shard.meets_lock("DEL queue"));
    shard.executor.state.close_feed(1);
    assert_eq!(shard.call("DEL queue"), "1");
}
