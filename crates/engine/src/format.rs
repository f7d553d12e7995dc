//! Shell. The mark that tells a store's directory from any other, and the state of its creation.
//!
//! `CREATING` is put there first and removed last, `FORMAT` in between; so a creation that was
//! interrupted is told from damage, and done again.

use std::fs;
use std::path::Path;

use super::Table;
use super::durable_file::{if_there, replace};
use super::error::OpenError;

/// The newest format of a store's directory, where a server has one copy.
const FORMAT_VERSION: u32 = 6;
/// The same for one of several copies: its journals hold what may not be committed. No flipped bit
/// makes one of the other in the file.
const COPIED: u32 = 8;
/// Without hashes. This one and those between become the newest one as they are.
const WITHOUT_HASHES: u32 = 3;
/// Without the table of heads as well.
const WITHOUT_HEADS: u32 = 2;
/// The engine's own directory inside of it.
pub const ENGINE_DIR: &str = "engine";

const FORMAT_FILE: &str = "FORMAT";
const CREATING_FILE: &str = "CREATING";
/// What file systems and desktops leave anywhere, besides files whose names begin with a point.
const STRANGERS: [&str; 3] = ["lost+found", "Thumbs.db", "desktop.ini"];
const FORMAT_HEAD: &str = "ringkv store ";
const MAX_FORMAT_BYTES: usize = 64;

/// How many copies the server has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// One.
    Alone,
    /// Several. A store that had one becomes the first of them.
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

/// What a directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// The tables that the engine has to have.
    pub tables: &'static [Table],
    /// Else [`finish_creation`] is due once the other tables are there.
    pub is_newest: bool,
}

const EMPTY: Prepared = Prepared { tables: &[], is_newest: false };

/// Looks at the directory, and makes it where it does not exist.
pub fn prepare(dir: &Path, use_as: Use) -> Result<Prepared, OpenError> {
    let io_error = |source| OpenError::from_io(dir, source);
    fs::create_dir_all(dir).map_err(io_error)?;
    if let Some(format) = if_there(fs::read(dir.join(FORMAT_FILE))).map_err(io_error)? {
        let prepared = check_format(dir, &format, use_as)?;
        if_there(fs::remove_file(dir.join(CREATING_FILE))).map_err(io_error)?;
        if !dir.join(ENGINE_DIR).try_exists().map_err(io_error)? {
            return Err(OpenError::damaged(dir, format!("its directory {ENGINE_DIR} is gone")));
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
        // An interrupted creation may have left it.
        if !is_stranger && text.strip_suffix(".new") != Some(CREATING_FILE) {
            let found = format!("it holds {} and no file {FORMAT_FILE}", name.display());
            return Err(OpenError::Foreign { path: dir.to_owned(), found });
        }
    }
    replace(&dir.join(CREATING_FILE), b"").map_err(io_error)?;
    Ok(EMPTY)
}

/// Marks a directory as a whole store of the newest format for this use.
pub fn finish_creation(dir: &Path, use_as: Use) -> Result<(), OpenError> {
    let text = format!("{FORMAT_HEAD}{}\n", use_as.format());
    replace(&dir.join(FORMAT_FILE), text.as_bytes())
        .and_then(|()| if_there(fs::remove_file(dir.join(CREATING_FILE))).map(drop))
        .map_err(|source| OpenError::from_io(dir, source))
}

/// Whether a store was made there.
pub fn is_finished(dir: &Path) -> bool {
    dir.join(FORMAT_FILE).exists()
}

/// The store whose file says this.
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
            Err(OpenError::damaged(path, format!("it says {text:?} in the place of {right:?}")))
        }
        _ => {
            let found = format!("its file {FORMAT_FILE} says {text:?}");
            Err(OpenError::Foreign { path: dir.to_owned(), found })
        }
    }
}
