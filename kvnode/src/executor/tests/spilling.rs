//! Pure. Tests commands that change more of a collection than fits into their buffer.

use super::*;

const BUFFER_BYTES: usize = 8 << 10;
const N_MEMBERS: usize = 1_200;

/// A shard with the sorted set `z`, the set `{z}s` with every third of its members, and the list
/// `{z}l` in which every third element is `x`.
fn filled(max_buffer_bytes: usize) -> Fixture {
    let mut shard = Fixture::new();
    let words = |step: usize, word: fn(usize) -> String| -> String {
        (0..N_MEMBERS).step_by(step).map(word).collect()
    };
    shard.call(&format!("ZADD z{}", words(1, |n| format!(" {} {n:060}", n / 7))));
    shard.call(&format!("SADD {{z}}s{}", words(3, |n| format!(" {n:060}"))));
    shard.call(&format!("RPUSH {{z}}l{}", words(3, |n| format!(" {n:060} x {n:060}"))));
    shard.sync();
    shard.executor.state.data.max_buffer_bytes = max_buffer_bytes;
    shard
}

impl Fixture {
    /// The content of the keys, with the sorted set as each of its indexes has it.
    fn contents(&mut self) -> [Reply; 4] {
        ["ZRANGE z 0 -1 WITHSCORES", "ZUNION 1 z WITHSCORES", "SMEMBERS {z}s", "LRANGE {z}l 0 -1"]
            .map(|line| self.reply(line))
    }
}

fn check_spilled(lines: &[(&str, usize)]) {
    let mut small = filled(BUFFER_BYTES);
    let mut large = filled(1 << 30);
    for (line, count) in lines {
        let batch = small.executor.released_batch();
        assert_eq!(small.reply(line), Reply::count(*count), "{line}");
        assert!(small.executor.released_batch() > batch, "{line} must spill");
        // The deletions of pages take most of this.
        assert!(small.executor.state.data.writer.pending_bytes() < 16 * BUFFER_BYTES, "{line}");
        large.call(line);
        small.collect_listed();
        large.collect_listed();
        let contents = small.contents();
        assert!(contents == large.contents() && contents[0] == contents[1], "{line}");
        assert_eq!(small.n_pages(), large.n_pages(), "{line}");
    }
}

#[test]
fn a_removal_has_the_same_result_with_a_small_buffer() {
    check_spilled(&[
        ("ZREMRANGEBYRANK z 3 42", 40),
        ("ZREMRANGEBYRANK z 100 499", 400),
        ("LREM {z}l -300 x", 300),
    ]);
}

#[test]
fn a_stored_result_is_the_same_with_a_small_buffer() {
    check_spilled(&[
        ("ZUNIONSTORE z 2 z {z}s WEIGHTS -0.5 9", N_MEMBERS),
        ("ZDIFFSTORE z 2 z {z}s", 800),
        ("EVAL return(redis.call(\"ZRANGESTORE\",\"z\",\"z\",5,504)) 1 z", 500),
    ]);
}

#[test]
fn an_aborted_transaction_changes_nothing_and_its_spilled_pages_are_collected() {
    let mut shard = filled(BUFFER_BYTES);
    let contents = shard.contents();
    let n_pages = shard.n_pages();
    shard.limits().max_value_bytes = 4;
    for line in ["MULTI", "ZREMRANGEBYRANK z 0 599", "ZUNIONSTORE {z}s 1 z", "SET z 12345"] {
        shard.call(line);
    }
    assert!(shard.call("EXEC").contains("value of 5 bytes"));
    assert!(shard.n_pages() > n_pages);
    shard = shard.restarted();
    shard.collect_listed();
    assert!(shard.contents() == contents);
    assert_eq!(shard.n_pages(), n_pages);
}

#[test]
fn spilling_stops_before_the_disk_is_exhausted() {
    let mut shard = filled(BUFFER_BYTES);
    shard.engine.faults().free_bytes = Some(0);
    shard = shard.restarted();
    shard.executor.state.data.max_buffer_bytes = BUFFER_BYTES;
    assert!(shard.call("ZREMRANGEBYRANK z 0 599").contains("no room for the pages"));
    assert_eq!(shard.reply("ZREMRANGEBYRANK z 0 -4"), Reply::count(N_MEMBERS - 3));
}

#[test]
fn a_handoff_gets_spilled_pages_in_the_order_of_their_versions_and_up_to_a_limit() {
    let mut shard = filled(BUFFER_BYTES);
    let queue = shard.open_capture(RingRange::FULL.into(), usize::MAX);
    for line in ["MULTI", "SET {z}first 1", "ZREMRANGEBYRANK z 0 39", "EXEC"] {
        shard.call(line);
    }
    assert!(shard.call("ZUNIONSTORE z 1 z").contains("try again after the rebalance"));
    assert_eq!(shard.reply("ZCARD z"), Reply::count(N_MEMBERS - 40));
    assert!(queue.drain_durable(BatchNo::MAX, usize::MAX).is_sorted_by_key(|write| write.version));
}

#[test]
fn a_pop_that_does_not_fit_into_a_reply_removes_nothing() {
    let mut shard = filled(BUFFER_BYTES);
    shard.limits().max_reply_bytes = 30_000;
    for (pop, len) in [("ZPOPMAX z", N_MEMBERS), ("SPOP {z}s", 400), ("RPOP {z}l", N_MEMBERS)] {
        let refusal = shard.call(&format!("{pop} 399"));
        assert!(refusal.contains("ERR"), "{pop}: {refusal}");
        let mut n_left = len;
        while n_left > 0 {
            let n_popped = match shard.reply(&format!("{pop} 20")) {
                Reply::Array(elements) | Reply::Set(elements) => elements.len(),
                Reply::Pairs(members) => members.len(),
                other => panic!("{pop}: {other:?}"),
            };
            assert_eq!(n_popped, n_left.min(20), "{pop}");
            n_left -= n_popped;
            shard.sync();
        }
    }
    shard.collect_listed();
    assert_eq!((shard.call("EXISTS z {z}s {z}l"), shard.n_pages()), ("0".into(), 0));
}
