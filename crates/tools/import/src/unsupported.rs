//! Shell. Keeps track of what does not fit, and writes the skip file.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::summary::{Checked, Unsupported};

/// How many items a check returns.
const MAX_LISTED: usize = 1_000;
/// The memory for recognizing a key that is reported again. Beyond it, keys may be listed twice.
const MAX_SEEN_BYTES: usize = 32 << 20;
/// The memory that an item takes in addition to its key.
const ITEM_OVERHEAD_BYTES: usize = 256;
const LINE_START: &[u8] = b"{\"database\":";

/// The default only counts and remembers the items.
#[derive(Debug, Default)]
pub(crate) struct SkipList {
    is_strict: bool,
    file: Option<(PathBuf, BufWriter<File>)>,
    seen: HashSet<Unsupported>,
    seen_bytes: usize,
    listed: Vec<Unsupported>,
    pub(crate) count: u64,
}

impl SkipList {
    /// A list that refuses every item, which stops the import.
    pub(crate) fn strict() -> Self {
        Self { is_strict: true, ..Self::default() }
    }

    /// A list that is written to `path`. It replaces the list of an earlier run, but no other file.
    pub(crate) fn create(path: &Path) -> Result<Self, Error> {
        let create = || {
            if fs::metadata(path).is_ok_and(|metadata| metadata.is_file()) {
                let mut start = Vec::new();
                File::open(path)?.take(LINE_START.len() as u64).read_to_end(&mut start)?;
                if !LINE_START.starts_with(&start) {
                    return Err(io::Error::other("the file exists and has other contents"));
                }
            }
            File::create(path)
        };
        let file = create().map_err(|cause| Error::SkipFile { path: path.to_owned(), cause })?;
        Ok(Self { file: Some((path.to_owned(), BufWriter::new(file))), ..Self::default() })
    }

    pub(crate) fn report(&mut self, item: Unsupported) -> Result<(), Error> {
        if self.is_strict {
            return Err(Error::Unsupported(item));
        }
        if self.seen.contains(&item) {
            return Ok(());
        }
        self.count += 1;
        self.write(|file| {
            serde_json::to_writer(&mut *file, &item)?;
            file.write_all(b"\n")
        })?;
        // The key may be a slice of a larger buffer.
        let item = Unsupported { key: item.key.to_vec().into(), ..item };
        self.seen_bytes = self.seen_bytes.saturating_add(item.key.len() + ITEM_OVERHEAD_BYTES);
        if self.seen_bytes <= MAX_SEEN_BYTES {
            self.listed.extend((self.listed.len() < MAX_LISTED).then(|| item.clone()));
            self.seen.insert(item);
        }
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        self.write(Write::flush)
    }

    pub(crate) fn into_checked(mut self, keys: u64) -> Result<Checked, Error> {
        self.flush()?;
        Ok(Checked { keys, unsupported: self.count, listed: self.listed, ..Checked::default() })
    }

    fn write(
        &mut self,
        write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
    ) -> Result<(), Error> {
        let Some((path, file)) = &mut self.file else { return Ok(()) };
        write(file).map_err(|cause| Error::SkipFile { path: path.clone(), cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: impl Into<bytes::Bytes>) -> Unsupported {
        Unsupported { database: Some(1), key: key.into(), reason: "r".to_owned() }
    }

    #[test]
    fn each_key_gets_one_lossless_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for _ in 0..2 {
            let mut list = SkipList::create(file.path()).unwrap();
            for key in ["é\n".as_bytes(), b"\0\xff", b"\0\xff"] {
                list.report(item(key)).unwrap();
            }
            assert_eq!(list.into_checked(0).unwrap().unsupported, 2);
        }
        let text = fs::read_to_string(file.path()).unwrap();
        let expected = [
            r#"{"database":1,"key":"é\n","reason":"r"}"#,
            r#"{"database":1,"key_hex":"00ff","reason":"r"}"#,
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn another_file_is_not_overwritten() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "REDIS0009").unwrap();
        assert!(matches!(SkipList::create(file.path()), Err(Error::SkipFile { .. })));
        assert_eq!(fs::read(file.path()).unwrap(), b"REDIS0009");
    }

    #[test]
    fn items_beyond_the_limits_are_still_counted() {
        let mut list = SkipList::default();
        (0..=MAX_LISTED).for_each(|number| list.report(item(number.to_string())).unwrap());
        list.seen_bytes = MAX_SEEN_BYTES;
        (0..2).for_each(|_| list.report(item("late")).unwrap());
        assert_eq!((list.listed.len(), list.seen.len()), (MAX_LISTED, MAX_LISTED + 1));
        assert_eq!(list.count, MAX_LISTED as u64 + 3);
    }
}
