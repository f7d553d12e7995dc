//! Shell. The marker files that identify a store's directory and its format version.
//!
//! Creating a store writes `CREATING` first, then the engine's files and `FORMAT`, and removes
//! `CREATING` last. An interrupted creation can thus be distinguished from corruption, and redone.

use std::path::Path;
use std::{fs, io};

use shell::durable_file::{if_exists, replace};

use super::ColumnFamily;
use super::error::OpenError;

/// The last format that is upgraded at startup. Later ones belong to a [`Generation`].
const LAST_LEGACY_FORMAT: u32 = 5;
/// The format without values of the Redis hash type. This and later formats are upgraded without
/// rewriting data.
const FORMAT_WITHOUT_HASHES: u32 = 3;
/// The format that also lacks [`ColumnFamily::Headers`].
const FORMAT_WITHOUT_HEADERS: u32 = 2;
/// The name of the engine's subdirectory in a store's directory.
pub const ENGINE_DIR: &str = "engine";

pub(crate) const FORMAT_FILE: &str = "FORMAT";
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

/// What a store may contain. It is [raised](raise) only once the whole cluster has been upgraded.
/// Until then, the previous release can open the store and install its checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Generation {
    /// Formats 6 and 8: strings and hashes, stored verbatim.
    Plain,
    /// Formats 11 and 12 add collections, compressed values and blobs.
    Collections,
    /// Formats 13 and 14 add a [`Summary`](crate::Summary) to the reference to a blob.
    Summaries,
    /// Formats 15 and 16 add SSTs with compressed blocks.
    Compressed,
    /// Formats 17 and 18 add WAL files with compressed frames.
    CompressedLog,
}

impl Generation {
    /// The newest generation that this release reads.
    pub const NEWEST: Self = Self::CompressedLog;

    /// A replica has a format of its own, because its WAL may contain uncommitted entries. The two
    /// numbers of a generation are more than one bit flip apart.
    const fn format(self, mode: StoreMode) -> u32 {
        match (self, mode) {
            (Self::Plain, StoreMode::Unreplicated) => 6,
            (Self::Plain, StoreMode::Replicated) => 8,
            (Self::Collections, StoreMode::Unreplicated) => 11,
            (Self::Collections, StoreMode::Replicated) => 12,
            (Self::Summaries, StoreMode::Unreplicated) => 13,
            (Self::Summaries, StoreMode::Replicated) => 14,
            (Self::Compressed, StoreMode::Unreplicated) => 15,
            (Self::Compressed, StoreMode::Replicated) => 16,
            (Self::CompressedLog, StoreMode::Unreplicated) => 17,
            (Self::CompressedLog, StoreMode::Replicated) => 18,
        }
    }

    /// Reverses [`Generation::format`].
    fn of(format: u32) -> Option<(Self, StoreMode)> {
        [Self::Plain, Self::Collections, Self::Summaries, Self::Compressed, Self::CompressedLog]
            .into_iter()
            .flat_map(|it| [(it, StoreMode::Unreplicated), (it, StoreMode::Replicated)])
            .find(|(generation, mode)| generation.format(*mode) == format)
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
    generation(dir)
        .and_then(|generation| write_format(dir, generation.format(mode)))
        .and_then(|()| if_exists(fs::remove_file(dir.join(CREATING_FILE))).map(drop))
        .map_err(|source| OpenError::from_io(dir, source))
}

/// Raises the format of an open store, so that releases before `generation` refuse it. Does nothing
/// if it is already that high, or if the store has no directory.
pub fn raise(dir: &Path, generation: Generation) -> io::Result<()> {
    match read_format(dir)?.and_then(Generation::of) {
        Some((found, mode)) if found < generation => write_format(dir, generation.format(mode)),
        _ => Ok(()),
    }
}

/// Returns the generation of the store in `dir`.
pub(crate) fn generation(dir: &Path) -> io::Result<Generation> {
    Ok(read_format(dir)?.and_then(Generation::of).map_or(Generation::Plain, |(found, _)| found))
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
    let format = parse_format(text);
    if let Some((_, found)) = format.and_then(Generation::of) {
        if found == StoreMode::Replicated && mode == StoreMode::Unreplicated {
            return Err(OpenError::Replicated(dir.to_owned()));
        }
        return Ok(Prepared { column_families: &ColumnFamily::ALL, is_current: found == mode });
    }
    let supported = Generation::NEWEST.format(StoreMode::Replicated);
    match format {
        Some(FORMAT_WITHOUT_HASHES..=LAST_LEGACY_FORMAT) => {
            Ok(Prepared { column_families: &ColumnFamily::ALL, is_current: false })
        }
        Some(FORMAT_WITHOUT_HEADERS) => {
            Ok(Prepared { column_families: &ColumnFamily::FORMAT_2, is_current: false })
        }
        Some(found) if found > supported => Err(OpenError::Newer { path, found, supported }),
        _ if dir.join(ENGINE_DIR).is_dir() => {
            let expected = format!("{FORMAT_PREFIX}{}", Generation::NEWEST.format(mode));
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
        for (mode, before, between, after) in [(Unreplicated, 6, 11, 13), (Replicated, 8, 12, 14)] {
            let temporary = tempfile::tempdir().unwrap();
            let dir = temporary.path();
            fs::create_dir(dir.join(ENGINE_DIR)).unwrap();
            finish_creation(dir, mode).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(before));
            raise(dir, Generation::Collections).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(between));
            raise(dir, Generation::Summaries).unwrap();
            raise(dir, Generation::Collections).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(after));
            assert!(prepare(dir, mode).unwrap().is_current);

            finish_creation(dir, Unreplicated).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(13));
            assert!(!prepare(dir, Replicated).unwrap().is_current);
            finish_creation(dir, Replicated).unwrap();
            assert_eq!(read_format(dir).unwrap(), Some(14));
            let refused = prepare(dir, Unreplicated);
            assert!(matches!(refused, Err(OpenError::Replicated(path)) if path == dir));
        }
    }
}
