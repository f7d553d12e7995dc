//! Shell. Storage crash tests. They subject real shards to kills, power loss, file corruption and
//! failing system calls, and verify the data that survives.

mod coordinator;
mod invariants;
mod oracle;
mod pair;
mod solo;
mod trace;
mod writer;

pub mod campaign;
pub mod damage;
pub mod faults;
pub mod migration;

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Minimum interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Prints rate-limited progress lines for a long-running test.
pub struct Progress(Instant);

impl Progress {
    /// Starts the timer for the first progress line.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    fn report(&mut self, so_far: &impl Display) {
        if self.0.elapsed() > PROGRESS_INTERVAL {
            self.0 = Instant::now();
            println!("    so far: {so_far}");
        }
    }
}

/// Lists all files under `root`, as sorted relative paths.
fn files_below(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let (mut files, mut left) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() {
                left.push(path);
            } else {
                files.push(path.strip_prefix(root)?.into());
            }
        }
    }
    files.sort();
    Ok(files)
}
