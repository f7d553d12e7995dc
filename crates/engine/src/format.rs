//! Shell. The marker files that identify a store's directory and its format version.
//!
//! Creating a store writes `CREATING` first, then the engine's files and `FORMAT`, and removes
//! `CREATING` last. An interrupted creation can thus be distinguished from corruption, and redone.

use std::path::Path;
use std::{fs, io};

use shell::durable_file::{if_exists, replace};

use super::ColumnFamily;
use super::error::OpenError;

/// The directory format of an unreplicated shard.
const FORMAT_VERSION: u32 = 6;
/// The directory format of a replica, whose WAL may contain uncommitted entries. The number
/// is chosen so that no single bit flip in `FORMAT` turns it into [`FORMAT_VERSION`].
const REPLICATED_FORMAT: u32 = 8;
/// The format that replaces [`FORMAT_VERSION`] once the store may hold collections and packed
/// values. Until then, the previous release can still open it, so an upgrade can be rolled back.
const COLLECTIONS_FORMAT: u32 = 11;
/// The format that replaces [`REPLICATED_FORMAT`] at the same time. It too is more than one bit
/// flip away from its unreplicated counterpart.
const REPLICATED_COLLECTIONS_FORMAT: u32 = 12;
/// The format without values of the Redis hash type. This and later formats are upgraded without
/// rewriting data.
const FORMAT_WITHOUT_HASHES: u32 = 3;
/// The format that also lacks [`ColumnFamily::Headers`].
const FORMAT_WITHOUT_HEADERS: u32 = 2;
/// The name of the engine's subdirectory in a store's directory.
pub const ENGINE_DIR: &str = "engine";

const FORMAT_FILE: &str = "FORMAT";
const CREATING_FILE: &str = "CREATING";
/// Entries that file systems and desktops create, which are ignored along with dotfiles.
const IGNORED_NAMES: [&str; 3] = ["lost+found", "Thumbs.db", "desktop.ini"];
const FORMAT_PREFIX: &str = "ringkv store ";
const MAX_FORMAT_BYTES: usize = 64;

/// Whether a store belongs to an unreplicated or a replicated shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreMode {
    /// The shard has a single replica.
    Unreplicated,
    /// The shard has several replicas. An existing unreplicated store becomes the first of them.
    Replicated,
}

impl StoreMode {
    const fn format(self, has_collections: bool) -> u32 {
        match (self, has_collections) {
            (Self::Unreplicated, false) => FORMAT_VERSION,
            (Self::Replicated, false) => REPLICATED_FORMAT,
            (Self::Unreplicated, true) => COLLECTIONS_FORMAT,
            (Self::Replicated, true) => REPLICATED_COLLECTIONS_FORMAT,
        }
    }
}

/// What [`prepare`] found in a store's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// The column families that must already exist.
    pub column_families: &'static [ColumnFamily],
    /// Whether the format is current. If not, call [`finish_creation`] after opening the engine.
    pub is_current: bool,
}

const EMPTY: Prepared = Prepared { column_families: &[], is_current: false };

/// Checks a store's directory, creating it if necessary. Fails if it holds unrelated files, a
/// damaged store, or a store with an incompatible format.
pub fn prepare(dir: &Path, mode: StoreMode) -> Result<Prepared, OpenError> {
    let io_error = |source| OpenError::from_io(dir, source);
    fs::create_dir_all(dir).map_err(io_error)?;
    if let Some(format) = if_exists(fs::read(dir.join(FORMAT_FILE))).map_err(io_error)? {
        let prepared = check_format(dir, &format, mode)?;
        if_exists(fs::remove_file(dir.join(CREATING_FILE))).map_err(io_error)?;
        if !dir.join(ENGINE_DIR).try_exists().map_err(io_error)? {
            return Err(OpenError::corrupt(dir, format!("directory {ENGINE_DIR} is missing")));
        }
        return Ok(prepared);
    }
    if dir.join(CREATING_FILE).try_exists().map_err(io_error)? {
        if_exists(fs::remove_dir_all(dir.join(ENGINE_DIR))).map_err(io_error)?;
        return Ok(EMPTY);
    }
    for entry in fs::read_dir(dir).map_err(io_error)? {
        let name = entry.map_err(io_error)?.file_name();
        let text = name.to_string_lossy();
        let is_ignored = text.starts_with('.') || IGNORED_NAMES.contains(&&*text);
        // An interrupted creation may have left `CREATING.new` behind.
        if !is_ignored && text.strip_suffix(".new") != Some(CREATING_FILE) {
            let found = format!("it contains {} but no {FORMAT_FILE} file", name.display());
            return Err(OpenError::Foreign { path: dir.to_owned(), found });
        }
    }
    replace(&dir.join(CREATING_FILE), b"").map_err(io_error)?;
    Ok(EMPTY)
}

