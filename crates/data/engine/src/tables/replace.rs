//! Shell. Replaces one SST of any level, with a single change of the tree's manifest.
//!
//! lsm-tree has no such operation, but it lets a tree adopt the list of SSTs of another. The new
//! list is therefore built level by level in a scratch tree, which shares the handles of the SSTs
//! and writes only manifests. Nothing ever reads those, so a crash meanwhile has no effect.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use lsm_tree::compaction::MoveDown;
use lsm_tree::{AbstractTree as _, AnyTree, Config, SequenceNumberCounter, Table, TableId};
use shell::durable_file::if_exists;

use super::{NEWEST, path_of};

/// The directory of the scratch tree, beside those of the other trees.
const SCRATCH_DIR: &str = "scratch";

/// Puts `new` in the place of `old`, and deletes that once it is no longer read. `new` must be
/// sorted, and lie within the key range of `old`. No other thread may be writing SSTs.
pub(super) fn replace_table(tree: &AnyTree, old: &Table, new: &[Table]) -> lsm_tree::Result<()> {
    let dir = path_of(tree).with_file_name(SCRATCH_DIR);
    if_exists(fs::remove_dir_all(&dir))?;
    let scratch = build_list(&dir, tree, old.id(), new);
    // The next call removes what is left.
    let _ = fs::remove_dir_all(&dir);
    let next = scratch?.get_version_history_lock().latest_version();

    let old_manifest = path_of(tree).join(format!("v{}", tree.current_version().id()));
    let previous = tree.get_version_history_lock().latest_version();
    tree.get_version_history_lock().replace_latest_version(next);
    // Adding nothing makes the tree store its list.
    if let Err(error) = tree.register_tables(&[], None, None, &[], NEWEST) {
        tree.get_version_history_lock().replace_latest_version(previous);
        return Err(error);
    }
    old.is_deleted.store(true, Ordering::Release);
    // The next start removes it otherwise.
    let _ = fs::remove_file(old_manifest);
    Ok(())
}

/// Returns a tree in `dir` that lists the SSTs of `tree`, with `new` in the place of `old`.
fn build_list(
    dir: &Path,
    tree: &AnyTree,
    old: TableId,
    new: &[Table],
) -> lsm_tree::Result<AnyTree> {
    let counter = SequenceNumberCounter::default;
    let scratch = Config::new(dir, counter(), counter()).open()?;
    // This way, the manifest numbers continue those of `tree`.
    let current = tree.get_version_history_lock().latest_version();
    scratch.get_version_history_lock().replace_latest_version(current);
    scratch.clear()?;

    let version = tree.current_version();
    let mut expected = Vec::new();
    for number in (0..tree.tree_config().level_count).rev() {
        for run in version.level(number.into()).into_iter().flat_map(|level| level.iter().rev()) {
            let tables = run
                .iter()
                .flat_map(|it| if it.id() == old { new } else { std::slice::from_ref(it) });
            let tables = Vec::from_iter(tables.cloned());
            expected.extend(tables.iter().map(|table| (number, table.id())));
            scratch.register_tables(&tables, None, None, &[], NEWEST)?;
            if number > 0 {
                scratch.compact(Arc::new(MoveDown(0, number)), NEWEST)?;
            }
        }
    }
    expected.sort_unstable();
    if places(&scratch) != expected || version.iter_tables().all(|table| table.id() != old) {
        return Err(io::Error::other("the new list of SSTs is not as expected").into());
    }
    Ok(scratch)
}

/// The level and the ID of each SST, sorted.
pub(super) fn places(tree: &AnyTree) -> Vec<(u8, TableId)> {
    let mut places = Vec::new();
    for (number, level) in (0..).zip(tree.current_version().iter_levels()) {
        places.extend(level.iter().flat_map(|run| run.iter()).map(|table| (number, table.id())));
    }
    places.sort_unstable();
    places
}
