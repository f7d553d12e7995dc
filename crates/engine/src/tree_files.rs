//! Shell. The files of a tree, checked before lsm-tree goes by what they say.
//!
//! It checks a block of a table whenever it reads one. But it takes its list of tables as it is,
//! though `current` holds a checksum of that file; and how long a table's directory of sections is,
//! before it checks that. What it finds damaged it does not name.
//!
//! Forms, numbers little-endian: `current` is the number of the list `vN` (8), its checksum (16),
//! and 0. Lists and tables are sections, a directory of them, and a trailer: `SFA!`, 1, 0, the
//! directory's checksum (16), where it begins (8), and its length (8). The directory is `TOC!`, how
//! many sections (4), and of each where it begins (8), its length (8), the length of its name (2)
//! and that. A list's section `tables` has the count of levels (1), of each that of runs (1), of
//! each that of tables (4), of each the number (8) and 25 more bytes.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Buf as _;
use lsm_tree::checksum::{Checksum, ChecksummedWriter};
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{Cache, Table as SortedTable};

use super::Table;
use super::lsm_error::describe;
use crate::OpenError;

/// Names the newest list of tables.
pub(super) const CURRENT_FILE: &str = "current";
/// Files whose names begin so are passed over by lsm-tree.
const PASSED_OVER: &str = "._";
const TRAILER_BYTES: usize = 38;
/// Of what a list says of a table, behind its number.
const ENTRY_REST_BYTES: usize = 25;

/// The tables that a tree's newest list names, from the newest to the oldest.
pub(super) struct TreeFiles(Vec<PathBuf>);

/// Refuses a directory where one of these trees is missing, which would be made anew and empty.
pub fn require_tables(dir: &Path, tables: &[Table]) -> Result<(), OpenError> {
    for table in tables {
        let path = dir.join(table.dir());
        let current = path.join(CURRENT_FILE);
        if !exists(&current)? {
            return Err(OpenError::damaged(path, format!("its file {CURRENT_FILE} is gone")));
        }
    }
    Ok(())
}

impl TreeFiles {
    /// Reads a tree's list and the directory of each of its tables. A new tree has none.
    pub(super) fn check(tree: &Path) -> Result<Self, OpenError> {
        let current = tree.join(CURRENT_FILE);
        if !exists(&current)? {
            return Ok(Self(Vec::new()));
        }
        let pointer = fs::read(&current).map_err(|error| open_error(&current, error))?;
        let (number, checksum) = parse_current(&pointer)
            .ok_or_else(|| OpenError::damaged(&current, "it names no list of tables"))?;
        let path = tree.join(format!("v{number}"));
        let list = fs::read(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                let detail = format!("{} names it, and it is gone", current.display());
                OpenError::damaged(&path, detail)
            }
            _ => OpenError::from_io(&path, error),
        })?;
        if checksum_of(&list) != checksum {
            let detail = format!("it has not the checksum that {} says", current.display());
            return Err(OpenError::damaged(path, detail));
        }
        let numbers = section(&list, b"tables").and_then(parse_tables);
        let numbers =
            numbers.ok_or_else(|| OpenError::damaged(&path, "it has a form that is not known"))?;
        let dir = tree.join(TABLES_FOLDER);
        set_strangers_aside(&dir).map_err(|error| open_error(&dir, error))?;
        let tables: Vec<_> = numbers.iter().map(|number| dir.join(number.to_string())).collect();
        for table in &tables {
            let is_whole = has_whole_directory(table).map_err(|error| open_error(table, error))?;
            if !is_whole {
                let detail = "its directory of sections is not as it was written";
                return Err(OpenError::damaged(table, detail));
            }
        }
        Ok(Self(tables))
    }

    /// Which file lsm-tree could not open.
    pub(super) fn blame(&self, tree: &Path, error: lsm_tree::Error) -> OpenError {
        let cache = Arc::new(Cache::with_capacity_bytes(0));
        let open = |path: &Path| {
            let (path, cache) = (path.to_owned(), Arc::clone(&cache));
            SortedTable::recover(path, Checksum::from_raw(0), 0, 0, cache, None, true, true)
        };
        let found = self.0.iter().find_map(|path| Some((&**path, open(path).err()?)));
        match found.unwrap_or((tree, error)) {
            (path, lsm_tree::Error::Io(error)) => open_error(path, error),
            (path, error) => OpenError::damaged(path, describe(&error)),
        }
    }
}

