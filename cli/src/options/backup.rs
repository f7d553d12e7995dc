//! Shell. The options and the error handling that `ringkv backup` and `ringkv restore` share.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use backup::{Environment, Error, Key, Location, Storage, StorageOptions, StorageProblem};
use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value, json};
use shell::exit;

use crate::failure::Failure;
use crate::options::number::Unit;
use crate::output::terminal::Terminal;

/// Applies to key files and CA files. A bundle of all public CAs has about 200 KiB.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Kubernetes divides 12 KiB among the termination messages of all containers of a pod, including
/// injected ones, and truncates a longer message, which would make it invalid JSON.
const MAX_RESULT_BYTES: usize = 1_000;
/// An error or the warnings keep about this much, even if other fields must go instead.
const MIN_MESSAGE_BYTES: usize = 400;
/// The fields of a result that the operator reads.
const ESSENTIAL_FIELDS: [&str; 6] = ["id", "keys", "bytes", "warnings", "error", "colocate"];

/// The help text of the positional argument.
pub(crate) const LOCATION_HELP: &str =
    "A directory, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";

/// Options for connecting to object storage.
#[derive(Debug, Args)]
pub(crate) struct StorageArgs {
    /// PEM file with additional CA certificates for the object storage
    #[arg(long, value_name = "FILE")]
    storage_ca_file: Option<PathBuf>,
    /// Use the cloud identity of this machine or pod, which may contact a metadata service
    #[arg(long)]
    ambient_credentials: bool,
}

impl StorageArgs {
    /// The arguments that pass these options to another command.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        let mut arguments = file_arguments("--storage-ca-file", self.storage_ca_file.as_deref());
        arguments.extend(self.ambient_credentials.then(|| OsString::from("--ambient-credentials")));
        arguments
    }

    pub(crate) fn open(&self, location: &Path) -> Result<Storage, Failure> {
        let variables = std::env::vars_os();
        let variables = variables
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let options = StorageOptions {
            ca_certificates: read("--storage-ca-file", self.storage_ca_file.as_deref())?,
            ambient_credentials: self.ambient_credentials,
            environment: Environment(variables.collect()),
        };
        Ok(Storage::new(Location::parse(location)?, &options)?)
    }
}

/// The encryption key of a backup.
#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// File with the encryption key: 32 random bytes, raw or as hexadecimal or base64 text
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyArgs {
    /// The arguments that pass this option to another command.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        file_arguments("--key-file", self.key_file.as_deref())
    }

    pub(crate) fn read(&self) -> Result<Option<Key>, Failure> {
        let file = read("--key-file", self.key_file.as_deref())?;
        Ok(file.map(|file| Key::parse(&file)).transpose()?)
    }
}

fn file_arguments(option: &str, path: Option<&Path>) -> Vec<OsString> {
    path.map_or_else(Vec::new, |path| vec![option.into(), path.into()])
}

fn read(option: &str, path: Option<&Path>) -> Result<Option<Vec<u8>>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let mut contents = Vec::new();
    let problem = match File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut contents))
    {
        Ok(bytes) if bytes as u64 <= MAX_FILE_BYTES => return Ok(Some(contents)),
        Ok(_) => "the file is too large".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::unavailable(format!("{option} {}: {problem}; check the path", path.display())))
}

/// Options for running unattended, for example as a Kubernetes Job.
#[derive(Debug, Args)]
pub(crate) struct JobArgs {
    /// Fail if the command has not finished after this time
    #[arg(long, value_name = "N", value_parser = Unit::Seconds.at_least::<u32>(1))]
    timeout_seconds: Option<u32>,
    /// Also write the result or the error to this file, as JSON of less than 1 KiB
    #[arg(long, value_name = "FILE")]
    result_file: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

impl JobArgs {
    /// Runs `work`, and drops it when the timeout has passed.
    pub(crate) async fn with_timeout<T>(
        &self,
        storage: &Storage,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        let Some(seconds) = self.timeout_seconds else { return Ok(work.await?) };
        let result = tokio::time::timeout(Duration::from_secs(seconds.into()), work).await;
        Ok(result.map_err(|_| {
            Failure::unavailable(format!(
                "timed out after {seconds} s; check that the cluster and the storage at {} \
                 respond, or raise --timeout-seconds",
                storage.location()
            ))
        })??)
    }

