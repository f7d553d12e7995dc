//! Pure. Estimates the keys and bytes under each prefix from the first pages of a scan.
//!
//! Hashing makes those pages a random sample, and the cursor tells what fraction they cover. The
//! exception is a *crowded* slot, whose hash tag has enough keys to fill the sample. Keys are in
//! random order within a slot too, so the scan estimates such a slot from its start and skips
//! the rest. A sample also misses the few keys that are far larger than the others, so those come
//! from the shards' lists of large keys. Likewise, the shards name their *heavy* slots, which get a
//! page each.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use ring::{KeyHash, Point, RingRange};

use super::search::{Found, progress, slot_of};

/// The number of keys that each page of the scan asks for.
pub(super) const PAGE_KEYS: usize = 256;
/// A sample ends after this many pages.
const MAX_PAGES: usize = 16;
/// A sample also ends once its names take this many bytes.
const MAX_NAMES_BYTES: usize = 1 << 20;
/// The maximum number of heavy slots that get a page of their own.
pub(super) const MAX_HEAVY_SLOTS: usize = 16;
/// The maximum number of prefixes in an estimate.
const MAX_PREFIXES: usize = 50;
/// A prefix with fewer sampled keys is not extrapolated, since it may well have no others.
const MIN_PREFIX_KEYS: usize = 4;
/// Such a prefix is listed nevertheless if it has at least this share of the bytes.
const MIN_RARE_SHARE: f64 = 0.05;
/// A slot is crowded if a page ends in it after this many of its keys.
const CROWDED_KEYS: usize = PAGE_KEYS / 2;
/// Chance does not explain an estimate below this fraction of the shards' own count.
const MIN_EXPLAINED: f64 = 0.9;

pub(super) struct Sample {
    hash: KeyHash,
    scope: RingRange,
    next: Option<Point>,
    n_pages: usize,
    /// The sampled names, each with the number of its slot.
    keys: Vec<(Bytes, u32)>,
    /// For each crowded slot, how many keys a sampled one stands for.
    crowded: BTreeMap<u32, f64>,
    /// The same for each heavy slot, which stands for no other slot.
    heavy: BTreeMap<u32, f64>,
}

/// The keys with one prefix.
#[derive(Default)]
pub(super) struct Group {
    /// Sampled names, each with the number of keys that it stands for.
    sampled: Vec<(Bytes, f64)>,
    /// The sizes of large keys, which stand only for themselves.
    large: Vec<u64>,
}

pub(super) struct Estimate {
    pub(super) prefixes: Vec<(Bytes, Group)>,
    /// The keys that have none of the prefixes.
    pub(super) other: Group,
}

impl Sample {
    pub(super) fn new(hash: KeyHash, scope: RingRange) -> Self {
        let next = Some(scope.start());
        let [crowded, heavy] = <[BTreeMap<_, _>; 2]>::default();
        Self { hash, scope, next, n_pages: 0, keys: Vec::new(), crowded, heavy }
    }

    /// Where the next page starts, unless the sample is finished.
    pub(super) fn next_page(&self) -> Option<Point> {
        self.next.filter(|_| self.n_pages < MAX_PAGES && self.has_room())
    }

    /// Whether the names of another page may be added.
    pub(super) fn has_room(&self) -> bool {
        self.keys.iter().map(|(name, _)| name.len()).sum::<usize>() < MAX_NAMES_BYTES
    }

    /// Whether there may be heavy slots of which the scan has seen nothing.
    pub(super) fn may_miss_slots(&self) -> bool {
        self.scope == RingRange::FULL && self.next.is_some()
    }

    /// Replaces what is known of a heavy slot with the page that starts at it. The scan must have
    /// ended.
    pub(super) fn add_heavy(&mut self, slot: RingRange, page: Found) {
        let share = progress(slot, page.next.filter(|next| slot.contains(*next)));
        if share > 0.0 {
            let number = slot.start().slot_number();
            self.keys.retain(|(_, it)| *it != number);
            let own = page.names.into_iter().filter(|name| slot.contains(self.hash.point(name)));
            self.keys.extend(own.map(|name| (name, number)));
            self.crowded.remove(&number);
            self.heavy.insert(number, share.recip());
        }
    }

