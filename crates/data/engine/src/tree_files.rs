//! Shell. Validates the files of a tree before lsm-tree opens them.
//!
//! lsm-tree verifies every SST block that it reads, but it ignores the manifest checksum in
//! `current`, trusts the length of an SST's table of contents (TOC) before verifying it, and does
//! not report which file is corrupt.
//!
//! Integers are little-endian; sizes below are in bytes. `current` holds the number of the manifest
//! `vN` (8), its checksum (16), and 0. Manifests and SSTs consist of sections, a TOC, and a
//! trailer. The trailer is `SFA!`, 1, 0, and the TOC's checksum (16), offset (8) and length (8).
//! The TOC is `TOC!`, the section count (4), and each section's offset (8), length (8), name length
//! (2) and name. A manifest's `tables` section nests the level count (1), the run count per level
//! (1), the SST count per run (4), and each SST's ID (8) with 25 further bytes.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Buf as _;
use lsm_tree::checksum::{Checksum, ChecksummedWriter};
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{Cache, Table as SortedTable};

use super::ColumnFamily;
use super::error::is_out_of_resources;
use super::lsm_error::describe;
use crate::{OpenError, StoreError};

/// The file that points to the current manifest.
pub(super) const CURRENT_FILE: &str = "current";
/// The directory of the blob tree.
pub(super) const BLOBS_DIR: &str = "blobs";
/// lsm-tree ignores files with this prefix.
const IGNORED_PREFIX: &str = "._";
const TRAILER_BYTES: usize = 38;
/// Size of an SST's manifest entry, excluding its ID.
const ENTRY_REST_BYTES: usize = 25;

/// The paths of the SSTs in a tree's current manifest, newest first.
pub(super) struct TreeFiles(Vec<PathBuf>);

/// Fails if the tree of one of these column families is missing, since lsm-tree would silently
/// recreate it empty.
pub fn require_column_families(
    dir: &Path,
    column_families: &[ColumnFamily],
) -> Result<(), OpenError> {
    column_families.iter().try_for_each(|cf| require_tree(&dir.join(cf.dir())))
}

pub(super) fn require_tree(tree: &Path) -> Result<(), OpenError> {
    if exists(&tree.join(CURRENT_FILE))? {
        return Ok(());
    }
    Err(OpenError::corrupt(tree, format!("file {CURRENT_FILE} is missing")))
}

impl TreeFiles {
    /// Verifies a tree's manifest and the TOC of each SST. A tree that does not exist yet is valid.
    pub(super) fn check(tree: &Path) -> Result<Self, OpenError> {
        if !exists(&tree.join(CURRENT_FILE))? {
            return Ok(Self(Vec::new()));
        }
        let (path, manifest) = read_manifest(tree)?;
        let numbers = section(&manifest, b"tables").and_then(parse_tables);
        let numbers =
            numbers.ok_or_else(|| OpenError::corrupt(&path, "unknown manifest format"))?;
        let dir = tree.join(TABLES_FOLDER);
        rename_stray_files(&dir).map_err(|error| open_error(&dir, error))?;
        let tables: Vec<_> = numbers.iter().map(|number| dir.join(number.to_string())).collect();
        for table in &tables {
            let is_valid = has_valid_toc(table).map_err(|error| open_error(table, error))?;
            if !is_valid {
                let detail = "its table of contents is corrupt";
                return Err(OpenError::corrupt(table, detail));
            }
        }
        Ok(Self(tables))
    }

    /// Attributes an error from opening the tree to a specific SST, if possible.
    pub(super) fn blame(&self, tree: &Path, error: lsm_tree::Error) -> OpenError {
        let cache = Arc::new(Cache::with_capacity_bytes(0));
        let open = |path: &Path| {
            let (path, cache) = (path.to_owned(), Arc::clone(&cache));
            SortedTable::recover(path, Checksum::from_raw(0), 0, 0, cache, None, true, true)
        };
        let found = self.0.iter().find_map(|path| Some((&**path, open(path).err()?)));
        match found.unwrap_or((tree, error)) {
            (path, lsm_tree::Error::Io(error)) => open_error(path, error),
            (path, error) => OpenError::corrupt(path, describe(&error)),
        }
    }
}

/// Returns the path and the verified contents of a tree's current manifest.
fn read_manifest(tree: &Path) -> Result<(PathBuf, Vec<u8>), OpenError> {
    let current = tree.join(CURRENT_FILE);
    let pointer = fs::read(&current).map_err(|error| open_error(&current, error))?;
    let (number, checksum) = parse_current(&pointer)
        .ok_or_else(|| OpenError::corrupt(&current, "invalid manifest pointer"))?;
    let path = tree.join(format!("v{number}"));
    let manifest = fs::read(&path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            let detail = format!("the file is missing, but {} refers to it", current.display());
            OpenError::corrupt(&path, detail)
        }
        _ => OpenError::from_io(&path, error),
    })?;
    if checksum_of(&manifest) != checksum {
        let detail = format!("its checksum differs from the one in {}", current.display());
        return Err(OpenError::corrupt(path, detail));
    }
    Ok((path, manifest))
}

