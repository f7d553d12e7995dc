//! Pure. Tests what happens to the pages of a large collection when its key changes.

use commands::collection::MAX_COPIED_BYTES;
use ring::PageRange;

use super::*;
use crate::executor::control::garbage::MAX_BATCH_PAGES;

/// Each element has a page of its own.
const ELEMENT_BYTES: usize = 1_000;

impl Fixture {
    fn fill(&mut self, key: &str, n_elements: usize) {
        let elements = vec!["x".repeat(ELEMENT_BYTES); n_elements].join(" ");
        assert_eq!(self.reply(&format!("RPUSH {key} {elements}")), Reply::count(n_elements));
        self.sync();
    }

    fn page_ranges(&mut self) -> Vec<PageRange> {
        self.sync();
        self.store.page_ranges(None).map(Result::unwrap).collect()
    }

    pub(super) fn n_pages(&mut self) -> usize {
        self.sync();
        let keys = self.store.scan(RingRange::FULL, None).map(|entry| entry.unwrap().0);
        keys.filter(|key| key.as_page().is_some()).count()
    }

    fn collect(&mut self, range: PageRange, after: Option<RecordKey>) -> Collected {
        self.control(|done| ControlRequest::Collect { range, after, done }).unwrap()
    }

    pub(super) fn collect_all(&mut self) {
        for range in self.page_ranges() {
            let mut after = None;
            while let Collected::Until(page) = self.collect(range, after) {
                after = Some(page);
                self.sync();
            }
        }
    }
}

#[test]
fn pages_are_collected_however_their_key_goes() {
    let mut shard = Fixture::new();
    for line in ["DEL q", "PEXPIREAT q 1", "SET q x", "RENAME {q}s q", "SUNIONSTORE q {q}none"] {
        shard.call("DEL q");
        shard.call("SET {q}s x");
        shard.fill("q", 5);
        shard.collect_all();
        let n_pages = shard.n_pages();
        assert!(n_pages > 5);
        shard.call(line);
        assert_eq!(shard.n_pages(), n_pages, "{line} touches only the head");
        shard.collect_all();
        assert_eq!((shard.n_pages(), shard.page_ranges()), (0, vec![]), "{line}");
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
    assert!(matches!(shard.collect(range, None), Collected::Until(_)));
    assert_eq!(shard.n_pages(), n_pages - MAX_BATCH_PAGES);
    shard.publish(&RangeTable { ranges: ring::RangeMap::default(), ..serving() });
    assert_eq!(shard.collect(range, None), Collected::Nothing);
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
