//! Pure. Tests what happens to the pages of a large collection when its key changes.

use commands::collection::MAX_COPIED_BYTES;
use ring::PageRange;
use store::NOMINATION;

use super::*;
use crate::executor::control::garbage::MAX_BATCH_PAGES;

/// Each element has a page of its own.
const ELEMENT_BYTES: usize = 1_000;

impl Fixture {
    pub(super) fn fill(&mut self, key: &str, n_elements: usize) {
        let elements = vec!["x".repeat(ELEMENT_BYTES); n_elements].join(" ");
        assert_eq!(self.reply(&format!("RPUSH {key} {elements}")), Reply::count(n_elements));
        self.sync();
    }

    pub(super) fn page_ranges(&mut self) -> Vec<PageRange> {
        self.sync();
        self.store.page_ranges(None).map(Result::unwrap).collect()
    }

    pub(super) fn n_pages(&mut self) -> usize {
        self.sync();
        let keys = self.store.scan(RingRange::FULL, None).map(|entry| entry.unwrap().0);
        keys.filter(|key| key.as_page().is_some()).count()
    }

    pub(super) fn restarted(mut self) -> Self {
        self.sync();
        let engine = Arc::clone(&self.engine);
        drop(self);
        Self::on(engine, START_MS)
    }

    fn collect(&mut self, range: PageRange, list: u64, from: Option<Bookmark>) -> Collected {
        self.sync();
        self.control(|done| ControlRequest::Collect { range, list, from, done }).unwrap()
    }

    fn collect_rest(&mut self, range: PageRange, list: u64, mut from: Option<Bookmark>) {
        while let Collected::Part(bookmark) = self.collect(range, list, from) {
            from = bookmark;
        }
    }

    /// Works through the garbage lists, and looks at no other collection.
    pub(super) fn collect_listed(&mut self) {
        self.sync();
        for (range, list) in Vec::from_iter(self.store.garbage_lists(None).map(Result::unwrap)) {
            self.collect_rest(range, list, None);
        }
        self.sync();
        assert_eq!(self.store.garbage_lists(None).count(), 0);
    }

    pub(super) fn collect_all(&mut self) {
        for range in self.page_ranges() {
            self.collect_rest(range, NOMINATION, None);
        }
    }
}

#[test]
fn pages_are_nominated_however_their_key_goes() {
    let mut shard = Fixture::new();
    for line in ["DEL q", "PEXPIREAT q 1", "SET q x", "RENAME {q}s q", "SUNIONSTORE q {q}none"] {
        shard.call("DEL q");
        shard.call("SET {q}s x");
        shard.fill("q", 5);
        shard.collect_all();
        let n_pages = shard.n_pages();
        assert!(n_pages > 5);
        shard.call(line);
        assert_eq!(shard.n_pages(), n_pages + 1, "{line} adds only a nomination");
        shard = shard.restarted();
        shard.collect_listed();
        assert_eq!((shard.n_pages(), shard.page_ranges()), (0, vec![]), "{line}");
    }
}

#[test]
fn after_a_restart_only_a_blind_write_leaves_its_garbage_to_the_pass_over_all_collections() {
    let mut shard = Fixture::new();
    ["deleted", "expired", "overwritten"].into_iter().for_each(|key| shard.fill(key, 5));
    shard.call("EXPIRE expired 100");
    shard = shard.restarted();
    shard.time.advance(200_000);
    for line in ["DEL deleted", "EXISTS expired", "SET overwritten x"] {
        shard.call(line);
    }
    shard.collect_listed();
    assert_eq!(shard.page_ranges().len(), 1);
    shard.collect_all();
    assert_eq!(shard.n_pages(), 0);
}

