//! Shell. The marker files that identify a store's directory and its format version.
//!
//! Creating a store writes `CREATING` first, then the engine's files and `FORMAT`, and removes
//! `CREATING` last. An interrupted creation can thus be distinguished from corruption, and redone.

use std::fs;
use std::path::Path;

use super::Table;
use super::durable_file::{if_there, replace};
use super::error::OpenError;

/// The current directory format of an unreplicated shard.
const FORMAT_VERSION: u32 = 6;
/// The current directory format of a replica, whose WAL may contain uncommitted entries. No single
/// bit flip in the file turns one of the two current formats into the other.
const COPIED: u32 = 8;
/// The format without hash values. This and later formats are upgraded without rewriting data.
const WITHOUT_HASHES: u32 = 3;
/// The format that also lacks [`Table::Heads`].
const WITHOUT_HEADS: u32 = 2;
/// The name of the engine's subdirectory in a store's directory.
pub const ENGINE_DIR: &str = "engine";

const FORMAT_FILE: &str = "FORMAT";
const CREATING_FILE: &str = "CREATING";
/// Entries that file systems and desktops create, which are ignored along with dotfiles.
const STRANGERS: [&str; 3] = ["lost+found", "Thumbs.db", "desktop.ini"];
const FORMAT_HEAD: &str = "ringkv store ";
const MAX_FORMAT_BYTES: usize = 64;

/// Whether a store belongs to an unreplicated or a replicated shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The shard has a single replica.
    Alone,
    /// The shard has several replicas. An existing unreplicated store becomes the first of them.
    Copied,
}

impl Use {
    const fn format(self) -> u32 {
        match self {
            Self::Alone => FORMAT_VERSION,
            Self::Copied => COPIED,
        }
    }
}

/// What [`prepare`] found in a store's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// The column families that must already exist.
    pub tables: &'static [Table],
    /// Whether the format is current. If not, call [`finish_creation`] after opening the engine.
    pub is_newest: bool,
}

const EMPTY: Prepared = Prepared { tables: &[], is_newest: false };

/// Checks a store's directory, creating it if necessary. Fails if it holds unrelated files, a
/// damaged store, or a store with an incompatible format.
pub fn prepare(dir: &Path, use_as: Use) -> Result<Prepared, OpenError> {
    let io_error = |source| OpenError::from_io(dir, source);
    fs::create_dir_all(dir).map_err(io_error)?;
    if let Some(format) = if_there(fs::read(dir.join(FORMAT_FILE))).map_err(io_error)? {
        let prepared = check_format(dir, &format, use_as)?;
        if_there(fs::remove_file(dir.join(CREATING_FILE))).map_err(io_error)?;
        if !dir.join(ENGINE_DIR).try_exists().map_err(io_error)? {
            return Err(OpenError::damaged(dir, format!("directory {ENGINE_DIR} is missing")));
        }
        return Ok(prepared);
    }
    if dir.join(CREATING_FILE).try_exists().map_err(io_error)? {
        if_there(fs::remove_dir_all(dir.join(ENGINE_DIR))).map_err(io_error)?;
        return Ok(EMPTY);
    }
    for entry in fs::read_dir(dir).map_err(io_error)? {
        let name = entry.map_err(io_error)?.file_name();
        let text = name.to_string_lossy();
        let is_stranger = text.starts_with('.') || STRANGERS.contains(&&*text);
        // An interrupted creation may have left `CREATING.new` behind.
        if !is_stranger && text.strip_suffix(".new") != Some(CREATING_FILE) {
            let found = format!("it contains {} but no {FORMAT_FILE} file", name.display());
            return Err(OpenError::Foreign { path: dir.to_owned(), found });
        }
    }
    replace(&dir.join(CREATING_FILE), b"").map_err(io_error)?;
    Ok(EMPTY)
}

/// Marks the directory as a complete store in the current format for the given mode.
pub fn finish_creation(dir: &Path, use_as: Use) -> Result<(), OpenError> {
    let text = format!("{FORMAT_HEAD}{}\n", use_as.format());
    replace(&dir.join(FORMAT_FILE), text.as_bytes())
        .and_then(|()| if_there(fs::remove_file(dir.join(CREATING_FILE))).map(drop))
        .map_err(|source| OpenError::from_io(dir, source))
}

/// Returns whether the directory holds a store whose creation has finished.
pub fn is_finished(dir: &Path) -> bool {
    dir.join(FORMAT_FILE).exists()
}

fn check_format(dir: &Path, bytes: &[u8], use_as: Use) -> Result<Prepared, OpenError> {
    let path = dir.join(FORMAT_FILE);
    let text = String::from_utf8_lossy(bytes.get(..MAX_FORMAT_BYTES).unwrap_or(bytes));
    let text = text.trim_end();
    match text.strip_prefix(FORMAT_HEAD).and_then(|version| version.parse().ok()) {
        Some(found) if found == use_as.format() => {
            Ok(Prepared { tables: &Table::ALL, is_newest: true })
        }
        Some(COPIED) => Err(OpenError::Copied(dir.to_owned())),
        Some(WITHOUT_HASHES..=FORMAT_VERSION) => {
            Ok(Prepared { tables: &Table::ALL, is_newest: false })
        }
        Some(WITHOUT_HEADS) => Ok(Prepared { tables: &Table::OF_FORMAT_2, is_newest: false }),
        Some(found) if found > COPIED => Err(OpenError::Newer { path, found, supported: COPIED }),
        _ if dir.join(ENGINE_DIR).is_dir() => {
            let right = format!("{FORMAT_HEAD}{FORMAT_VERSION}");
            Err(OpenError::damaged(path, format!("found {text:?}, expected {right:?}")))
        }
        _ => {
            let found = format!("its {FORMAT_FILE} file contains {text:?}");
            Err(OpenError::Foreign { path: dir.to_owned(), found })
        }
    }
}