/// Marks the directory as a complete store in the current format for the given mode.
pub fn finish_creation(dir: &Path, mode: StoreMode) -> Result<(), OpenError> {
    is_raised(dir)
        .and_then(|is_raised| write_format(dir, mode.format(is_raised)))
        .and_then(|()| if_exists(fs::remove_file(dir.join(CREATING_FILE))).map(drop))
        .map_err(|source| OpenError::from_io(dir, source))
}

/// Raises the format of an open store, so that releases without collections refuse it. Does nothing
/// if it is already raised, or if the store has no directory.
pub fn require_collections(dir: &Path) -> io::Result<()> {
    match read_format(dir)? {
        Some(FORMAT_VERSION) => write_format(dir, COLLECTIONS_FORMAT),
        Some(REPLICATED_FORMAT) => write_format(dir, REPLICATED_COLLECTIONS_FORMAT),
        _ => Ok(()),
    }
}

/// Whether [`require_collections`] has raised the format of the store in `dir`.
pub(crate) fn is_raised(dir: &Path) -> io::Result<bool> {
    Ok(matches!(read_format(dir)?, Some(COLLECTIONS_FORMAT..)))
}

fn read_format(dir: &Path) -> io::Result<Option<u32>> {
    let text = if_exists(fs::read_to_string(dir.join(FORMAT_FILE)))?;
    Ok(text.as_deref().and_then(parse_format))
}

fn parse_format(text: &str) -> Option<u32> {
    text.trim_end().strip_prefix(FORMAT_PREFIX)?.parse().ok()
}

fn write_format(dir: &Path, format: u32) -> io::Result<()> {
    replace(&dir.join(FORMAT_FILE), format!("{FORMAT_PREFIX}{format}\n").as_bytes())
}

/// Returns whether the directory holds a store whose creation has finished.
pub fn is_finished(dir: &Path) -> bool {
    dir.join(FORMAT_FILE).exists()
}

fn check_format(dir: &Path, bytes: &[u8], mode: StoreMode) -> Result<Prepared, OpenError> {
    let path = dir.join(FORMAT_FILE);
    let text = String::from_utf8_lossy(bytes.get(..MAX_FORMAT_BYTES).unwrap_or(bytes));
    let text = text.trim_end();
    match parse_format(text) {
        Some(found) if found == mode.format(false) || found == mode.format(true) => {
            Ok(Prepared { column_families: &ColumnFamily::ALL, is_current: true })
        }
        Some(REPLICATED_FORMAT | REPLICATED_COLLECTIONS_FORMAT) => {
            Err(OpenError::Replicated(dir.to_owned()))
        }
        Some(FORMAT_WITHOUT_HASHES..=FORMAT_VERSION | COLLECTIONS_FORMAT) => {
            Ok(Prepared { column_families: &ColumnFamily::ALL, is_current: false })
        }
        Some(FORMAT_WITHOUT_HEADERS) => {
            Ok(Prepared { column_families: &ColumnFamily::FORMAT_2, is_current: false })
        }
        Some(found) if found > REPLICATED_COLLECTIONS_FORMAT => {
            Err(OpenError::Newer { path, found, supported: REPLICATED_COLLECTIONS_FORMAT })
        }
        _ if dir.join(ENGINE_DIR).is_dir() => {
            let expected = format!("{FORMAT_PREFIX}{FORMAT_VERSION}");
            Err(OpenError::corrupt(path, format!("found {text:?}, expected {expected:?}")))
        }
        _ => {
            let found = format!("its {FORMAT_FILE} file contains {text:?}");
            Err(OpenError::Foreign { path: dir.to_owned(), found })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raised_format_survives_conversions_between_the_modes() {
        use StoreMode::{Replicated, Unreplicated};
        for (mode, before, after) in [(Unreplicated, 6, 11), (Replicated, 8, 12)] {
            let temporary = tempfile::tempdir().unwrap();
            let dir = temporary.path();
            fs::create_dir(dir.join(ENGINE_DIR)).unwrap();
            finish_creation(dir, mode).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(before));
            require_collections(dir).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(after));
            assert!(prepare(dir, mode).unwrap().is_current);

            finish_creation(dir, Unreplicated).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(11));
            assert!(!prepare(dir, Replicated).unwrap().is_current);
            finish_creation(dir, Replicated).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(12));
            assert!(matches!(prepare(dir, Unreplicated), Err(OpenError::Replicated(_))));
        }
    }
}
