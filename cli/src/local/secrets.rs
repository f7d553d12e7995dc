//! Shell. The password of a local cluster, and the token that protects its internal ports.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use shard_api::Secret;
use shell::rng::{OsRng, Rng as _};

use crate::failure::Failure;

/// Readable and writable by the owner only.
const PRIVATE: u32 = 0o600;

/// The secrets of a cluster. Other processes get the paths of their files, never their contents.
#[derive(Clone, Debug, Default)]
pub(super) struct Secrets {
    password_file: Option<PathBuf>,
    token: Option<(PathBuf, Secret)>,
}

impl Secrets {
    /// Validates the files. If there is a password but no token file, creates a token at
    /// `generated`, because the internal ports would otherwise bypass the password.
    pub(super) fn open(
        password_file: Option<PathBuf>,
        token_file: Option<PathBuf>,
        generated: PathBuf,
    ) -> Result<Self, Failure> {
        if let Some(path) = &password_file {
            read_file(path).map_err(|reason| {
                Failure::unavailable(format!(
                    "--password-file: {reason}; use another file, or pass --no-password"
                ))
            })?;
        }
        let token_file = match token_file {
            None if password_file.is_some() => {
                let made = ensure_token(&generated);
                let made = made.with_context(|| format!("cannot write {}", generated.display()));
                made.map_err(Failure::storage)?;
                Some(generated)
            }
            given => given,
        };
        let token = token_file.map(|path| read_file(&path).map(|token| (path, token))).transpose();
        let token =
            token.map_err(|reason| Failure::unavailable(format!("--token-file: {reason}")))?;
        Ok(Self { password_file, token })
    }

    pub(super) fn token(&self) -> Option<&Secret> {
        self.token.as_ref().map(|(_, token)| token)
    }

    /// The options for `ringkv node` and `ringkv router`.
    pub(super) fn options(&self) -> impl Iterator<Item = OsString> {
        let password = self.password_file.iter().map(|path| ("--password-file", path));
        let token = self.token.iter().map(|(path, _)| ("--token-file", path));
        password.chain(token).flat_map(|(option, path)| [option.into(), path.into()])
    }
}

fn read_file(path: &Path) -> Result<Secret, String> {
    if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
        return Err(format!("{} must be a regular file, because it is reread", path.display()));
    }
    Secret::read_token(path).map_err(|error| error.to_string())
}

/// Creates the token file. An existing token is kept, so that a cluster can start on a full disk.
fn ensure_token(path: &Path) -> io::Result<()> {
    if Secret::read_token(path).is_err() {
        let mut options = File::options();
        let mut file = options.write(true).create(true).truncate(true).mode(PRIVATE).open(path)?;
        file.write_all(format!("{:032x}\n", OsRng.next_u128()).as_bytes())?;
    }
    fs::set_permissions(path, Permissions::from_mode(PRIVATE))
}
