//! Pure. The errors of bulk reads and writes.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use net::ConnectError;
use net::http::{HttpError, TLS_REQUIRED_TITLE};
use shard_api::Problem;

/// Messages show at most this many bytes of a key.
const MAX_SHOWN_KEY_BYTES: usize = 200;

/// Why a bulk operation failed. Transient failures have already been retried.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot has ended, for the given reason. Start over with a new one.
    #[error("the snapshot ended before it was read completely: {0}")]
    SnapshotGone(String),
    /// A request that is sent only once has failed, and may succeed later.
    #[error("{0}")]
    Transient(String),
    /// The function libraries of a source do not fit into a cluster.
    #[error(
        "the function libraries are over the limit of {} bytes; delete some at the source",
        resp::redis::MAX_CATALOG_BYTES
    )]
    LibrariesTooLarge,
    /// The cluster rejects a function library.
    #[error("cannot load the function library {name}: {reason}")]
    LibraryRefused {
        /// Its name, quoted.
        name: String,
        /// The cluster's error reply.
        reason: String,
    },
    /// The cluster uses the name of a function library, or that of one of its functions.
    #[error(
        "cannot load the function library {name}: {reason}; --replace-libraries replaces a \
         library of the same name, and FUNCTION DELETE removes another"
    )]
    LibraryConflict {
        /// Its name, quoted.
        name: String,
        /// The cluster's error reply.
        reason: String,
    },
    /// A restore or an import was refused, or has not reached its goal.
    #[error(transparent)]
    Load(#[from] crate::load::LoadError),
    /// A pattern is too expensive for one of the keys.
    #[error(transparent)]
    SlowPattern(#[from] crate::SlowPattern),
    /// The password is missing or wrong.
    #[error(
        "{url}: password missing or wrong; pass the cluster's password with --password-file, or a \
         user's with --user and --password-file"
    )]
    Unauthorized {
        /// The router's URL.
        url: String,
    },
    /// The user's role does not allow the request.
    #[error("{url}: {detail}, with --user and --password-file")]
    Forbidden {
        /// The router's URL.
        url: String,
        /// The router's explanation, which names the role.
        detail: String,
    },
    /// The request was sent in plaintext.
    #[error(
        "the cluster at {url} requires TLS; use --url {}, and --ca-file unless its certificate is \
         from a public CA",
        .url.replacen("http:", "https:", 1)
    )]
    TlsRequired {
        /// The router's URL.
        url: String,
    },
    /// The router has never answered.
    #[error("{}", unreachable_text(.url, .cause))]
    Unreachable {
        /// The router's URL.
        url: String,
        /// Why the request failed.
        cause: HttpError,
    },
    /// A transient failure outlasted the retry timeout.
    #[error(
        "{url} is unavailable: {cause}; gave up after {} s; check `ringkv status`, and try again",
        .waited.as_secs()
    )]
    Unavailable {
        /// The router's URL.
        url: String,
        /// Why the last attempt failed.
        cause: String,
        /// The time since the first attempt.
        waited: Duration,
    },
    /// The router refused the request, and a retry would not help.
    #[error(transparent)]
    Refused(Problem),
    /// The server does not behave like a router of this version.
    #[error("invalid response: {0}; check that --url names a ringkv cluster, and upgrade it")]
    InvalidResponse(String),
    /// A response was abandoned after this many bytes.
    #[error("a response exceeds {0} bytes; check that --url names a ringkv cluster")]
    ResponseTooLarge(usize),
    /// The cluster holds only a part of a backup, so it must not be backed up or exported.
    #[error(
        "the restore of backup {backup} into this cluster has not finished; wait for it, or run \
         `ringkv restore --id {backup}` again, with --only '*' if clients have written since"
    )]
    RestoreUnfinished {
        /// The ID of the backup.
        backup: String,
    },
    /// The cluster was created for a restore, and is still closed to clients.
    #[error(
        "the cluster is waiting for its restore to finish; try again when the KvCluster's \
         condition Restored is true"
    )]
    Restoring,
    /// The cluster refused to write a key, for example because a disk is full.
    #[error("cannot write key {} in database {database}: {reason}", escape_key(.key))]
    WriteRefused {
        /// The key's database.
        database: u32,
        /// The key.
        key: Bytes,
        /// The cluster's error message.
        reason: String,
    },
    /// The databases that this option selects for an export are empty.
    #[error("{0} selects no keys, so nothing was exported; `ringkv status` lists the databases")]
    NothingSelected(String),
    /// An export would lack the keys that an import has yet to copy.
    #[error(
        "an import or a restore into the cluster has not finished, so the export could lack keys; \
         finish it, or end an import with `ringkv import --abandon`, which keeps the imported keys"
    )]
    ImportUnfinished,
    /// Redis would refuse the whole exported file because of this JSON document.
    #[error(
        "key {} in database {database} is a JSON document with more than {limit} levels, so Redis \
         could not load the file; flatten or delete it, or export for Valkey 9 with --valkey",
        escape_key(.key)
    )]
    TooDeepForRedis {
        /// The key's database in the cluster.
        database: u32,
        /// The key.
        key: Bytes,
        /// The most levels that Redis loads.
        limit: usize,
    },
    /// The server would refuse the whole exported file because of this function library.
    #[error("the function library {header} would keep the file from loading: {problem}")]
    UnloadableLibrary {
        /// The first line of its source, quoted.
        header: String,
        /// The cause and its remedy.
        problem: &'static str,
    },
    /// The exported file could not be written.
    #[error("cannot write the file: {0}; check the free space on its volume")]
    Output(io::Error),
}

