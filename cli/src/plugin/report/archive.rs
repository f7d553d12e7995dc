//! Shell. The archive of a report. It redacts everything that is added to it.

use std::io;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::cluster_api::to_json;
use crate::failure::Failure;
use crate::plugin::redact;

/// The file that lists what could not be collected.
pub(super) const MISSING_FILE: &str = "missing.txt";

/// The contents of a file, before redaction.
pub(super) enum Contents {
    Json(Value),
    Log(String),
    Text(String),
}

/// A tar.gz file that only its owner can read. It gets its name once it is complete.
pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    directory: String,
    unix_seconds: u64,
    missing: Vec<String>,
}

impl Archive {
    /// Starts an archive whose files are all in `directory`. Fails if `path` exists.
    pub(super) fn create(
        path: &Path,
        directory: String,
        unix_seconds: u64,
    ) -> Result<Self, Failure> {
        if path.symlink_metadata().is_ok() {
            return Err(cannot_write(path, &io::ErrorKind::AlreadyExists.into()));
        }
        let parent = path.parent().unwrap_or(Path::new("."));
        let file = NamedTempFile::with_prefix_in(".ringkv-report-", parent);
        let file = file.map_err(|error| cannot_write(path, &error))?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Self { tar, path: path.to_owned(), directory, unix_seconds, missing: Vec::new() })
    }

    /// Adds a file, or records why it could not be collected.
    pub(super) fn add(
        &mut self,
        file: &str,
        contents: Result<Contents, Failure>,
    ) -> Result<(), Failure> {
        let text = match contents {
            Ok(Contents::Json(mut document)) => {
                redact::document(&mut document);
                to_json(&document) + "\n"
            }
            Ok(Contents::Log(log)) => redact::log(&log),
            Ok(Contents::Text(text)) => redact::text(&text),
            Err(failure) => {
                // With -v, kubectl logs requests and responses before its error.
                let failure = failure.to_string();
                self.missing.push(format!("{file}: {}\n", failure.lines().last().unwrap_or("")));
                return Ok(());
            }
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.unix_seconds);
        let name = format!("{}/{file}", self.directory);
        let appended = self.tar.append_data(&mut header, name, text.as_bytes());
        appended.map_err(|error| cannot_write(&self.path, &error))
    }

    /// Completes the archive, and returns the number of missing items.
    pub(super) fn finish(mut self) -> Result<usize, Failure> {
        self.missing.sort();
        self.add(MISSING_FILE, Ok(Contents::Text(self.missing.concat())))?;
        let file = self.tar.into_inner().and_then(GzEncoder::finish);
        let saved = file.and_then(|file| Ok(file.persist_noclobber(&self.path)?));
        saved.map_err(|error| cannot_write(&self.path, &error))?;
        Ok(self.missing.len())
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    Failure::storage(anyhow::anyhow!("cannot create {path}: {error}; choose another --file"))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::PermissionsExt as _;

    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn an_archive_is_private_redacted_and_lists_what_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("report.tar.gz");
        let mut archive = Archive::create(&path, "r".into(), 1).unwrap();
        archive.add("a/b.log", Ok(Contents::Log("key \"a\"\n".into()))).unwrap();
        archive.add("c", Err(Failure::other("response\nno https://a:b@c"))).unwrap();
        assert!(!path.exists());
        assert_eq!(archive.finish().unwrap(), 1);

        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let mut tar = tar::Archive::new(GzDecoder::new(File::open(&path).unwrap()));
        let files = tar.entries().unwrap().map(Result::unwrap).map(|file| {
            format!("{} ", file.path().unwrap().display()) + &io::read_to_string(file).unwrap()
        });
        let expected = "r/a/b.log key \"[redacted]\nr/missing.txt c: no https://[redacted]@c\n";
        assert_eq!(files.collect::<String>(), expected);
    }

    #[test]
    fn an_existing_file_is_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("report.tar.gz");
        let archive = Archive::create(&path, "r".into(), 1).unwrap();
        fs::write(&path, "mine").unwrap();
        assert!(archive.finish().is_err() && Archive::create(&path, "r".into(), 1).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