/// Whether the directory of a file's sections is the one that was written.
fn has_whole_directory(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let trailer_at = file.metadata()?.len().saturating_sub(TRAILER_BYTES as u64);
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, trailer_at)?;
    let Some(trailer) = Trailer::parse(&trailer) else { return Ok(false) };
    if trailer.begin.checked_add(trailer.length) != Some(trailer_at) {
        return Ok(false);
    }
    let mut directory = vec![0; usize::try_from(trailer.length).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut directory, trailer.begin)?;
    Ok(checksum_of(&directory) == trailer.checksum)
}

/// Files that a desktop, a network file system or a person left among the tables make lsm-tree
/// refuse the tree. They stay, under a name that it passes over.
fn set_strangers_aside(tables: &Path) -> io::Result<()> {
    for entry in fs::read_dir(tables)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let is_table = name.parse::<u64>().is_ok_and(|number| number.to_string() == name)
            && !entry.file_type()?.is_dir();
        if is_table || name.starts_with(PASSED_OVER) {
            continue;
        }
        let aside = tables.join(format!("{PASSED_OVER}{name}"));
        tracing::warn!(path = %entry.path().display(), now = %aside.display(),
            "a file that is no table was renamed");
        fs::rename(entry.path(), aside)?;
    }
    Ok(())
}

struct Trailer {
    checksum: u128,
    begin: u64,
    length: u64,
}

impl Trailer {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(b"SFA!\x01\x00")?;
        Some(Self {
            checksum: rest.try_get_u128_le().ok()?,
            begin: rest.try_get_u64_le().ok()?,
            length: rest.try_get_u64_le().ok()?,
        })
    }
}

/// Whether the newest list of a tree on disk is the one with this number.
pub(super) fn is_newest_list(tree: &Path, number: u64) -> bool {
    let pointer = fs::read(tree.join(CURRENT_FILE)).unwrap_or_default();
    parse_current(&pointer).is_some_and(|(newest, _)| newest == number)
}

fn parse_current(mut bytes: &[u8]) -> Option<(u64, u128)> {
    let (number, checksum) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u128_le().ok()?);
    (bytes == [0]).then_some((number, checksum))
}

/// A section of a file that is whole.
fn section<'a>(file: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let at = file.len().checked_sub(TRAILER_BYTES)?;
    let trailer = Trailer::parse(file.get(at..)?)?;
    let mut directory = file.get(usize::try_from(trailer.begin).ok()?..)?.strip_prefix(b"TOC!")?;
    for _ in 0..directory.try_get_u32_le().ok()? {
        let begin = usize::try_from(directory.try_get_u64_le().ok()?).ok()?;
        let length = usize::try_from(directory.try_get_u64_le().ok()?).ok()?;
        let name_bytes = usize::from(directory.try_get_u16_le().ok()?);
        let (found, rest) = directory.split_at_checked(name_bytes)?;
        if found == name {
            return file.get(begin..)?.get(..length);
        }
        directory = rest;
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

/// XXH3 with 128 bits.
fn checksum_of(bytes: &[u8]) -> u128 {
    let mut writer = ChecksummedWriter::new(io::sink());
    // That takes everything.
    let _ = writer.write_all(bytes);
    writer.checksum().into_u128()
}

fn exists(path: &Path) -> Result<bool, OpenError> {
    path.try_exists().map_err(|error| OpenError::from_io(path, error))
}

/// Of a file that has to be there.
fn open_error(path: &Path, error: io::Error) -> OpenError {
    match error.kind() {
        ErrorKind::NotFound => OpenError::damaged(path, "it is gone"),
        ErrorKind::UnexpectedEof => OpenError::damaged(path, "it is cut short"),
        _ => OpenError::from_io(path, error),
    }
}
