//! Shell. The marker files that identify a store's directory and its format version.
//!
//! Creating a store writes `CREATING` first, then the engine's files and `FORMAT`, and removes
//! `CREATING` last. An interrupted creation can thus be distinguished from corruption, and redone.

use std::fs;
use std::path::Path;

use super::ColumnFamily;
use super::durable_file::{if_exists, replace};
use super::error::OpenError;

/// The current directory format of an unreplicated shard.
const FORMAT_VERSION: u32 = 6;
/// The current directory format of a replica, whose WAL may contain uncommitted entries. The number
/// is chosen so that no single bit flip in `FORMAT` turns it into [`FORMAT_VERSION`].
const REPLICATED_FORMAT: u32 = 8;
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
    const fn format(self) -> u32 {
        match self {
            Self::Unreplicated => FORMAT_VERSION,
            Self::Replicated => REPLICATED_FORMAT,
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
    let text = format!("{FORMAT_PREFIX}{}\n", mode.format());
    replace(&dir.join(FORMAT_FILE), text.as_bytes())
        .and_then(|()| if_exists(fs::remove_file(dir.join(CREATING_FILE))).map(drop))
        .map_err(|source| OpenError::from_io(dir, source))
}

/// Returns whether the directory holds a store whose creation has finished.
pub fn is_finished(dir: &Path) -> bool {
    dir.join(FORMAT_FILE).exists()
}

fn check_format(dir: &Path, bytes: &[u8], mode: StoreMode) -> Result<Prepared, OpenError> {
    let path = dir.join(FORMAT_FILE);
    let text = String::from_utf8_lossy(bytes.get(..MAX_FORMAT_BYTES).unwrap_or(bytes));
    let text = text.trim_end();
    match text.strip_prefix(FORMAT_PREFIX).and_then(|version| version.parse().ok()) {
        Some(found) if found == mode.format() => {
            Ok(Prepared { column_families: &ColumnFamily::ALL, is_current: true })
        }
        Some(REPLICATED_FORMAT) => Err(OpenError::Replicated(dir.to_owned())),
        Some(FORMAT_WITHOUT_HASHES..=FORMAT_VERSION) => {
            Ok(Prepared { column_families: &ColumnFamily::ALL, is_current: false })
        }
        Some(FORMAT_WITHOUT_HEADERS) => {
            Ok(Prepared { column_families: &ColumnFamily::FORMAT_2, is_current: false })
        }
        Some(found) if found > REPLICATED_FORMAT => {
            Err(OpenError::Newer { path, found, supported: REPLICATED_FORMAT })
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