/// Verifies the manifest of an open tree, unless a flush or compaction replaces it meanwhile.
pub(super) fn verify_manifest(tree: &Path) -> Result<(), StoreError> {
    let pointer = || fs::read(tree.join(CURRENT_FILE)).ok();
    let before = pointer();
    match read_manifest(tree).err().filter(|_| pointer() == before) {
        None => Ok(()),
        Some(OpenError::Io { source, .. }) if is_out_of_resources(&source) => Ok(()),
        Some(OpenError::Corrupt { path, detail }) => Err(StoreError::Unreadable { path, detail }),
        Some(error) => {
            Err(StoreError::Unreadable { path: tree.to_owned(), detail: error.to_string() })
        }
    }
}

/// Verifies the location and checksum of a file's TOC.
fn has_valid_toc(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let trailer_at = file.metadata()?.len().saturating_sub(TRAILER_BYTES as u64);
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, trailer_at)?;
    let Some(trailer) = Trailer::parse(&trailer) else { return Ok(false) };
    if trailer.offset.checked_add(trailer.length) != Some(trailer_at) {
        return Ok(false);
    }
    let mut toc = vec![0; usize::try_from(trailer.length).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut toc, trailer.offset)?;
    Ok(checksum_of(&toc) == trailer.checksum)
}

/// Renames stray files among the SSTs so that lsm-tree ignores them instead of rejecting the tree.
/// Desktops, network file systems and users may leave such files.
fn rename_stray_files(tables: &Path) -> io::Result<()> {
    for entry in fs::read_dir(tables)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let is_table = name.parse::<u64>().is_ok_and(|number| number.to_string() == name)
            && !entry.file_type()?.is_dir();
        if is_table || name.starts_with(IGNORED_PREFIX) {
            continue;
        }
        let aside = tables.join(format!("{IGNORED_PREFIX}{name}"));
        tracing::warn!(path = %entry.path().display(), now = %aside.display(),
            "renaming a stray file in the SST directory");
        fs::rename(entry.path(), aside)?;
    }
    Ok(())
}

struct Trailer {
    checksum: u128,
    offset: u64,
    length: u64,
}

impl Trailer {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(b"SFA!\x01\x00")?;
        Some(Self {
            checksum: rest.try_get_u128_le().ok()?,
            offset: rest.try_get_u64_le().ok()?,
            length: rest.try_get_u64_le().ok()?,
        })
    }
}

/// Whether the tree's `current` file points to manifest `number`.
pub(super) fn is_current_manifest(tree: &Path, number: u64) -> bool {
    let pointer = fs::read(tree.join(CURRENT_FILE)).unwrap_or_default();
    parse_current(&pointer).is_some_and(|(newest, _)| newest == number)
}

fn parse_current(mut bytes: &[u8]) -> Option<(u64, u128)> {
    let (number, checksum) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u128_le().ok()?);
    (bytes == [0]).then_some((number, checksum))
}

/// Returns a named section of a file whose checksum has been verified.
fn section<'a>(file: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let at = file.len().checked_sub(TRAILER_BYTES)?;
    let trailer = Trailer::parse(file.get(at..)?)?;
    let mut toc = file.get(usize::try_from(trailer.offset).ok()?..)?.strip_prefix(b"TOC!")?;
    for _ in 0..toc.try_get_u32_le().ok()? {
        let begin = usize::try_from(toc.try_get_u64_le().ok()?).ok()?;
        let length = usize::try_from(toc.try_get_u64_le().ok()?).ok()?;
        let name_bytes = usize::from(toc.try_get_u16_le().ok()?);
        let (found, rest) = toc.split_at_checked(name_bytes)?;
        if found == name {
            return file.get(begin..)?.get(..length);
        }
        toc = rest;
    }
    None
}

fn parse_tables(mut section: &[u8]) -> Option<Vec<u64>> {
    let mut numbers = Vec::new();
    for _level in 0..section.try_get_u8().ok()? {
        for _run in 0..section.try_get_u8().ok()? {
            for _table in 0..section.try_get_u32_le().ok()? {
                numbers.push(section.try_get_u64_le().ok()?);
                section = section.get(ENTRY_REST_BYTES..)?;
            }
        }
    }
    Some(numbers)
}

/// Computes the 128-bit XXH3 hash.
fn checksum_of(bytes: &[u8]) -> u128 {
    let mut writer = ChecksummedWriter::new(io::sink());
    // Writing to a sink cannot fail.
    let _ = writer.write_all(bytes);
    writer.checksum().into_u128()
}

fn exists(path: &Path) -> Result<bool, OpenError> {
    path.try_exists().map_err(|error| OpenError::from_io(path, error))
}

/// Converts an I/O error on a required file. A missing or truncated file counts as corruption.
fn open_error(path: &Path, error: io::Error) -> OpenError {
    match error.kind() {
        ErrorKind::NotFound => OpenError::corrupt(path, "the file is missing"),
        ErrorKind::UnexpectedEof => OpenError::corrupt(path, "the file is truncated"),
        _ => OpenError::from_io(path, error),
    }
}