    pub(super) fn add(&mut self, page: Found) {
        self.n_pages += 1;
        for name in page.names {
            let slot = self.hash.point(&name).slot_number();
            self.keys.push((name, slot));
        }
        let start = std::mem::replace(&mut self.next, page.next);
        let Some(next) = page.next else { return };
        let slot = next.slot();
        // Keys that do not match can fill a page as well.
        let is_crowded = self.n_keys_in(next.slot_number()) >= CROWDED_KEYS
            || start.is_some_and(|it| slot.contains(it));
        if is_crowded && slot != self.scope {
            self.crowded.insert(next.slot_number(), progress(slot, Some(next)).recip());
            self.next = slot.last().next();
        }
    }

    pub(super) fn n_keys(&self) -> usize {
        self.keys.len()
    }

    /// Whether any sampled name starts with these bytes.
    pub(super) fn has_name_with(&self, start: &[u8]) -> bool {
        self.keys.iter().any(|(name, _)| name.starts_with(start))
    }

    fn n_keys_in(&self, slot: u32) -> usize {
        self.keys.iter().filter(|(_, it)| *it == slot).count()
    }

    /// Whether the scan has seen every key.
    pub(super) fn is_complete(&self) -> bool {
        self.next.is_none() && self.crowded.is_empty() && self.heavy.is_empty()
    }

    /// Groups the names up to the first `delimiter` after their common `prefix_bytes`.
    /// `n_stored` is the shards' count of the keys in the database.
    pub(super) fn estimate(&self, prefix_bytes: usize, delimiter: u8, n_stored: u64) -> Estimate {
        let scale = progress(self.scope, self.next).recip();
        let crowded_scale = self.crowded_scale(scale, n_stored);
        let mut groups: BTreeMap<Bytes, Group> = BTreeMap::new();
        let mut other = Group::default();
        for (name, slot) in &self.keys {
            let (heavy, crowded) = (self.heavy.get(slot).copied(), self.crowded.get(slot).copied());
            let in_slot = heavy.or(crowded);
            let mut weight = heavy.or(crowded.map(|it| it * crowded_scale)).unwrap_or(scale);
            let Some(prefix) = prefix_of(name, prefix_bytes, delimiter) else {
                other.sampled.push((name.clone(), weight));
                continue;
            };
            if slot_of(self.hash, &prefix).is_some_and(|it| it != self.scope) {
                // Similar keys in the rest of the ring have other hash tags.
                let own = in_slot.unwrap_or(1.0);
                other.sampled.extend((weight > own).then(|| (name.clone(), weight - own)));
                weight = own;
            }
            groups.entry(prefix).or_default().sampled.push((name.clone(), weight));
        }
        Estimate { prefixes: groups.into_iter().collect(), other }
    }

    /// How many crowded slots the ring has for each that was found. A single one is no evidence
    /// of others, and together they cannot hold more keys than the database.
    fn crowded_scale(&self, scale: f64, n_stored: u64) -> f64 {
        let n_slots = self.crowded.keys().filter(|slot| self.n_keys_in(**slot) > 0).count();
        if n_slots <= 1 {
            return 1.0;
        }
        let weights = self.keys.iter().filter_map(|(_, slot)| self.crowded.get(slot));
        let others = self.keys.iter().filter(|(_, slot)| !self.crowded.contains_key(slot));
        let n_others: f64 = others.map(|(_, slot)| self.heavy.get(slot).unwrap_or(&scale)).sum();
        let limit = (n_stored as f64 - n_others) / weights.sum::<f64>();
        (scale - (scale - 1.0) / n_slots as f64).min(limit).max(1.0)
    }
}

