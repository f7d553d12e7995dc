//! Shell. Copies data directories.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const BLOCK_BYTES: usize = 64 << 10;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// Replaces `to` with a copy of the directory `from`. The copy is sparse, because a data directory
/// has large preallocated files.
///
/// # Errors
/// Fails if a file cannot be read or written.
pub fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = if entry.file_type()?.is_dir() { copy_directory } else { copy_file };
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let target = File::create(to)?;
    let mut block = vec![0; BLOCK_BYTES];
    let mut offset = 0;
    while let length @ 1.. = source.read(&mut block)? {
        if block[..length] != ZEROS[..length] {
            target.write_all_at(&block[..length], offset)?;
        }
        offset += length as u64;
    }
    target.set_len(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_replaces_its_target_and_keeps_runs_of_zeros() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        let contents = [&ZEROS[..], b"data", &ZEROS, &ZEROS].concat();
        fs::create_dir(from.path().join("wal")).unwrap();
        fs::write(from.path().join("wal/1"), &contents).unwrap();
        fs::write(to.path().join("stale"), "").unwrap();
        copy_directory(from.path(), to.path()).unwrap();
        assert!(fs::read(to.path().join("wal/1")).unwrap() == contents);
        assert!(!to.path().join("stale").exists());
    }
}
