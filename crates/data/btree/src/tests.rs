//! Pure. Compares trees with a `Vec`, storing and reloading them after every update.

mod shape;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// A stored tree.
#[derive(Clone, Default)]
struct Stored {
    tree: Tree,
    pages: Pages,
}

#[derive(Clone, Default)]
struct Pages {
    all: BTreeMap<PageNo, Bytes>,
    n_reads: usize,
}

impl PageSource for Pages {
    type Error = Corrupt;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, Corrupt> {
        self.n_reads += 1;
        Ok(self.all.get(&number).cloned())
    }
}

impl Stored {
    fn of(entries: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Self {
        let mut builder = Builder::default();
        entries.into_iter().for_each(|(key, value)| builder.push(&key, &value));
        let mut stored = Self { tree: builder.finish(), pages: Pages::default() };
        stored.tree.split_root().unwrap();
        stored.save();
        stored
    }

    /// Returns the number of bytes written.
    fn save(&mut self) -> usize {
        let mut head = Vec::new();
        self.tree.encode(&mut head);
        let mut n_bytes = head.len();
        let garbage = self.tree.take_garbage();
        let reloaded = Tree::decode(&head.into()).unwrap();
        for (number, page) in std::mem::replace(&mut self.tree, reloaded).into_changes() {
            match page {
                Some(page) => {
                    n_bytes += page.len();
                    self.pages.all.insert(number, page);
                }
                None => drop(self.pages.all.remove(&number)),
            }
        }
        for mut list in garbage {
            while !list.bytes.is_empty() {
                for number in list.take(&mut self.pages, 100).unwrap() {
                    self.pages.all.remove(&number);
                }
            }
        }
        n_bytes
    }

    /// Returns the entries that have been replaced.
    fn insert_sorted(&mut self, entries: &BTreeMap<Vec<u8>, Vec<u8>>) -> Entries {
        let mut entries = entries.iter().map(|(key, value)| (&key[..], &value[..])).peekable();
        let mut replaced = Entries::new();
        while entries.peek().is_some() {
            let record = |key: &[u8], old: &[u8]| replaced.push((key.into(), old.into()));
            self.tree.insert_sorted(&mut self.pages, &mut entries, record).unwrap();
        }
        replaced
    }

    fn read(&mut self, ranks: Range<u64>, direction: Direction) -> Result<Entries, Corrupt> {
        let mut entries = Vec::new();
        self.tree.visit(&mut self.pages, ranks, direction, |key, value| {
            entries.push((key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(entries)
    }

    fn check(&mut self, model: &Entries, ranks: Range<usize>) {
        assert_eq!(self.tree.len(), model.len() as u64);
        self.pages.n_reads = 0;
        assert!(self.read(0..u64::MAX, Direction::Forward).unwrap() == *model);
        assert_eq!(self.pages.n_reads, self.pages.all.len(), "a page is unreachable");
        let mut part = self.read(wide(&ranks), Direction::Backward).unwrap();
        part.reverse();
        assert!(part == model[ranks]);
    }
}

fn wide(ranks: &Range<usize>) -> Range<u64> {
    ranks.start as u64..ranks.end as u64
}

fn within(model: &Entries, start: usize, length: usize) -> Range<usize> {
    let start = start % (model.len() + 1);
    start..model.len().min(start + length)
}

/// A long shared prefix makes the separators long, and so the tree deep.
fn key_of(number: usize, n_prefix_bytes: usize) -> Vec<u8> {
    [vec![b'k'; n_prefix_bytes], number.to_string().into_bytes()].concat()
}

/// The kind of update, a position, a length, and the size of a value.
fn updates() -> impl Strategy<Value = Vec<(u8, usize, usize, usize)>> {
    let size = prop_oneof![6 => 0..40_usize, 3 => 100..400_usize, 1 => 1_000..3_000_usize];
    let length = prop_oneof![8 => 0..12_usize, 1 => 0..400_usize];
    prop::collection::vec((0..8_u8, 0..600_usize, length, size), 0..150)
}

proptest! {
    #![proptest_config(Config {
        cases: 24,
        rng_seed: RngSeed::Fixed(39),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn a_list_behaves_like_a_vec(updates in updates()) {
        let (mut stored, mut model) = (Stored::default(), Entries::new());
        for (step, (kind, start, length, size)) in updates.into_iter().enumerate() {
            let (ranks, Stored { tree, pages }) = (within(&model, start, length), &mut stored);
            let value = |n: usize| [key_of(step * 1_000 + n, 0), vec![0; size]].concat();
            match kind {
                0..4 => {
                    tree.insert_at(pages, ranks.start as u64, (0..length).map(value)).unwrap();
                    let added = (0..length).map(|n| (Vec::new(), value(n)));
                    model.splice(ranks.start..ranks.start, added);
                }
                4 if ranks.start < model.len() => {
                    tree.set_at(pages, ranks.start as u64, &value(0)).unwrap();
                    model[ranks.start].1 = value(0);
                }
                _ => {
                    tree.remove_range(pages, wide(&ranks)).unwrap();
                    model.drain(ranks);
                }
            }
            stored.save();
            stored.check(&model, within(&model, size, length));
        }
    }

    #[test]
    fn a_map_behaves_like_a_sorted_vec(
        updates in updates(),
        n_prefix_bytes in prop::sample::select(vec![0, 150, 1_500]),
    ) {
        let (mut stored, mut model) = (Stored::default(), Entries::new());
        for (kind, start, length, size) in updates {
            let Stored { tree, pages } = &mut stored;
            if kind == 7 {
                let ranks = within(&model, start, length);
                tree.remove_range(pages, wide(&ranks)).unwrap();
                model.drain(ranks);
            }
            for number in (start..).step_by(7).take(length.min(40)) {
                let (key, value) = (key_of(number % 600, n_prefix_bytes), vec![kind; size]);
                let position = model.binary_search_by(|(other, _)| other.cmp(&key));
                let (Ok(rank) | Err(rank)) = position;
                let previous = position.ok().map(|rank| Bytes::from(model.remove(rank).1));
                let found = Found { rank: rank as u64, value: previous.clone() };
                prop_assert_eq!(tree.find(pages, &key), Ok(found));
                if kind < 4 {
                    prop_assert_eq!(tree.insert(pages, &key, &value), Ok(previous));
                    model.insert(rank, (key, value));
                } else {
                    prop_assert_eq!(tree.remove(pages, &key), Ok(previous));
                }
            }
            stored.save();
            stored.check(&model, within(&model, size, length));
            stored.check_height();
        }
    }

    #[test]
    fn sorted_entries_are_set_like_single_ones(
        updates in updates(),
        n_prefix_bytes in prop::sample::select(vec![0, 150, 1_500]),
    ) {
        let (mut stored, mut model) = (Stored::default(), BTreeMap::new());
        for (kind, start, length, size) in updates.into_iter().take(30) {
            let numbers = (start..).step_by(1 + size % 9).take(length);
            let entry = |n: usize| (key_of(n % 600, n_prefix_bytes), vec![kind; size]);
            let changes = BTreeMap::from_iter(numbers.map(entry));
            if kind < 2 {
                for key in changes.keys() {
                    stored.tree.remove(&mut stored.pages, key).unwrap();
                    model.remove(key);
                }
            } else {
                let present = changes.keys().filter_map(|key| model.get_key_value(key));
                let present =
                    present.map(|(key, old): (&Vec<u8>, &Vec<u8>)| (key.clone(), old.clone()));
                prop_assert!(stored.insert_sorted(&changes) == Vec::from_iter(present));
                model.extend(changes);
            }
            stored.save();
            stored.check(&Vec::from_iter(model.clone()), 0..0);
            stored.check_height();
        }
        for (key, value) in model {
            prop_assert_eq!(stored.tree.get(&mut stored.pages, &key), Ok(Some(value.into())));
        }
    }

    #[test]
    fn spilled_pages_change_nothing_until_the_tree_is_saved(updates in updates()) {
        let original: Entries = (100..600).map(|n| (key_of(n, 200), vec![1; 400])).collect();
        let mut stored = Stored::of(original.clone());
        let stored_tree = stored.tree.clone();
        let mut model = BTreeMap::from_iter(original.clone());
        for (kind, start, length, size) in updates {
            let Stored { tree, pages } = &mut stored;
            let ranks = start.min(model.len())..model.len().min(start + length);
            let selected: Vec<_> = model.keys().take(ranks.end).skip(start).cloned().collect();
            let keep = |key: &[u8], _: &[u8]| kind == 1 && key.last() < Some(&b'7');
            let mut ranks = wide(&ranks);
            match kind {
                0 => tree.remove_range(pages, ranks).unwrap(),
                1 => while !ranks.is_empty() {
                    ranks = tree.retain_in_leaf(pages, ranks, keep).unwrap();
                },
                2 => pages.all.extend(tree.spill()),
                _ => {
                    tree.insert(pages, &key_of(start, 200), &vec![kind; size]).unwrap();
                    model.insert(key_of(start, 200), vec![kind; size]);
                }
            }
            for key in selected.iter().filter(|key| kind < 2 && !keep(key, &[])) {
                model.remove(key);
            }
        }
        let mut abandoned = Stored { tree: stored_tree, pages: stored.pages.clone() };
        prop_assert!(abandoned.read(0..u64::MAX, Direction::Forward).unwrap() == original);
        stored.save();
        stored.check(&Vec::from_iter(model), 0..0);
        stored.check_height();
    }

    #[test]
    fn damaged_pages_cause_no_panic_or_endless_loop(
        damage in prop::collection::vec((1..12_u64, 0..PAGE_BYTES, any::<u8>()), 1..40),
    ) {
        let mut stored = Stored::of((100..400).map(|n| (key_of(n, 200), vec![1; 9])));
        let last_page = *stored.pages.all.keys().last().unwrap();
        for (back, offset, byte) in damage {
            // The interior pages have the highest numbers.
            let page = stored.pages.all.get_mut(&(last_page + 1 - back)).unwrap();
            let mut bytes = page.to_vec();
            bytes[offset % page.len()] = byte;
            *page = bytes.into();
        }
        let n_read = stored.read(0..300, Direction::Backward).map_or(0, |entries| entries.len());
        prop_assert!(n_read <= 300);
        let Stored { tree, pages } = &mut stored;
        let _ = tree.clone().insert(pages, &key_of(250, 200), b"");
        let keys = [key_of(150, 200), key_of(350, 200)];
        let mut entries = keys.iter().map(|key| (&key[..], &[][..])).peekable();
        let _ = tree.clone().insert_sorted(pages, &mut entries, |_, _| ());
        let _ = tree.remove_range(pages, 20..280);
    }
}

#[test]
fn the_cost_of_an_update_hardly_depends_on_the_size() {
    let cost = |len: u32| {
        let mut stored = Stored::of((0..len).map(|n| ((2 * n).to_be_bytes().into(), vec![0; 16])));
        for n in 0..200 {
            let key = (len / 200 * n * 2 + 1).to_be_bytes();
            stored.tree.insert(&mut stored.pages, &key, &[0; 16]).unwrap();
            assert!(stored.save() <= 5 * PAGE_BYTES);
        }
        stored.pages.n_reads / 200
    };
    assert!(cost(10_000) <= 2 && cost(200_000) <= 3);
}

#[test]
fn sorted_entries_read_each_page_at_most_once() {
    for len in [2_000_u32, 20_000] {
        let entry = |n: u32| (n.to_be_bytes().to_vec(), vec![0; 16]);
        let mut stored = Stored::of((0..len).step_by(2).map(entry));
        let n_pages = stored.pages.all.len();
        stored.insert_sorted(&(1..len).step_by(2).chain(len..2 * len).map(entry).collect());
        assert!(stored.pages.n_reads <= n_pages);
        stored.save();
        stored.check(&(0..2 * len).map(entry).collect(), 0..0);
    }
}

#[test]
fn a_push_does_not_rewrite_a_long_neighbor() {
    let mut stored = Stored::of([1, 2].map(|byte| (Vec::new(), vec![byte; 100_000])));
    for rank in [0, 3] {
        stored.tree.insert_at(&mut stored.pages, rank, [b"short"]).unwrap();
        assert!(stored.save() < PAGE_BYTES);
    }
}

#[test]
fn trimming_reads_no_removed_leaf_and_frees_every_page() {
    let mut stored = Stored::of((0..50_000).map(|_| (Vec::new(), vec![0; 30])));
    let n_pages = stored.pages.all.len();
    stored.tree.remove_range(&mut stored.pages, 2..49_998).unwrap();
    assert!(stored.tree.clone().into_changes().count() <= MAX_DELETED_PAGES);
    stored.save();
    assert!(stored.pages.n_reads < n_pages / 10);
    assert!(!stored.tree.has_pages() && stored.pages.all.is_empty());
}

#[test]
fn a_missing_page_is_an_error() {
    let mut stored = Stored::of((0..500).map(|_| (Vec::new(), vec![0; 30])));
    stored.pages.all.remove(&2);
    assert_eq!(stored.read(0..500, Direction::Forward), Err(Corrupt));
}

#[test]
fn trimming_a_deep_tree_reads_few_of_its_interior_pages() {
    let mut stored = Stored::of((10_000..15_000).map(|n| (key_of(n, 600), Vec::new())));
    stored.tree.remove_range(&mut stored.pages, 0..4_990).unwrap();
    assert!(stored.pages.n_reads < MAX_DELETED_PAGES);
    stored.save();
    stored.check(&(14_990..15_000).map(|n| (key_of(n, 600), Vec::new())).collect(), 0..10);
}

#[test]
fn a_cursor_can_seek_and_advance_in_turn() {
    let entry = |n: usize| (key_of(n, 100), n.to_string().into_bytes());
    let Stored { tree, mut pages } = Stored::of((100..900).step_by(2).map(entry));
    for stride in [2, 3, 51] {
        let mut cursor = Cursor::new(&tree, 0);
        for n in (100..899_usize).step_by(stride) {
            let value = cursor.seek(&mut pages, &entry(n).0).unwrap();
            assert_eq!(value, n.is_multiple_of(2).then(|| Bytes::from(entry(n).1)));
            let next = cursor.advance(&mut pages).unwrap().unwrap();
            assert_eq!(next.0, entry(n.next_multiple_of(2)).0);
        }
        assert_eq!(cursor.seek(&mut pages, b"z"), Ok(None));
        assert_eq!(cursor.advance(&mut pages), Ok(None));
    }
}

#[test]
fn sorted_entries_that_change_nothing_write_no_page() {
    let entry = |n: u32| (n.to_be_bytes().to_vec(), vec![0; 16]);
    let mut stored = Stored::of((0..20_000).map(entry));
    stored.insert_sorted(&(0..20_000).step_by(9).map(entry).collect());
    assert_eq!(stored.tree.into_changes().count(), 0);
}

#[test]
fn a_missing_page_costs_only_the_sorted_entries_that_belong_there() {
    let entry = |n: u32| (n.to_be_bytes().to_vec(), vec![0; 16]);
    let mut stored = Stored::of((0..8_000).step_by(2).map(entry));
    let missing = stored.pages.all.remove(&30).unwrap();
    let added = Entries::from_iter((1..8_000).step_by(2).map(entry));
    let mut entries = added.iter().map(|(key, value)| (&key[..], &value[..])).peekable();
    let mut n_failures = 0;
    while entries.peek().is_some() {
        let result = stored.tree.insert_sorted(&mut stored.pages, &mut entries, |_, _| ());
        n_failures += u64::from(result.is_err());
    }
    stored.pages.all.insert(30, missing);
    let n_read = stored.read(0..u64::MAX, Direction::Forward).unwrap().len() as u64;
    assert!((1..60).contains(&n_failures));
    assert_eq!([n_read, stored.tree.len()], [8_000 - n_failures; 2]);
}
