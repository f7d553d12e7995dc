//! Pure. Checks the height and the fill of trees, whatever the keys and the order of updates.

use super::*;
use crate::node::{FIRST_ENTRY, Link, put_link};

/// Separators of these lengths give an interior page room for many, three, two, one or none.
const PREFIX_BYTES: [usize; 5] = [0, 300, 480, 600, 1_500];
const VALUE: [u8; 60] = [0; 60];

fn key(number: usize, n_prefix_bytes: usize) -> Vec<u8> {
    key_of(100_000 + number, n_prefix_bytes)
}

impl Stored {
    fn nodes(&self) -> impl Iterator<Item = Node> {
        let pages = self.pages.all.values().map(|page| Node::new(page.clone()).unwrap());
        pages.chain([self.tree.root.clone()])
    }

    pub(super) fn check_height(&self) {
        assert!(self.nodes().all(|node| !node.has_one_child().unwrap()));
        let n_leaves = self.nodes().filter(|node| node.level() == 0).count();
        assert!(u32::from(self.tree.root.level()) <= n_leaves.ilog2());
    }

    /// Checks that leaves have `min_bytes` on average, that no node is much too large, and that the
    /// interior nodes are together smaller than the leaves.
    fn check_fill(&self, n_prefix_bytes: usize, min_bytes: usize) {
        let leaves = || self.nodes().filter(|node| node.level() == 0);
        let n_leaf_bytes: usize = leaves().map(|leaf| leaf.end()).sum();
        assert!(n_leaf_bytes >= (leaves().count() - 1) * min_bytes);
        assert!(self.nodes().map(|node| node.end()).sum::<usize>() <= 2 * n_leaf_bytes);
        assert!(self.nodes().all(|node| node.end() <= PAGE_BYTES + 3 * (n_prefix_bytes + 20)));
    }

    fn insert_all(&mut self, numbers: &[usize], n_prefix_bytes: usize) {
        for number in numbers {
            let key = key(*number, n_prefix_bytes);
            assert_eq!(self.tree.insert(&mut self.pages, &key, &VALUE), Ok(None));
            self.save();
        }
    }
}

/// The numbers below `len`: ascending, descending, inwards, outwards, and in interleaved runs.
fn regular_orders(len: usize) -> Vec<Vec<usize>> {
    let inwards = (0..len).map(|n| if n.is_multiple_of(2) { n / 2 } else { len - 1 - n / 2 });
    let runs = (0..7).flat_map(|first| (first..len).step_by(7));
    let orders: [Vec<usize>; 3] = [(0..len).collect(), inwards.collect(), runs.collect()];
    orders.into_iter().flat_map(|order| [order.iter().rev().copied().collect(), order]).collect()
}

fn any_order(len: usize) -> impl Strategy<Value = Vec<usize>> {
    let shuffled = Just(Vec::from_iter(0..len)).prop_shuffle();
    prop_oneof![shuffled, prop::sample::select(regular_orders(len))]
}

#[test]
fn regular_orders_of_insertion_give_shallow_and_full_trees() {
    for n_prefix_bytes in PREFIX_BYTES {
        for order in regular_orders(300) {
            let mut stored = Stored::default();
            stored.insert_all(&order, n_prefix_bytes);
            stored.check_height();
            stored.check_fill(n_prefix_bytes, PAGE_BYTES / 3);
        }
    }
}

#[test]
fn every_permutation_of_a_few_long_keys_gives_a_shallow_tree() {
    fn extend(stored: &Stored, rest: &[usize]) {
        stored.check_height();
        for index in 0..rest.len() {
            let mut stored = stored.clone();
            let mut rest = rest.to_vec();
            stored.insert_all(&[rest.remove(index)], 600);
            extend(&stored, &rest);
        }
    }
    extend(&Stored::default(), &[0, 1, 2, 3, 4, 5]);
}

proptest! {
    #![proptest_config(Config {
        cases: 32,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn a_tree_stays_shallow_and_full_as_it_grows_and_shrinks(
        insertions in any_order(200),
        removals in any_order(200),
        n_prefix_bytes in prop_oneof![0..700_usize, prop::sample::select(PREFIX_BYTES.to_vec())],
    ) {
        let mut stored = Stored::default();
        stored.insert_all(&insertions, n_prefix_bytes);
        stored.check_fill(n_prefix_bytes, PAGE_BYTES / 3);
        for numbers in removals.chunks(10) {
            stored.check_height();
            stored.check_fill(n_prefix_bytes, PAGE_BYTES / 4);
            for number in numbers {
                let removed = stored.tree.remove(&mut stored.pages, &key(*number, n_prefix_bytes));
                prop_assert!(removed.unwrap().is_some());
                stored.save();
            }
        }
        prop_assert!(stored.tree.is_empty() && stored.pages.all.is_empty());
    }
}

/// A tree with the keys from `first` on, and one level for each. Its left edge has two children at
/// every level, and every other interior node has one.
fn degenerate(first: usize, height: u8) -> Stored {
    let mut pages = Pages::default();
    let mut link = |parent: &mut Vec<u8>, separator: &[u8], child: Vec<u8>, count: u8| {
        let page = pages.all.len() as u64 + 1;
        pages.all.insert(page, child.into());
        put_link(parent, separator, Link { page, count: count.into() });
    };
    let leaf = |key: &[u8]| {
        let mut leaf = vec![0; FIRST_ENTRY];
        put_entry(&mut leaf, key, &VALUE);
        leaf
    };
    let mut root = leaf(&key(first, 600));
    for level in 1..=height {
        let key = key(first + usize::from(level), 600);
        let mut chain = leaf(&key);
        for level in 1..level {
            let child = std::mem::replace(&mut chain, vec![level]);
            link(&mut chain, &key, child, 1);
        }
        let left = std::mem::replace(&mut root, vec![level]);
        link(&mut root, &[], left, level);
        link(&mut root, &key, chain, 1);
    }
    let mut head = Vec::new();
    put_varint(&mut head, u64::from(height) + 1);
    put_varint(&mut head, pages.all.len() as u64);
    head.extend(root);
    Stored { tree: Tree::decode(&head.into()).unwrap(), pages }
}

#[test]
fn a_stored_tree_of_the_greatest_height_can_be_extended_and_trimmed() {
    let mut stored = degenerate(20, u8::MAX);
    stored.insert_all(&Vec::from_iter((0..20).rev().chain(276..296)), 600);
    let mut model: Entries = (0..296).map(|n| (key(n, 600), VALUE.into())).collect();
    stored.check(&model, 0..3);
    assert!(stored.tree.root.level() < u8::MAX);
    stored.tree.remove_range(&mut stored.pages, 10..296).unwrap();
    stored.save();
    model.truncate(10);
    stored.check(&model, 0..10);
    stored.check_height();
}
