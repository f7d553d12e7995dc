//! Shell. The passwords of a local cluster, and the token that protects its internal ports.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use shard_api::{NoPassword, Secret, SecretError, Token, UsersFile};
use shell::rng::{OsRng, Rng as _};

use crate::failure::Failure;

/// Readable and writable by the owner only.
pub(super) const PRIVATE: u32 = 0o600;

/// The files that a cluster was configured with.
#[derive(Clone, Debug, Default)]
pub(super) struct SecretPaths {
    pub(super) password: Option<PathBuf>,
    pub(super) users: Option<PathBuf>,
    /// Whether a user of that file may lack a password.
    pub(super) no_password: NoPassword,
    pub(super) token: Option<PathBuf>,
}

/// The secrets of a cluster. Other processes get the paths of their files, never their contents.
#[derive(Clone, Debug, Default)]
pub(super) struct Secrets {
    paths: SecretPaths,
    token: Option<Token>,
    is_token_generated: bool,
}

impl Secrets {
    /// Validates the files. If clients must log in but there is no token file, creates a
    /// token at `generated`, because the internal ports would otherwise bypass authentication.
    pub(super) fn open(mut paths: SecretPaths, generated: PathBuf) -> Result<Self, Failure> {
        let unusable = |option: &str, reason: String, undo: &str| {
            Failure::unavailable(format!("{option}: {reason}; use another file, or pass {undo}"))
        };
        if let Some(path) = &paths.password {
            read_file(path, Secret::read)
                .map_err(|it| unusable("--password-file", it, "--no-password"))?;
        }
        if let Some(path) = &paths.users {
            UsersFile::open(path.clone(), paths.no_password)
                .map_err(|it| unusable("--users-file", it.to_string(), "--no-users"))?;
        }
        let is_token_generated =
            (paths.password.is_some() || paths.users.is_some()) && paths.token.is_none();
        if is_token_generated {
            let made = ensure_token(&generated);
            let made = made.with_context(|| format!("cannot write {}", generated.display()));
            made.map_err(Failure::storage)?;
            paths.token = Some(generated);
        }
        let token = paths.token.as_deref().map(|path| read_file(path, Token::open)).transpose();
        let token =
            token.map_err(|reason| Failure::unavailable(format!("--token-file: {reason}")))?;
        Ok(Self { paths, token, is_token_generated })
    }

    pub(super) const fn token(&self) -> Option<&Token> {
        self.token.as_ref()
    }

    /// Restores the generated token file if it was deleted. No process could restart without it.
    pub(super) fn restore_token(&self) -> io::Result<()> {
        let path = self.paths.token.as_ref().filter(|it| self.is_token_generated && !it.exists());
        let Some((path, token)) = path.zip(self.token.as_ref()) else { return Ok(()) };
        let contents = token.current().encode();
        let mut file = File::options().write(true).create_new(true).mode(PRIVATE).open(path)?;
        // An empty file would keep the next attempt from repairing it.
        file.write_all(&contents).inspect_err(|_| drop(fs::remove_file(path)))
    }

    /// The options for `ringkv router`.
    pub(super) fn router_options(&self) -> impl Iterator<Item = OsString> {
        let SecretPaths { password, users, token, .. } = &self.paths;
        let options = option("--password-file", password.as_ref());
        options
            .chain(option("--users-file", users.as_ref()))
            .chain(option("--token-file", token.as_ref()))
    }

    /// The options for `ringkv node`. If the router has users, shards take the token as their
    /// password, because the users' rules may restrict the single one.
    pub(super) fn host_options(&self) -> impl Iterator<Item = OsString> {
        let SecretPaths { password, users, token, .. } = &self.paths;
        let password = token.as_ref().filter(|_| users.is_some()).or(password.as_ref());
        option("--password-file", password).chain(option("--token-file", token.as_ref()))
    }
}

/// The arguments that pass a path, or none if there is no path.
pub(super) fn option(name: &'static str, path: Option<&PathBuf>) -> impl Iterator<Item = OsString> {
    path.into_iter().flat_map(move |path| [name.into(), path.into()])
}

fn read_file<T>(path: &Path, read: fn(&Path) -> Result<T, SecretError>) -> Result<T, String> {
    if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
        return Err(format!("{} must be a regular file, because it is reread", path.display()));
    }
    read(path).map_err(|error| error.to_string())
}

/// Creates the token file. An existing token is kept, so that a cluster can start on a full disk.
fn ensure_token(path: &Path) -> io::Result<()> {
    if Token::open(path).is_err() {
        let mut options = File::options();
        let mut file = options.write(true).create(true).truncate(true).mode(PRIVATE).open(path)?;
        file.write_all(format!("{:032x}\n", OsRng.next_u128()).as_bytes())?;
    }
    fs::set_permissions(path, Permissions::from_mode(PRIVATE))
}
