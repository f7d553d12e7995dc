//! Shell. A users file that may change at run time, such as a mounted Kubernetes Secret.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::users::{MAX_USERS_FILE_BYTES, NoPassword, Users};

/// How often the file is read. A change takes up to two intervals to apply.
const RELOAD_INTERVAL: Duration = Duration::from_millis(250);

/// The users in a file. Clones share them.
#[derive(Clone, Debug)]
pub struct UsersFile {
    path: PathBuf,
    no_password: NoPassword,
    users: watch::Sender<Arc<Users>>,
    applied: watch::Sender<Applied>,
    has_reload_failed: Arc<AtomicBool>,
}

/// The valid file from which the current users come. `Debug` hides its passwords.
struct Applied(Vec<u8>);

impl fmt::Debug for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Applied(..)")
    }
}

/// Why a users file is invalid or cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsersFileError(String);

/// The outcome of the latest read, and how many reads in a row have had the same contents.
#[derive(Default)]
struct Observed {
    contents: Option<Result<Vec<u8>, UsersFileError>>,
    n_reads: u8,
}

impl UsersFile {
    /// Reads the users in the file at `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn open(path: PathBuf, no_password: NoPassword) -> Result<Self, UsersFileError> {
        let bytes = read(&path)?;
        let users = parse(&path, &bytes, no_password)?;
        Ok(Self {
            path,
            no_password,
            users: watch::Sender::new(Arc::new(users)),
            applied: watch::Sender::new(Applied(bytes)),
            has_reload_failed: Arc::default(),
        })
    }

    /// The current users. The pointer changes only when they do.
    pub fn users(&self) -> Arc<Users> {
        Arc::clone(&self.users.borrow())
    }

    /// Whether a user may lack a password.
    pub const fn no_password(&self) -> NoPassword {
        self.no_password
    }

    /// The [`users_digest`] of the file whose users are in use. While that has invalid lines, it
    /// is the digest of [`Users::repair`]'s result.
    pub fn digest(&self) -> String {
        users_digest(&self.applied.borrow().0)
    }

    /// Whether the file is missing or invalid, so that some users may have their previous rights.
    pub fn has_reload_failed(&self) -> bool {
        self.has_reload_failed.load(Relaxed)
    }

    /// Applies changes to the file, and never returns. While the file is missing, the previous
    /// users stay. If it has invalid lines, [`Users::repair`] decides.
    pub async fn follow(self) {
        let mut observed = Observed::default();
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            if let Err(error) = self.reload(&mut observed) {
                tracing::error!(
                    %error,
                    "the users file is not fully applied; the users of invalid lines, or all if it \
                     is unreadable, keep their previous passwords and rights until it is corrected"
                );
            }
        }
    }

    /// Acts on new contents once, at their second read. A file that is overwritten in place is
    /// briefly empty or truncated, which must not disconnect its users.
    fn reload(&self, observed: &mut Observed) -> Result<(), UsersFileError> {
        let contents = read(&self.path);
        if observed.contents.as_ref() != Some(&contents) {
            *observed = Observed { contents: Some(contents), n_reads: 1 };
            return Ok(());
        }
        observed.n_reads = observed.n_reads.saturating_add(1);
        if observed.n_reads != 2 {
            return Ok(());
        }
        let outcome = contents.and_then(|bytes| self.apply(&bytes));
        self.has_reload_failed.store(outcome.is_err(), Relaxed);
        outcome
    }

    /// Applies as much of the file as is valid.
    fn apply(&self, bytes: &[u8]) -> Result<(), UsersFileError> {
        let (users, applied, outcome) = match parse(&self.path, bytes, self.no_password) {
            Ok(users) => (users, bytes.to_vec(), Ok(())),
            Err(error) => {
                let repaired = Users::repair(bytes, &self.applied.borrow().0, self.no_password);
                (parse(&self.path, &repaired, self.no_password)?, repaired, Err(error))
            }
        };
        if users != *self.users() {
            tracing::info!(users = users.count(), "reloaded the users file");
            self.users.send_replace(Arc::new(users));
        }
        self.applied.send_replace(Applied(applied));
        outcome
    }
}

/// The SHA-256 of a users file, in hexadecimal.
pub fn users_digest(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}

fn read(path: &Path) -> Result<Vec<u8>, UsersFileError> {
    let read = || -> io::Result<Vec<u8>> {
        // A pipe would block, or be empty the second time.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it must be a regular file, because it is reread"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(MAX_USERS_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    read().map_err(|error| UsersFileError(format!("cannot read {}: {error}", path.display())))
}

fn parse(path: &Path, bytes: &[u8], no_password: NoPassword) -> Result<Users, UsersFileError> {
    Users::parse_with(bytes, no_password)
        .map_err(|error| UsersFileError(format!("{} is invalid: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use resp::commands::Role;

    use super::*;

    #[test]
    fn only_stable_contents_and_valid_lines_are_applied() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("users");
        assert!(UsersFile::open(path.clone(), NoPassword::Refused).is_err());
        assert!(UsersFile::open(dir.path().into(), NoPassword::Refused).is_err());
        fs::write(&path, "ann read a").expect("written");
        let (file, mut observed) =
            (UsersFile::open(path.clone(), NoPassword::Refused).unwrap(), Observed::default());
        let (read, write) = (Some(Role::Read), Some(Role::Write));
        for (contents, role, error) in [
            (Some(""), read, None),
            (Some("ann write a"), read, None),
            (Some("ann write a"), write, None),
            (Some("ann"), write, None),
            (Some("ann"), write, Some("is invalid: line 1: expected NAME")),
            (Some("ann"), write, None),
            (None, write, None),
            (None, write, Some("cannot read")),
            (Some("ann read a\nbob"), write, None),
            (Some("ann read a\nbob"), read, Some("is invalid: line 2: expected NAME")),
            (Some("bob read"), read, None),
            (Some("bob read"), None, Some("is invalid: line 1: expected NAME")),
            (Some("ann write a"), None, None),
            (Some("ann write a"), write, None),
            (Some(""), write, None),
            (Some(""), None, None),
        ] {
            match contents {
                Some(contents) => fs::write(&path, contents).expect("written"),
                None => drop(fs::remove_file(&path)),
            }
            let reported = file.reload(&mut observed).err().map(|error| error.to_string());
            assert_eq!(file.users().get("ann").map(|it| it.rights().role()), role, "{contents:?}");
            assert_eq!(reported.is_some(), error.is_some(), "{reported:?}");
            assert!(reported.unwrap_or_default().contains(error.unwrap_or_default()));
            assert!(error.is_none() || file.has_reload_failed());
        }
        assert!(!file.has_reload_failed());
        assert_eq!(file.digest(), users_digest(b""));
    }
}
