//! Shell. Asks git which files have changed.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use stages::processes::output_of;

/// Lists the files that have changed since the checkout branched off `base`, committed or not.
pub(super) fn since(checkout: &Path, base: &str) -> anyhow::Result<Vec<String>> {
    let git = |words: &[&str]| output_of(Command::new("git").args(words).current_dir(checkout));
    let ancestor = git(&["merge-base", "--", base, "HEAD"])
        .context("--changed takes a branch or a commit, such as main or HEAD~3")?;
    let tracked = git(&["diff", "-z", "--name-only", "--no-renames", ancestor.trim(), "--"])?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok((tracked + &untracked).split_terminator('\0').map(str::to_owned).collect())
}
