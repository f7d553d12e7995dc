//! Shell. Loads a TLS directory, and follows its changes.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use shell::clock::unix_seconds;
use tls::{CERTIFICATE_FILE, CLIENT_CA_FILE, Files, MAX_FILE_BYTES, Scope, Settings};

use super::Tls;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How long changed files must stay the same. A set that is only partly written can be valid, and
/// yet lack `client-ca.crt`.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// Why a TLS directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the TLS directory {}: {problem}", directory.display())]
pub struct TlsError {
    directory: PathBuf,
    problem: String,
}

impl Tls {
    /// Loads a TLS directory, and rereads it every second until the last clone is dropped. The
    /// previous settings stay in use if the new files are invalid or missing, or if only the
    /// previous certificate passes [`tls::check`].
    ///
    /// # Errors
    /// The files are invalid or missing. An expired certificate is only logged.
    pub fn watch(directory: &Path, scope: Scope) -> Result<Self, TlsError> {
        let error = |problem| TlsError { directory: directory.to_owned(), problem };
        let (mut reloader, tls) = (Reloader::new(directory, scope), Self::default());
        reloader.load(&tls, unix_seconds()).map_err(error)?;
        let shared = Arc::downgrade(&tls.0);
        let follow = move || {
            while let Some(shared) = shared.upgrade() {
                reloader.reload(&Self(shared), unix_seconds());
                thread::sleep(RELOAD_INTERVAL);
            }
        };
        let spawned = thread::Builder::new().name("tls-reload".to_owned()).spawn(follow);
        spawned.map_err(|cause| error(format!("cannot start a thread: {cause}")))?;
        Ok(tls)
    }
}

pub(super) struct Reloader {
    directory: PathBuf,
    scope: Scope,
    loaded: Option<Files>,
    /// The problem that was logged last, while it persists.
    pub(super) problem: Option<String>,
}

impl Reloader {
    pub(super) fn new(directory: &Path, scope: Scope) -> Self {
        Self { directory: directory.to_owned(), scope, loaded: None, problem: None }
    }

    /// Loads the files if they have changed, and logs a problem if it is a new one.
    pub(super) fn reload(&mut self, tls: &Tls, now: i64) {
        let loaded = self.load(tls, now);
        tls.0.has_reload_failed.store(loaded.is_err(), Relaxed);
        let validity = tls.settings().and_then(|settings| settings.validity());
        let problem = match loaded {
            Ok(()) if validity.is_none_or(|it| it.contains(now)) => None,
            Ok(()) => self.loaded.as_ref().and_then(|files| self.check(files, now).err()),
            Err(problem) => Some(format!("keeping the previous TLS settings: {problem}")),
        };
        if let Some(new) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!(directory = %self.directory.display(), "{new}");
        }
        self.problem = problem;
    }

    fn load(&mut self, tls: &Tls, now: i64) -> Result<(), String> {
        let files = read_files(&self.directory)?;
        if let Some(loaded) = &self.loaded {
            if *loaded == files {
                return Ok(());
            }
            thread::sleep(SETTLE_TIME);
            if read_files(&self.directory)? != files {
                return Ok(());
            }
        }
        let settings = Settings::new(&files, self.scope).map_err(|error| error.to_string())?;
        if tls.0.is_only_login.load(Relaxed) && !settings.requires_certificates() {
            return Err(
                "the new files admit clients without a certificate, and there is no other \
                        login; restore them, or restart with --password-file or --no-password"
                    .to_owned(),
            );
        }
        if let Some(previous) = self.loaded.as_ref().filter(|it| it.mode.accepts_tls()) {
            if self.check(previous, now).is_ok() {
                self.check(&files, now)?;
            }
            for change in weakenings(previous, &files, self.scope) {
                tracing::warn!(directory = %self.directory.display(), "{change}");
            }
        }
        let (scope, mode, digest) = (self.scope.as_str(), settings.mode(), settings.digest());
        tracing::info!(scope, %mode, %digest, "loaded the TLS settings");
        tls.replace(settings);
        self.loaded = Some(files);
        Ok(())
    }

    fn check(&self, files: &Files, now: i64) -> Result<(), String> {
        tls::check(files, self.scope, &[], now).map_err(|error| error.to_string())
    }
}

/// Describes the changes that admit clients who were refused before.
pub(super) fn weakenings(old: &Files, new: &Files, scope: Scope) -> Vec<String> {
    let verifies_clients = |files: &Files| files.mode.accepts_tls() && !files.client_ca.is_empty();
    let mut changes = Vec::new();
    if scope == Scope::Clients && new.mode < old.mode {
        changes.push(format!("the clients' TLS mode is lowered from {} to {}", old.mode, new.mode));
    }
    if scope == Scope::Clients && verifies_clients(old) && !verifies_clients(new) {
        changes.push("client certificates are no longer required".to_owned());
    }
    changes
}

/// Reads the files of a TLS directory once, without parsing the certificates or the key.
///
/// # Errors
/// The directory or one of its files is unreadable, or [`Files::from_entries`] refuses them.
pub fn read_tls_directory(directory: &Path) -> Result<Files, TlsError> {
    read_files(directory).map_err(|problem| TlsError { directory: directory.to_owned(), problem })
}

fn read_files(directory: &Path) -> Result<Files, String> {
    if !fs::metadata(directory).map_err(|error| error.to_string())?.is_dir() {
        return Err("it is a file; name the directory that holds tls.crt and tls.key".to_owned());
    }
    // An unreadable file must not count as absent, which could switch a check off.
    let mut unreadable = None;
    let is_broken_link = |name: &str| name == CLIENT_CA_FILE && directory.join(name).is_symlink();
    let files = Files::from_entries(|name| match read_file(&directory.join(name)) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == ErrorKind::NotFound && !is_broken_link(name) => None,
        Err(error) => {
            unreadable = Some(format!("cannot read {name}: {error}"));
            None
        }
    });
    let files = unreadable.map_or_else(|| files.map_err(|error| error.to_string()), Err)?;
    let lacks_certificate = files.mode.accepts_tls() && files.certificate.is_empty();
    if lacks_certificate && directory.join("fullchain.pem").exists() {
        return Err(format!(
            "{CERTIFICATE_FILE} is missing or empty; to use certbot's files, run `ln -s \
             fullchain.pem tls.crt` and `ln -s privkey.pem tls.key` in that directory"
        ));
    }
    Ok(files)
}

/// Reads at most one byte more than the limit, which [`Files::from_entries`] enforces.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
