//! Pure. Tests that a command can be abandoned at any record that is not in memory.

use std::collections::HashSet;

use store::ReadMode;

use super::super::transaction::reads::MAX_REPEATED_LOOKUPS;
use super::*;

impl Fixture {
    pub(super) fn evict(&mut self) {
        self.sync();
        self.engine.faults().cached_keys = Some(HashSet::new());
    }

    /// Like [`Fixture::call`], but no record is in memory, and they arrive one at a time.
    pub(super) fn call_cold(&mut self, line: &str) -> String {
        self.evict();
        let command = command(line);
        loop {
            let cold_reads =
                self.executor.rehearse(&self.client.header_or_default(None), &command).cold_reads;
            match self.executor.execute(
                &mut self.client,
                &command,
                Prefetch::NotStarted,
                ServerInfo::default,
            ) {
                CommandOutcome::Hold(Hold::Read) => assert!(!self.executor.has_open_writes()),
                outcome => return show(&reply_of(outcome).0),
            }
            // The pages of a range are listed whether or not they are in memory.
            let is_cold =
                |it: &&RecordRead| self.store.header(&it.key, ReadMode::NonBlocking).is_err();
            let read = cold_reads
                .iter()
                .find(is_cold)
                .expect("the rehearsal has found what the command needs");
            match read.extent {
                Extent::Header => assert!(self.store.header(&read.key, ReadMode::Prefetch).is_ok()),
                Extent::Whole => assert!(self.store.read(&read.key, ReadMode::Prefetch).is_ok()),
            }
        }
    }
}

#[test]
fn collections_scripts_and_transactions_apply_once() {
    let mut shard = Fixture::new();
    let elements: String = (0..100).map(|n| format!(" {n:0100}")).collect();
    shard.call(&format!("RPUSH {{t}}q{elements}"));
    let script = "EVAL redis.call('INCR',KEYS[1])return{pcall(redis.pcall,'LLEN','{t}q')} 1 {t}n";
    for (line, expected) in [
        ("LINSERT {t}q BEFORE missing x", "-1"),
        ("LTRIM {t}q 10 -11", "OK"),
        (script, "[1, 80]"),
        ("RINGKV.EXEC 0 2 INCR {t}n 4 LTRIM {t}q 40 -1 2 LLEN {t}q", "[2, OK, 40]"),
        ("DEL {t}n {t}q {t}missing", "2"),
    ] {
        assert_eq!(shard.call_cold(line), expected, "{line}");
    }
}

#[test]
fn only_a_removal_that_is_applied_ends_the_watch_of_a_missing_key() {
    let mut shard = Fixture::new();
    let watched = shard.call_as_router("WATCH t");
    let token = watched.trim_matches(['[', ']']);
    let exec = format!("RINGKV.EXEC 1 t {token} 3 SET t 1 2 DEL t 2 EXISTS {{t}}cold");
    assert_eq!(shard.call_cold(&exec), "[OK, 1, 0]");
    assert_eq!(shard.reply(&exec), Reply::NullArray);
}

#[test]
fn abandoned_attempts_and_rehearsals_do_not_count_as_lookups() {
    let mut shard = Fixture::new();
    shard.call("MSET a 1 b 2");
    assert_eq!(shard.call_cold("EXISTS a b c"), "2");
    let lookups = shard.executor.state.data.stats.lookups;
    assert_eq!((lookups.hits, lookups.misses), (2, 1));
}

#[test]
fn a_command_that_has_done_much_waits_instead_of_starting_again() {
    for (n_warm, is_held) in [(MAX_REPEATED_LOOKUPS - 1, true), (MAX_REPEATED_LOOKUPS, false)] {
        let mut shard = Fixture::new();
        shard.evict();
        shard.stored("warm");
        let outcome = shard.run(&format!("EXISTS{} cold", " warm".repeat(n_warm)));
        assert_eq!(matches!(outcome, CommandOutcome::Hold(Hold::Read)), is_held);
    }
}

#[test]
fn a_range_of_a_collection_takes_one_rehearsal_for_each_level() {
    let mut shard = Fixture::new();
    // Each element fills a leaf, so there is one level between the head and the leaves.
    shard.call(&format!("RPUSH q{}", format!(" {:01000}", 0).repeat(600)));
    shard.evict();
    let line = "LRANGE q 100 499";
    let n_reads = [(); 4].map(|()| {
        let reads = shard
            .executor
            .rehearse(&Header::new(RequestContext::anonymous(0)), &command(line))
            .cold_reads;
        reads.iter().for_each(|read| drop(shard.store.read(&read.key, ReadMode::Prefetch)));
        reads.len()
    });
    assert!(matches!(n_reads, [1, 2..10, 400, 0]), "{n_reads:?}");
    assert!(matches!(shard.run(line), CommandOutcome::Reply(..)));
}

#[test]
fn expiry_leaves_a_key_that_is_not_in_memory_unless_it_may_wait() {
    let mut shard = Fixture::new();
    shard.call("SET k v PX 5");
    shard.time.advance(5);
    shard.evict();
    let key = RecordKey::new(b"k");
    for (may_wait, n_cold) in [(false, 1), (true, 0)] {
        let keys = vec![key.clone()];
        let expired = shard.control(|removed| ControlRequest::Expire { keys, may_wait, removed });
        assert_eq!((expired.cold_keys.len(), expired.cold_reads.len()), (n_cold, n_cold));
        assert_eq!(shard.executor.has_open_writes(), may_wait);
    }
}
