//! Shell. The cluster token, which can be rotated while the cluster serves.
//!
//! A token file lists one or two tokens. A process presents the first and accepts both. Two
//! processes can therefore connect if they are at most one step apart in the sequence `OLD`,
//! `OLD NEW`, `NEW OLD`, `NEW`.

use std::iter;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::{HeaderMap, header};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use shell::text;

use crate::secret::{Secret, SecretError, bearer, read_file};
use crate::types::Problem;

/// The contents of a token file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tokens {
    /// The token that is presented to other processes.
    pub primary: Secret,
    /// A token that is also accepted, during a rotation.
    pub secondary: Option<Secret>,
}

/// What a token is to the process that accepts it. This is the response to `GET /admin/v1/token`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenRole {
    /// The process has no other token.
    Only,
    /// The process presents this token, and also accepts another.
    Primary,
    /// The process presents another token.
    Secondary,
}

impl Tokens {
    /// Parses the contents of a token file.
    ///
    /// # Errors
    /// Fails unless there are one or two valid tokens, each on its own line.
    pub fn decode(bytes: &[u8]) -> Result<Self, SecretError> {
        let text = text::decode(bytes)?;
        let (primary, secondary) = match text.trim_ascii().split_once('\n') {
            Some((first, second)) => (first, Some(Secret::new(second.as_bytes())?)),
            None => (&*text, None),
        };
        Ok(Self { primary: Secret::new(primary.as_bytes())?, secondary })
    }

    /// Returns the contents of a token file.
    pub fn encode(&self) -> Vec<u8> {
        let lines = iter::once(&self.primary).chain(&self.secondary).map(Secret::reveal);
        lines.collect::<Vec<_>>().join(&b'\n')
    }

    /// Returns the role of `given`, or `None` if it is not accepted.
    pub fn role_of(&self, given: &[u8]) -> Option<TokenRole> {
        match &self.secondary {
            None => self.primary.matches(given).then_some(TokenRole::Only),
            Some(secondary) if secondary.matches(given) => Some(TokenRole::Secondary),
            Some(_) => self.primary.matches(given).then_some(TokenRole::Primary),
        }
    }
}

impl From<Secret> for Tokens {
    fn from(primary: Secret) -> Self {
        Self { primary, secondary: None }
    }
}

/// The source of a process's tokens: a file, or a fixed value.
#[derive(Clone, Debug)]
pub struct Token(Arc<Source>);

#[derive(Debug)]
struct Source {
    path: Option<PathBuf>,
    last_valid: Mutex<Tokens>,
    has_read_failed: AtomicBool,
}

impl Token {
    /// Opens a token file. It is reread for each new connection and admin request, so a host and
    /// its replicas, which share the file, never disagree. A pipe is read only once.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn open(path: &Path) -> Result<Self, SecretError> {
        let tokens = read_file(path, Tokens::decode)?;
        Ok(Self::new(path.is_file().then(|| path.to_owned()), tokens))
    }

    fn new(path: Option<PathBuf>, tokens: Tokens) -> Self {
        Self(Arc::new(Source { path, last_valid: tokens.into(), has_read_failed: false.into() }))
    }

    /// Returns the tokens in the file, or the last valid ones while it is missing or invalid.
    pub fn current(&self) -> Tokens {
        let source = &self.0;
        let mut last_valid = source.last_valid.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(path) = &source.path {
            let read = read_file(path, Tokens::decode);
            let is_logged = source.has_read_failed.swap(read.is_err(), Relaxed);
            match read {
                Ok(tokens) => *last_valid = tokens,
                Err(_) if is_logged => {}
                Err(error) => tracing::warn!(%error, "keeping the previous cluster token"),
            }
        }
        last_valid.clone()
    }

    /// Returns the token to present to another process.
    pub fn primary(&self) -> Secret {
        self.current().primary
    }

    /// Whether `given` is one of the accepted tokens.
    pub fn matches(&self, given: &[u8]) -> bool {
        self.current().role_of(given).is_some()
    }
}

impl From<Secret> for Token {
    fn from(secret: Secret) -> Self {
        Self::new(None, secret.into())
    }
}

/// Serves `GET /admin/v1/token`, by which the operator paces a rotation. It describes only the
/// caller's own token, so that an old token does not reveal anything about its successor.
pub fn token_route<S: Clone + Send + Sync + 'static>(token: Option<Token>) -> Router<S> {
    let Some(token) = token else { return Router::new() };
    let describe = move |headers: HeaderMap| {
        let given = headers.get(header::AUTHORIZATION).and_then(|it| bearer(it.as_bytes()));
        let role = given.and_then(|given| token.current().role_of(given));
        std::future::ready(role.map(Json).ok_or_else(|| {
            let problem = Problem::new(401, "token required", "send a token from --token-file");
            ([(header::WWW_AUTHENTICATE, "Bearer")], problem)
        }))
    };
    Router::new().route("/admin/v1/token", get(describe))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_has_one_or_two_tokens() {
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let encodings: [fn(&str) -> Vec<u8>; 2] = [|text| text.into(), utf16];
        for encode in encodings {
            let decode = |text: &str| Tokens::decode(&encode(text));
            let tokens = decode("\u{feff}old\r\n\r\nnew\r\n").unwrap();
            let roles = [b"old", b"new", b"any"].map(|it| tokens.role_of(it));
            assert_eq!(roles, [Some(TokenRole::Primary), Some(TokenRole::Secondary), None]);
            assert_eq!(Tokens::decode(&tokens.encode()).unwrap(), tokens);
            assert_eq!(decode("\u{feff}old\n").unwrap().role_of(b"old"), Some(TokenRole::Only));
            assert!(decode("\u{feff}a\nb\nc").is_err() && decode("\u{feff}\n\n").is_err());
        }
    }

    #[test]
    fn the_last_valid_tokens_outlive_their_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        assert!(Token::open(&path).is_err());
        fs::write(&path, "old").unwrap();
        let token = Token::open(&path).unwrap();
        for contents in ["new", ""] {
            fs::write(&path, contents).unwrap();
            assert!(token.matches(b"new") && !token.matches(b"old") && !token.matches(b""));
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(token.primary().reveal(), b"new");
    }
}