#[test]
fn a_large_trim_leaves_most_pages_to_the_collector() {
    for (later, key, n_left) in
        [("LLEN q", "q", 3), ("RENAME q {q}r", "{q}r", 3), ("LPOP q 2", "q", 1), ("DEL q", "q", 0)]
    {
        let mut shard = Fixture::new();
        shard.fill("q", 1_000);
        shard.call("LTRIM q -3 -1");
        assert!(shard.n_pages() > 700);
        shard.call(later);
        shard = shard.restarted();
        shard.collect_listed();
        // A single element is stored in the head.
        assert_eq!(shard.n_pages(), if n_left > 1 { n_left + 1 } else { 0 }, "{later}");
        let rest = shard.reply(&format!("LRANGE {key} 0 -1"));
        assert!(matches!(rest, Reply::Array(rest) if rest.len() == n_left), "{later}");
    }
}

#[test]
fn a_new_collection_under_the_same_key_keeps_its_pages() {
    let mut shard = Fixture::new();
    shard.fill("q", 5);
    let n_pages = shard.n_pages();
    shard.call("DEL q");
    shard.fill("q", 5);
    shard.collect_all();
    assert_eq!(shard.n_pages(), n_pages);
    assert!(matches!(shard.reply("LRANGE q 0 -1"), Reply::Array(all) if all.len() == 5));
}

#[test]
fn a_collection_that_shrinks_leaves_nothing_to_collect() {
    let mut shard = Fixture::new();
    shard.fill("q", 5);
    shard.call("LPOP q 4");
    assert_eq!((shard.n_pages(), shard.page_ranges()), (0, vec![]));
}

#[test]
fn an_interrupted_collection_is_found_again_but_only_while_served() {
    let mut shard = Fixture::new();
    shard.fill("q", MAX_BATCH_PAGES + 10);
    shard.call("DEL q");
    let (range, n_pages) = (shard.page_ranges()[0], shard.n_pages());
    assert!(matches!(shard.collect(range, NOMINATION, None), Collected::Part(_)));
    // The nomination is examined too, but stays.
    assert_eq!(shard.n_pages(), n_pages - (MAX_BATCH_PAGES - 1));
    shard.publish(&RangeTable { ranges: ring::RangeMap::default(), ..serving() });
    assert_eq!(shard.collect(range, NOMINATION, None), Collected::Nothing);
    shard.publish(&serving());
    shard.collect_all();
    assert_eq!(shard.n_pages(), 0);
}

#[test]
fn a_rename_within_a_slot_keeps_the_pages_and_a_copy_gets_its_own() {
    let mut shard = Fixture::new();
    shard.fill("q", 5);
    let (elements, ranges) = (shard.reply("LRANGE q 0 -1"), shard.page_ranges());
    assert_eq!(shard.reply("RENAME q {q}renamed"), Reply::Ok);
    shard.collect_all();
    assert_eq!(shard.page_ranges(), ranges);
    assert_eq!(shard.reply("COPY {q}renamed {q}copy"), Reply::Integer(1));
    assert_eq!(shard.reply("LRANGE {q}renamed 0 -1"), elements);
    shard.call("DEL {q}renamed");
    shard.collect_all();
    assert_eq!(shard.reply("LRANGE {q}copy 0 -1"), elements);
}

#[test]
fn a_copy_over_the_limit_changes_nothing() {
    let mut shard = Fixture::new();
    let element = "x".repeat(MAX_COPIED_BYTES / 16);
    for _ in 0..16 {
        shard.call(&format!("RPUSH q {element}"));
        shard.sync();
    }
    assert!(shard.call("COPY q {q}copy").contains("cannot be copied"));
    assert_eq!(shard.call("RINGKV.RENAME q other 1 TRY"), "0", "it must move in parts");
    assert_eq!(shard.reply("EXISTS {q}copy"), Reply::Integer(0));
    assert_eq!(shard.reply("RENAME q {q}renamed"), Reply::Ok);
}

#[test]
fn a_scan_passes_any_number_of_pages_in_one_chunk() {
    let mut shard = Fixture::new();
    shard.fill("q", 2 * crate::executor::handlers::range::MAX_CHUNK_RECORDS);
    let count = format!("RINGKV.COUNT {} {} 10", Point::MIN, Point::MAX);
    let expected = Reply::Array(vec![Reply::Null, Reply::Integer(1)]);
    assert_eq!(reply_of(shard.run_as_router(&count)).0, expected);
}
