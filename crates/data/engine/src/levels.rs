//! Pure. The target sizes of a tree's levels.
//!
//! lsm-tree derives them from the first level, so the levels above the last can be as large as the
//! last itself. With overwrites, all of that is garbage. Here they follow from the last level.

/// Another level is added once the tree is this many times as large as when the last was added.
const GROWTH_PER_LEVEL: f32 = 10.0;
/// The last level is at least this many times as large as the one above it.
const MIN_LAST_RATIO: f32 = 8.0;
/// lsm-tree refuses a merge with more than this many tables of the target size.
pub(crate) const MAX_MERGED_TABLES: u64 = 50;

/// The parameters of leveled compaction.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LevelPolicy {
    /// The target size of an SST.
    pub(crate) table_bytes: u64,
    /// The number of SSTs at which level 0 is compacted. The first sorted level holds as many.
    pub(crate) l0_trigger: u8,
    /// The size of each further level, relative to the one above. The last one repeats.
    pub(crate) ratios: Vec<f32>,
}

impl LevelPolicy {
    /// The policy for a tree whose sorted levels have these sizes, from the first to the last.
    pub(crate) fn following(table_bytes: u64, l0_trigger: u8, level_bytes: &[u64]) -> Self {
        let mut ratios = vec![GROWTH_PER_LEVEL];
        if let [_, inner @ .., last_bytes] = level_bytes
            && !inner.is_empty()
        {
            let n_inner = inner.len() as f32;
            let span = *last_bytes as f32 / (table_bytes as f32 * f32::from(l0_trigger));
            let last_ratio = span.powf(1.0 / (n_inner + 1.0)).max(MIN_LAST_RATIO);
            let inner_span = (span / last_ratio).max(1.0);
            ratios = vec![inner_span.powf(1.0 / n_inner); inner.len()];
            ratios.extend([GROWTH_PER_LEVEL.powf(n_inner + 1.0) / inner_span, GROWTH_PER_LEVEL]);
        }
        Self { table_bytes, l0_trigger, ratios }
    }

    /// The policy under which only the middle level at this position is due, down to one SST.
    pub(crate) fn draining(table_bytes: u64, position: usize) -> Self {
        let n_tables = f32::from(u8::MAX);
        let mut ratios = vec![1.0; position.saturating_sub(1)];
        ratios.extend([1.0 / n_tables, n_tables * n_tables, GROWTH_PER_LEVEL]);
        Self { table_bytes, l0_trigger: u8::MAX, ratios }
    }

    /// Lowers the first level's size to `l0_trigger` tables of `table_bytes`, and keeps the others.
    pub(crate) fn with_first_level(mut self, table_bytes: u64, l0_trigger: u8) -> Self {
        let before = self.targets().next().unwrap_or_default();
        self.table_bytes = table_bytes;
        self.l0_trigger = l0_trigger;
        let factor = before / self.targets().next().unwrap_or(before);
        self.ratios.push(GROWTH_PER_LEVEL);
        self.ratios.iter_mut().take(1).for_each(|first| *first *= factor);
        self
    }

    /// The position of the sorted level that lsm-tree would merge into the next, if any.
    pub(crate) fn fullest(&self, level_bytes: &[u64]) -> Option<usize> {
        let (_, upper) = level_bytes.split_last()?;
        let scores = upper.iter().zip(self.targets()).map(|(bytes, target)| *bytes as f32 / target);
        let overfull = scores.enumerate().filter(|(_, score)| *score > 1.0);
        overfull.max_by(|(_, one), (_, other)| one.total_cmp(other)).map(|(position, _)| position)
    }

    /// The target size of each sorted level, in bytes.
    fn targets(&self) -> impl Iterator<Item = f32> {
        let last = self.ratios.last().copied().unwrap_or(GROWTH_PER_LEVEL);
        let mut ratios = self.ratios.iter().copied().chain(std::iter::repeat(last));
        let first = self.table_bytes as f32 * f32::from(self.l0_trigger);
        std::iter::successors(Some(first), move |above| Some(above * ratios.next()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE_BYTES: u64 = 16 << 20;

    fn targets_mib(policy: &LevelPolicy, n_levels: usize) -> Vec<u64> {
        policy.targets().take(n_levels).map(|it| (it / 1_048_576.0).round() as u64).collect()
    }

    fn policy(l0_trigger: u8, n_levels: usize, last_mib: u64) -> LevelPolicy {
        LevelPolicy::following(TABLE_BYTES, l0_trigger, &vec![last_mib << 20; n_levels])
    }

    #[test]
    fn the_upper_levels_of_a_large_tree_hold_at_most_a_fifth_as_much_as_the_last() {
        for (n_levels, last_mib) in [(3, 4_096), (3, 12_800), (4, 13_312), (4, 30_720)] {
            for l0_trigger in [8, 16] {
                let upper: u64 =
                    targets_mib(&policy(l0_trigger, n_levels, last_mib), n_levels - 1).iter().sum();
                assert!(upper <= last_mib / 5, "{upper} MiB above {last_mib}");
            }
        }
    }

    #[test]
    fn a_level_is_added_for_each_tenfold_growth() {
        assert_eq!(targets_mib(&policy(8, 2, 500), 2), [128, 1_280]);
        assert_eq!(targets_mib(&policy(8, 3, 4_096), 3), [128, 512, 12_800]);
        assert_eq!(targets_mib(&policy(8, 3, 0), 3), [128, 128, 12_800]);
    }

    #[test]
    fn a_smaller_first_level_leaves_the_others_as_they_are() {
        for (n_levels, expected) in [(2, [48, 1_280, 12_800]), (3, [48, 512, 12_800])] {
            let policy = policy(8, n_levels, 4_096).with_first_level(3 * TABLE_BYTES, 1);
            assert_eq!(targets_mib(&policy, 3), expected);
        }
    }

    #[test]
    fn only_the_chosen_level_is_drained() {
        let sizes = [128, 670, 3_700, 30_720].map(|mib| mib << 20);
        for position in [1, 2] {
            assert_eq!(
                LevelPolicy::draining(TABLE_BYTES, position).fullest(&sizes),
                Some(position)
            );
        }
    }

    #[test]
    fn the_last_level_is_never_the_fullest() {
        let policy = policy(8, 3, 4_096);
        let fullest = |mib: [u64; 3]| policy.fullest(&mib.map(|mib| mib << 20));
        let sizes = [[128, 500, 99_999], [200, 600, 4_096], [200, 900, 4_096]];
        assert_eq!(sizes.map(fullest), [None, Some(0), Some(1)]);
    }
}
