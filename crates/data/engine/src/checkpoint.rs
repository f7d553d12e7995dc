//! Shell. Checkpoints: a point-in-time copy of the engine's files, which is read in chunks on one
//! replica and written to a new engine directory on another. This relies on SST files being
//! immutable.

use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use lsm_tree::checksum::ChecksummedWriter;
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{AbstractTree as _, AnyTree};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use shell::durable_file::sync_dir;

use super::ColumnFamily;
use super::format::{FORMAT_FILE, Generation};
use super::tree_files::{BLOBS_DIR, CURRENT_FILE, TreeFiles, require_column_families};
use crate::StoreError;

const CHUNK_BYTES: u64 = 1 << 20;
/// Holds the space for the chunks that have yet to arrive.
const PLACEHOLDER_FILE: &str = "PLACEHOLDER";
const REVOKED: &str = "the sender's volume is nearly full; enlarge it";
/// The contents of the chunk [`FORMAT_FILE`], which starts a checkpoint of
/// [`Generation::Summaries`]. Earlier releases refuse that file name. They would otherwise fail to
/// recognize the references to blobs, and free the blobs.
const SUMMARIES_FORMAT: &[u8] = b"14";
/// The same for [`Generation::Compressed`].
const COMPRESSED_FORMAT: &[u8] = b"16";

/// A chunk of one file of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointChunk {
    /// The path of the file, relative to the engine's directory.
    pub path: String,
    /// The bytes that follow the file's previous chunk.
    pub bytes: Bytes,
}

/// Reads a checkpoint in chunks.
pub trait CheckpointReader: Send {
    /// Returns the approximate size of the checkpoint in bytes, including the chunks already read.
    fn n_bytes(&self) -> u64;

    /// Returns the next chunk, or `None` at the end. Fails if an SST is unreadable or corrupt, so
    /// that corruption does not spread to other replicas.
    fn next_chunk(&mut self) -> Result<Option<CheckpointChunk>, StoreError>;
}

/// A checkpoint that is being received. Dropping it deletes its files.
pub trait StagedCheckpoint: Send + Sync {
    /// Appends a chunk to its file.
    fn add(&mut self, chunk: CheckpointChunk) -> io::Result<()>;

    /// Checks that no file is missing or truncated, and syncs all files.
    fn finish(&mut self) -> io::Result<()>;

    /// Atomically and durably makes the finished checkpoint replace the tables and the log when
    /// the engine is next opened.
    fn install(self: Box<Self>) -> io::Result<()>;
}

/// A checkpoint on disk. Its unread SSTs are pinned, so compaction cannot delete them.
pub(crate) struct Checkpoint {
    n_bytes: u64,
    format: Option<CheckpointChunk>,
    /// Manifests and `current` files. They are read up front because they change on disk.
    manifests: Vec<CheckpointChunk>,
    pub(crate) tables: Arc<UnreadTables>,
    /// The open file of the last entry in `tables`, and its running checksum.
    reading: Option<(File, ChecksummedWriter<io::Sink>)>,
}

/// The SSTs that a checkpoint has yet to read, with their paths. `None` once it is revoked.
pub(crate) struct UnreadTables(Mutex<Option<Vec<(String, lsm_tree::Table)>>>);

impl UnreadTables {
    /// The size of those that compactions have replaced.
    pub(crate) fn obsolete_bytes(&self) -> u64 {
        let tables = self.0.lock();
        let tables = tables.iter().flatten().map(|(_, table)| table);
        let obsolete = tables.filter(|table| table.is_deleted.load(Ordering::Acquire));
        obsolete.map(|table| table.metadata.file_size).sum()
    }

    /// Releases the SSTs, which fails the checkpoint.
    pub(crate) fn revoke(&self) {
        // The files are deleted outside the lock.
        let tables = self.0.lock().take();
        drop(tables);
    }

    fn last(&self) -> Result<Option<(String, lsm_tree::Table)>, StoreError> {
        Ok(self.0.lock().as_ref().ok_or(StoreError::SnapshotRevoked(REVOKED))?.last().cloned())
    }

    fn pop(&self) -> Option<(String, lsm_tree::Table)> {
        self.0.lock().as_mut()?.pop()
    }
}