    /// Prints a result, and writes it or the error to the result file.
    pub(crate) fn report<T: Serialize>(
        &self,
        result: Result<(T, String), Failure>,
    ) -> Result<(), Failure> {
        let document = match &result {
            Ok((document, text)) => {
                Terminal::print_document(self.json, document, |_| text.clone());
                serde_json::to_value(document).context("cannot encode the result")?
            }
            Err(failure) => match failure.cause() {
                Some(Error::NotColocated(databases)) => {
                    json!({"error": failure.to_string(), "colocate": databases})
                }
                _ => json!({"error": failure.to_string()}),
            },
        };
        let written = self.result_file.as_ref().map_or(Ok(()), |path| {
            write_result(path, &shorten(document))
                .with_context(|| format!("cannot write --result-file {}", path.display()))
        });
        result.and(written.map_err(Failure::storage))
    }
}

/// Replaces a file, unless it holds a key, whose backups would be lost with it.
fn write_result(path: &Path, json: &str) -> anyhow::Result<()> {
    let old = read("--result-file", path.is_file().then_some(path)).ok().flatten();
    let is_key = |file: Vec<u8>| Key::parse(&file).is_ok() && !file.starts_with(b"{\"");
    ensure!(!old.is_some_and(is_key), "it looks like an encryption key; choose another file");
    Ok(fs::write(path, json)?)
}

/// Encodes a result within [`MAX_RESULT_BYTES`].
fn shorten(mut result: Value) -> String {
    while result.to_string().len() > MAX_RESULT_BYTES
        && result.as_object_mut().and_then(drop_least_important).is_some()
    {}
    result.to_string()
}

/// Drops the end of a list of pruned backups or differing keys, or else of a long error or the
/// warnings, or else the largest field that is not essential. Returns `None` if nothing is left.
fn drop_least_important(fields: &mut Map<String, Value>) -> Option<()> {
    let size = |value: &Value| value.to_string().len();
    for name in ["pruned", "differences"] {
        if let Some(Value::Array(items)) = fields.get_mut(name)
            && !items.is_empty()
        {
            items.truncate(items.len() * 3 / 4);
            return Some(());
        }
    }
    for name in ["error", "warnings"] {
        if let Some(message) = fields.get_mut(name).filter(|it| size(it) > MIN_MESSAGE_BYTES) {
            return drop_end(message);
        }
    }
    let optional = fields.iter().filter(|(name, _)| !ESSENTIAL_FIELDS.contains(&name.as_str()));
    let largest = optional.max_by_key(|(_, value)| size(value))?.0.clone();
    fields.remove(&largest).map(drop)
}

/// Shortens a text or a list of texts. A list keeps the start of its first text.
fn drop_end(message: &mut Value) -> Option<()> {
    match message {
        Value::Array(texts) if texts.len() > 1 => texts.truncate(texts.len() * 3 / 4),
        Value::Array(texts) => drop_end(texts.first_mut()?)?,
        Value::String(text) => *text = text.chars().take(text.chars().count() * 7 / 8).collect(),
        _ => return None,
    }
    Some(())
}

/// Runs a command to completion. It does not wait for blocking threads afterwards, so that a hung
/// network file system cannot defeat a timeout or Ctrl-C.
pub(crate) fn run_to_end<T>(
    command: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    let result = runtime.block_on(command);
    runtime.shutdown_background();
    result
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        let code = match error {
            Error::Cluster(error) => return error.into(),
            Error::Unfinished { cause, .. } => {
                return Self::with_code(Self::from(*cause).code(), anyhow::anyhow!(text));
            }
            Error::Usage(_) => exit::USAGE,
            Error::Storage { problem: StorageProblem::Unavailable(_), .. } => exit::UNAVAILABLE,
            Error::Storage { .. }
            | Error::Unusable { .. }
            | Error::BrokenArchive { .. }
            | Error::Scratch(_)
            | Error::NotPruned { .. } => exit::STORAGE,
            _ => exit::FAILURE,
        };
        Self::with_code(code, error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_result_is_shortened_to_valid_json() {
        let small = json!({"id": "new", "pruned": ["old"]});
        assert_eq!(shorten(small.clone()), small.to_string());
        let long_text = "é\n\u{1}".repeat(9_000);
        for (name, long) in [
            ("pruned", json!(vec!["old"; 9_000])),
            ("warnings", json!(vec!["old"; 9_000])),
            ("warnings", json!([long_text, "second"])),
            ("error", json!(long_text)),
            ("cluster_name", json!(long_text)),
        ] {
            let mut result = json!({
                "id": "new", "keys": 1, "bytes": 2, "colocate": [3], "seconds": 4, "warnings": ["w"]
            });
            result[name] = long;
            let text = shorten(result.clone());
            assert!(text.len() < 1 << 10, "{name}: {text}");
            let short: Value = serde_json::from_str(&text).unwrap();
            for field in ["id", "keys", "bytes", "colocate", "seconds"] {
                assert_eq!(short[field], result[field], "{name}: {text}");
            }
            for message in ["/warnings/0", "/error"] {
                let [kept, whole] = [&short, &result]
                    .map(|it| it.pointer(message).and_then(Value::as_str).unwrap_or_default());
                assert!(whole.starts_with(kept) && kept.len() >= whole.len().min(200), "{text}");
            }
        }
    }

    #[test]
    fn a_result_replaces_an_earlier_one_but_no_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = "0123456789abcdef".repeat(4);
        for (old, expected) in [(r#"{"error":"as long as a raw key"}"#, "{}"), (&key, &key)] {
            fs::write(&file, old).unwrap();
            assert_eq!(write_result(file.path(), "{}").is_ok(), expected == "{}");
            assert_eq!(fs::read_to_string(&file).unwrap(), expected);
        }
    }

    #[test]
    fn an_endless_key_file_is_refused() {
        let failure = read("--key-file", Some(Path::new("/dev/zero"))).unwrap_err();
        assert!(failure.to_string().contains("too large"), "{failure}");
    }
}