impl Error {
    /// Returns the error for a response that denies access, or `None` for any other problem.
    pub fn access_denied(url: &str, problem: &Problem) -> Option<Self> {
        let url = url.to_owned();
        match (problem.status, problem.title.as_str()) {
            (401, _) => Some(Self::Unauthorized { url }),
            (403, Problem::PERMISSION_DENIED) => {
                Some(Self::Forbidden { url, detail: problem.detail.clone() })
            }
            (400, TLS_REQUIRED_TITLE) => Some(Self::TlsRequired { url }),
            _ => None,
        }
    }

    pub(crate) fn invalid(cause: impl std::fmt::Display) -> Self {
        Self::InvalidResponse(cause.to_string())
    }
}

fn unreachable_text(url: &str, error: &HttpError) -> String {
    match error {
        HttpError::Timeout(_) | HttpError::Unreachable(ConnectError::Timeout) => format!(
            "{url} does not respond: {error}; check whether the cluster is paused or overloaded, \
             or a firewall drops its traffic"
        ),
        HttpError::Unreachable(ConnectError::NoServer(_)) => {
            format!("no cluster at {url}: {error}; start one with `ringkv local`, or check --url")
        }
        HttpError::Unreachable(ConnectError::NotTls | ConnectError::HandshakeClosed) => {
            format!("cannot connect to {url}: {error} (--url selects TLS with https://)")
        }
        HttpError::Unreachable(cause) => match tls_remedy(cause, "--") {
            Some(remedy) => format!("cannot connect to {url}: {cause} ({remedy})"),
            None => format!("cannot connect to {url}: {cause}"),
        },
    }
}

/// Names the options that resolve a TLS error, if there are any. They all start with `prefix`.
pub fn tls_remedy(cause: &ConnectError, prefix: &str) -> Option<String> {
    match cause {
        ConnectError::ClientCertificateRequired(_) => {
            Some(format!("use {prefix}client-cert-file and {prefix}client-key-file"))
        }
        ConnectError::WrongName(_) => {
            Some(format!("behind a port-forward, pass a listed name with {prefix}server-name"))
        }
        ConnectError::UnknownCa(_) => Some(format!("use {prefix}ca-file")),
        _ => None,
    }
}

/// Formats a key for a message: quoted, escaped, and shortened if it is long.
pub fn escape_key(key: &[u8]) -> String {
    match key.split_at_checked(MAX_SHOWN_KEY_BYTES) {
        Some((shown, [_, ..])) => format!("\"{}\"... ({} bytes)", shown.escape_ascii(), key.len()),
        _ => format!("\"{}\"", key.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_escaped_and_shortened() {
        assert_eq!(escape_key(b"a\"\n\xff"), r#""a\"\n\xff""#);
        let longest = "k".repeat(MAX_SHOWN_KEY_BYTES);
        assert_eq!(escape_key(longest.as_bytes()), format!("\"{longest}\""));
        let shortened = escape_key(format!("{longest}x").as_bytes());
        assert_eq!(shortened, format!("\"{longest}\"... (201 bytes)"));
    }

    #[test]
    fn the_advice_depends_on_the_kind_of_failure_and_not_on_its_words() {
        let words = || "TLS certificate of an unknown CA".to_owned();
        for (cause, advice) in [
            (ConnectError::NoServer(words()), "start one with `ringkv local`, or check --url"),
            (ConnectError::Timeout, "a firewall drops its traffic"),
            (ConnectError::NotTls, "(--url selects TLS with https://)"),
            (ConnectError::UnknownCa(words()), "(use --ca-file)"),
            (ConnectError::WrongName(words()), "--server-name)"),
            (ConnectError::ClientCertificateRequired(words()), "--client-key-file)"),
            (ConnectError::Other(words()), "of an unknown CA"),
        ] {
            let text = unreachable_text("http://kv", &HttpError::Unreachable(cause));
            assert!(text.ends_with(advice), "{text}");
        }
    }
}