impl Checkpoint {
    /// Takes each tree with the name of its directory. The caller must ensure that no flush or
    /// compaction is running.
    pub(crate) fn of(
        trees: impl Iterator<Item = (String, AnyTree)>,
        generation: Generation,
    ) -> io::Result<Self> {
        let (mut manifests, mut tables) = (Vec::new(), Vec::new());
        for (dir, tree) in trees {
            let list = tree.current_version();
            for name in [CURRENT_FILE.to_owned(), format!("v{}", list.id())] {
                let bytes = fs::read(tree.tree_config().path.join(&name))?.into();
                manifests.push(CheckpointChunk { path: format!("{dir}/{name}"), bytes });
            }
            let path = |table: &lsm_tree::Table| format!("{dir}/{TABLES_FOLDER}/{}", table.id());
            tables.extend(list.iter_tables().map(|table| (path(table), table.clone())));
        }
        let n_bytes = tables.iter().map(|(_, table)| table.metadata.file_size).sum();
        let format = match generation {
            Generation::Plain | Generation::Collections => None,
            Generation::Summaries => Some(SUMMARIES_FORMAT),
            Generation::Compressed | Generation::CompressedLog => Some(COMPRESSED_FORMAT),
        };
        let format =
            format.map(|it| CheckpointChunk { path: FORMAT_FILE.to_owned(), bytes: it.into() });
        let tables = Arc::new(UnreadTables(Mutex::new(Some(tables))));
        Ok(Self { n_bytes, format, manifests, tables, reading: None })
    }
}

impl CheckpointReader for Checkpoint {
    fn n_bytes(&self) -> u64 {
        self.n_bytes
    }

    fn next_chunk(&mut self) -> Result<Option<CheckpointChunk>, StoreError> {
        if let Some(format) = self.format.take() {
            return Ok(Some(format));
        }
        while let Some((path, table)) = self.tables.last()? {
            let bytes = read_chunk(&table, &mut self.reading).map_err(|error| {
                StoreError::Unreadable { path: table.path.to_path_buf(), detail: error.to_string() }
            })?;
            if !bytes.is_empty() {
                return Ok(Some(CheckpointChunk { path, bytes: bytes.into() }));
            }
            self.tables.pop();
        }
        Ok(self.manifests.pop())
    }
}

/// Reads the next chunk of an SST. At the end, verifies the checksum and returns no bytes.
fn read_chunk(
    table: &lsm_tree::Table,
    reading: &mut Option<(File, ChecksummedWriter<io::Sink>)>,
) -> io::Result<Vec<u8>> {
    let (file, mut sum) = match reading.take() {
        Some(reading) => reading,
        None => (File::open(&*table.path)?, ChecksummedWriter::new(io::sink())),
    };
    let mut bytes = Vec::with_capacity(CHUNK_BYTES as usize);
    if (&file).take(CHUNK_BYTES).read_to_end(&mut bytes)? > 0 {
        sum.write_all(&bytes)?;
        *reading = Some((file, sum));
    } else if sum.checksum() != table.checksum() {
        return Err(io::Error::other("checksum mismatch"));
    }
    Ok(bytes)
}

/// A temporary directory that receives a checkpoint. Dropping it deletes the directory.
pub(crate) struct CheckpointStaging {
    dir: PathBuf,
    target: PathBuf,
    writing: Option<(String, File)>,
    /// The [`PLACEHOLDER_FILE`] and its length.
    placeholder: Option<(File, u64)>,
}

impl CheckpointStaging {
    /// Prepares to receive a checkpoint in `dir`. Installing it renames `dir` to `target`.
    pub(crate) fn new(dir: PathBuf, target: PathBuf) -> io::Result<Self> {
        for tree in tree_dirs() {
            fs::create_dir_all(dir.join(tree).join(TABLES_FOLDER))?;
        }
        Ok(Self { dir, target, writing: None, placeholder: None })
    }

    /// Allocates the checkpoint's space in advance if the file system can, so that the other stores
    /// on the volume do not count on it.
    pub(crate) fn allocating(mut self, n_bytes: u64) -> io::Result<Self> {
        let file = File::create_new(self.dir.join(PLACEHOLDER_FILE))?;
        let n_bytes = match fallocate(&file, FallocateFlags::empty(), 0, n_bytes) {
            Ok(()) => n_bytes,
            Err(error) if crate::is_no_space(&error.into()) => return Err(error.into()),
            Err(_) => 0,
        };
        file.set_len(n_bytes)?;
        self.placeholder = Some((file, n_bytes));
        Ok(self)
    }
}

