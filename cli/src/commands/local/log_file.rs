//! Shell. Rotates the log files of child processes, and tails them for errors.
//!
//! A child writes directly to its file rather than through a pipe, so that its log is complete even
//! if the supervisor is killed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// A log that grows beyond this size is rotated to `<name>.log.1`.
const MAX_LOG_BYTES: u64 = 16 << 20;
/// Maximum bytes to read from one log in one poll.
const MAX_READ_BYTES: u64 = 256 << 10;
/// Longer lines are truncated for display.
const MAX_LINE_CHARS: usize = 500;

/// Follows all logs in a directory, including those that hosts create for their replicas.
#[derive(Debug)]
pub(super) struct Logs {
    dir: PathBuf,
    /// The logs by process name.
    files: BTreeMap<String, LogFile>,
}

impl Logs {
    /// Skips what earlier runs have logged.
    pub(super) fn open(dir: PathBuf) -> Self {
        let files = list(&dir).filter_map(|(name, path)| Some((name, LogFile::open(&path).ok()?)));
        Self { files: files.collect(), dir }
    }

    /// The errors that were logged since the last call, each after the name of its process.
    pub(super) fn poll(&mut self) -> Vec<(String, String)> {
        let mut errors = Vec::new();
        for (name, path) in list(&self.dir) {
            let new = LogFile { path, offset: 0, partial_line: Vec::new() };
            match self.files.entry(name.clone()).or_insert(new).poll() {
                Ok(lines) => errors.extend(lines.into_iter().map(|line| (name.clone(), line))),
                Err(error) => tracing::debug!(name, %error, "cannot read the log"),
            }
        }
        errors
    }
}

fn list(dir: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|file| {
        Some((file.file_name().to_str()?.strip_suffix(".log")?.to_owned(), file.path()))
    })
}

/// Follows one log.
#[derive(Debug)]
struct LogFile {
    path: PathBuf,
    offset: u64,
    partial_line: Vec<u8>,
}

impl LogFile {
    /// Starts following the log from its current end.
    fn open(path: &Path) -> io::Result<Self> {
        // No process is writing yet, so the log can be renamed, which needs no disk space.
        if fs::metadata(path).is_ok_and(|log| log.len() > MAX_LOG_BYTES) {
            fs::rename(path, path.with_extension("log.1"))?;
        }
        let offset = writer(path)?.metadata()?.len();
        Ok(Self { path: path.to_owned(), offset, partial_line: Vec::new() })
    }

    /// Returns the error lines that were written since the last call.
    fn poll(&mut self) -> io::Result<Vec<String>> {
        let mut file = File::open(&self.path)?;
        let len = file.metadata()?.len();
        if len < self.offset {
            self.offset = 0;
            self.partial_line.clear();
        }
        file.seek(SeekFrom::Start(self.offset))?;
        let mut text = Vec::new();
        self.offset += file.take(MAX_READ_BYTES).read_to_end(&mut text)? as u64;
        let lines = self.complete_lines(&text);
        if self.offset > MAX_LOG_BYTES {
            // Copy and truncate instead of renaming, because the child keeps the file open.
            fs::copy(&self.path, self.path.with_extension("log.1"))?;
            writer(&self.path)?.set_len(0)?;
            self.offset = 0;
        }
        Ok(lines)
    }

    fn complete_lines(&mut self, text: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for piece in text.split_inclusive(|byte| *byte == b'\n') {
            self.partial_line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let line = String::from_utf8_lossy(&self.partial_line);
                let line = line.trim_end();
                if should_show(line) {
                    lines.push(line.chars().take(MAX_LINE_CHARS).collect());
                }
                self.partial_line.clear();
            }
        }
        // A character takes at most 4 bytes in UTF-8.
        self.partial_line.truncate(MAX_LINE_CHARS * 4);
        lines
    }
}

/// Whether a line should be shown on the terminal: an error, a panic or a replica restart.
fn should_show(line: &str) -> bool {
    let record = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    let level = record["level"].as_str().or_else(|| line.split_whitespace().nth(1));
    level == Some("ERROR")
        || ["ringkv: ", "error: "].iter().any(|start| line.starts_with(start))
        || line.contains(" panicked at ")
        || level == Some("WARN") && line.contains(" restarting ")
}

/// Opens a log in append mode, so that the child keeps writing at the end after a truncation.
pub(super) fn writer(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::{LogFile, Logs, MAX_LOG_BYTES, writer};

    #[test]
    fn only_complete_error_lines_are_shown() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut log = LogFile::open(&directory.path().join("kv-0.log")).expect("made");
        let mut writer = writer(&log.path).expect("writable");
        let mut poll = |text: &str| {
            writer.write_all(text.as_bytes()).expect("writable");
            log.poll().expect("readable")
        };
        assert!(poll("2026-11-23T12:00:00Z  INFO serving ERROR\n").is_empty());
        assert!(poll("2026-11-23T12:00:01Z ERROR the disk").is_empty());
        assert_eq!(poll(" is gone\n"), ["2026-11-23T12:00:01Z ERROR the disk is gone"]);
        assert_eq!(poll("ringkv: no port\n"), ["ringkv: no port"]);
        let records = [r#"{"level":"INFO","message":"an ERROR "}"#, r#"{"level":"ERROR"}"#];
        assert_eq!(poll(&(records.join("\n") + "\n")), [records[1]]);
        let panic = "thread 'main' (7) panicked at kvnode/src/app.rs:1:1:";
        assert_eq!(poll(&format!("{panic}\nboom\n")), [panic]);
    }

    #[test]
    fn new_logs_are_followed_from_their_start_and_old_ones_from_their_end() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name| std::fs::write(directory.path().join(name), "ringkv: no port\n");
        write("kv-0.log").expect("writable");
        let mut logs = Logs::open(directory.path().to_owned());
        write("kv-0@kv-1.log").expect("writable");
        assert_eq!(logs.poll(), [("kv-0@kv-1".to_owned(), "ringkv: no port".to_owned())]);
        assert!(logs.poll().is_empty());
    }

    #[test]
    fn a_long_log_is_rotated() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("kv-0.log");
        let long = usize::try_from(MAX_LOG_BYTES + 1).expect("small enough");
        std::fs::write(&path, vec![b'\n'; long]).expect("writable");
        let mut log = LogFile::open(&path).expect("made");
        assert_eq!(log.poll().expect("readable"), [""; 0]);
        assert_eq!(std::fs::metadata(&path).expect("made").len(), 0);
        assert!(directory.path().join("kv-0.log.1").exists());
    }
}