impl Estimate {
    /// Counts a large key exactly once, whether or not the sample has it. The other arguments are
    /// those of [`Sample::estimate`].
    pub(super) fn add_large_key(
        &mut self,
        name: &Bytes,
        n_bytes: u64,
        prefix_bytes: usize,
        delimiter: u8,
    ) {
        for group in self.prefixes.iter_mut().map(|(_, group)| group).chain([&mut self.other]) {
            group.sampled.retain(|(sampled, _)| sampled != name);
        }
        let Some(prefix) = prefix_of(name, prefix_bytes, delimiter) else {
            self.other.large.push(n_bytes);
            return;
        };
        match self.prefixes.iter().position(|(known, _)| *known == prefix) {
            Some(index) => self.prefixes[index].1.large.push(n_bytes),
            None => {
                self.prefixes.push((prefix, Group { large: vec![n_bytes], ..Group::default() }));
            }
        }
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.prefixes.iter().map(|(_, group)| group).chain([&self.other])
    }

    /// The sampled names. The groups take turns, in case there is no time to measure them all.
    pub(super) fn names_to_measure(&self) -> Vec<Bytes> {
        let mut names = Vec::from_iter(self.groups().flat_map(|it| it.sampled.iter().enumerate()));
        names.sort_by_key(|(turn, _)| *turn);
        names.into_iter().map(|(_, (name, _))| name.clone()).collect()
    }

    /// Keeps the prefixes with the most bytes, largest first, and adds the rest to the other keys.
    pub(super) fn rank(&mut self, sizes: &BTreeMap<Bytes, u64>) {
        let n_bytes = |group: &Group| group.n_bytes(sizes).unwrap_or(0);
        let total: f64 = self.groups().map(|group| n_bytes(group) as f64).sum();
        let mut groups = std::mem::take(&mut self.prefixes);
        groups.sort_by_cached_key(|(_, group)| Reverse((n_bytes(group), group.n_keys())));
        for (prefix, group) in groups {
            let is_significant = group.n_represented() == group.sampled.len() as u64
                || group.sampled.len() >= MIN_PREFIX_KEYS
                || !group.large.is_empty()
                || n_bytes(&group) as f64 > MIN_RARE_SHARE * total;
            if self.prefixes.len() < MAX_PREFIXES && is_significant {
                self.prefixes.push((prefix, group));
            } else {
                self.other.sampled.extend(group.sampled);
                self.other.large.extend(group.large);
            }
        }
    }

    /// How many of the database's `n_stored` keys lie in crowded slots that the sample has missed.
    pub(super) fn n_unsampled(&self, n_stored: u64) -> u64 {
        let n_keys = self.groups().map(Group::n_keys).fold(0, u64::saturating_add);
        let is_explained = n_keys as f64 >= MIN_EXPLAINED * n_stored as f64;
        if is_explained { 0 } else { n_stored - n_keys }
    }
}

impl Group {
    pub(super) fn n_keys(&self) -> u64 {
        self.n_represented().saturating_add(self.large.len() as u64)
    }

    /// The number of keys that the sampled ones stand for.
    fn n_represented(&self) -> u64 {
        self.sampled.iter().map(|(_, weight)| weight).sum::<f64>().round() as u64
    }

    /// Estimates the total size from the `sizes` of some keys. Returns `None` if it has keys, but
    /// none of them was measured.
    pub(super) fn n_bytes(&self, sizes: &BTreeMap<Bytes, u64>) -> Option<u64> {
        let large_bytes = self.large.iter().copied().fold(0, u64::saturating_add);
        if self.sampled.is_empty() {
            return Some(large_bytes);
        }
        let measured =
            self.sampled.iter().filter_map(|(name, weight)| Some((*sizes.get(name)?, *weight)));
        let n_keys: f64 = measured.clone().map(|(_, weight)| weight).sum();
        let n_bytes: f64 = measured.map(|(size, weight)| size as f64 * weight).sum();
        let total = n_bytes / n_keys * self.n_represented() as f64;
        (n_keys > 0.0).then(|| large_bytes.saturating_add(total.round() as u64))
    }
}

/// The name up to the first `delimiter` after its first `prefix_bytes`.
fn prefix_of(name: &Bytes, prefix_bytes: usize, delimiter: u8) -> Option<Bytes> {
    let end = name.iter().skip(prefix_bytes).position(|it| *it == delimiter)?;
    Some(name.slice(..=prefix_bytes + end))
}

#[cfg(test)]
mod tests;