impl StagedCheckpoint for CheckpointStaging {
    /// Each file is synced before the next one is created, so at most one file's unsynced data can
    /// delay a commit's fsync on the same disk.
    fn add(&mut self, chunk: CheckpointChunk) -> io::Result<()> {
        if chunk.path == FORMAT_FILE {
            let unknown = || io::Error::other("the checkpoint has a newer format; upgrade ringkv");
            let is_known = [SUMMARIES_FORMAT, COMPRESSED_FORMAT].contains(&&chunk.bytes[..]);
            return is_known.then_some(()).ok_or_else(unknown);
        }
        if let Some((_, file)) = self.writing.take_if(|(path, _)| *path != chunk.path) {
            file.sync_all()?;
        }
        let mut file = match self.writing.take() {
            Some((_, file)) => file,
            None if is_tree_file(&chunk.path) => File::create_new(self.dir.join(&chunk.path))?,
            None => return Err(io::Error::other("unexpected file name in checkpoint")),
        };
        if let Some((placeholder, n_bytes)) = &mut self.placeholder {
            *n_bytes = n_bytes.saturating_sub(chunk.bytes.len() as u64);
            placeholder.set_len(*n_bytes)?;
        }
        file.write_all(&chunk.bytes)?;
        self.writing = Some((chunk.path, file));
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.writing.take().map_or(Ok(()), |(_, file)| file.sync_all())?;
        if self.placeholder.take().is_some() {
            fs::remove_file(self.dir.join(PLACEHOLDER_FILE))?;
        }
        require_column_families(&self.dir, &ColumnFamily::ALL).map_err(io::Error::other)?;
        for tree in tree_dirs().map(|tree| self.dir.join(tree)) {
            TreeFiles::check(&tree).map_err(io::Error::other)?;
            sync_dir(&tree.join(TABLES_FOLDER))?;
            sync_dir(&tree)?;
        }
        sync_dir(&self.dir)
    }

    fn install(self: Box<Self>) -> io::Result<()> {
        fs::rename(&self.dir, &self.target)?;
        self.target.parent().map_or(Ok(()), sync_dir)
    }
}

impl Drop for CheckpointStaging {
    fn drop(&mut self) {
        // Leftovers are deleted at the next startup.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn tree_dirs() -> impl Iterator<Item = String> {
    ColumnFamily::ALL.map(ColumnFamily::dir).into_iter().chain([BLOBS_DIR.to_owned()])
}

/// Validates a path received from another process.
fn is_tree_file(path: &str) -> bool {
    let Some((tree, name)) = path.split_once('/') else { return false };
    let number = match name.split_once('/') {
        Some((folder, number)) => (folder == TABLES_FOLDER).then_some(number),
        None => name.strip_prefix('v'),
    };
    tree_dirs().any(|dir| dir == tree)
        && (name == CURRENT_FILE || number.is_some_and(|number| number.parse::<u64>().is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staging_takes_the_announced_space_from_the_start() {
        use std::os::unix::fs::MetadataExt as _;
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let staging = CheckpointStaging::new(new.clone(), dir.path().join("engine")).unwrap();
        let mut staging = staging.allocating(3 << 20).unwrap();
        let held_mib = || (fs::metadata(new.join(PLACEHOLDER_FILE)).unwrap().blocks() * 512) >> 20;
        assert_eq!(held_mib(), 3);
        let chunk = CheckpointChunk { path: "1/tables/1".into(), bytes: vec![0; 2 << 20].into() };
        staging.add(chunk.clone()).unwrap();
        assert_eq!(held_mib(), 1);
        staging.add(chunk).unwrap();
        assert_eq!(held_mib(), 0);
    }

    #[test]
    fn staging_rejects_unexpected_paths_and_incomplete_trees() {
        let dir = tempfile::tempdir().unwrap();
        let mut staging =
            CheckpointStaging::new(dir.path().join("new"), dir.path().join("engine")).unwrap();
        let mut add =
            |path: &str| staging.add(CheckpointChunk { path: path.into(), bytes: "x".into() });
        for path in ["1/current", "4/v7", "2/tables/19", "2/tables/19"] {
            add(path).unwrap();
        }
        for path in ["", "../v1", "1/../../x", "1/tables/../v1", "5/current", "1/v", "1/current"] {
            assert!(add(path).is_err(), "{path}");
        }
        assert!(add(FORMAT_FILE).is_err());
        assert!(staging.finish().is_err());
        drop(staging);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
