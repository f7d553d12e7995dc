//! Shell. Tokens and passwords: never shown, compared in constant time, read from files.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::http::header::HeaderValue;
use resp::redis::PasswordCheck;
use shell::text::{self, BOM, Encoding};
use subtle::ConstantTimeEq as _;

/// The longest secret.
pub const MAX_SECRET_BYTES: usize = 512;
/// The longest file of a secret: it may be in UTF-16, and end with blank lines.
const MAX_FILE_BYTES: usize = 8 * MAX_SECRET_BYTES;

/// A token or a password. It has no text of its own, so that no log can show it.
#[derive(Clone)]
pub struct Secret(Arc<[u8]>);

/// A secret in a file that may change, as a mounted Secret of Kubernetes does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretFile(PathBuf);

impl SecretFile {
    /// The file at this path.
    ///
    /// # Errors
    /// It holds no secret now.
    pub fn new(path: PathBuf) -> Result<Self, SecretError> {
        Secret::read(&path)?;
        Ok(Self(path))
    }

    /// What a password is worth that a client has given, by what the file holds now.
    pub fn check(&self, given: &[u8]) -> PasswordCheck {
        match Secret::read(&self.0) {
            Ok(secret) if secret.is(given) => PasswordCheck::Right,
            Ok(_) => PasswordCheck::Wrong,
            Err(error) => {
                tracing::warn!(%error, "clients cannot log in");
                PasswordCheck::Unknown
            }
        }
    }
}

/// Who may talk to a server or a router; nothing is asked for, unless told otherwise.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// What coordinator, servers and routers show each other.
    pub token: Option<Secret>,
    /// What clients give.
    pub password: Option<SecretFile>,
}

impl Access {
    /// Whether this is the token, or none is asked for.
    pub fn admits(&self, given: Option<&[u8]>) -> bool {
        self.token.as_ref().is_none_or(|token| given.is_some_and(|given| token.is(given)))
    }

    /// What a client's password is worth.
    pub fn check_password(&self, given: &[u8]) -> PasswordCheck {
        self.password.as_ref().map_or(PasswordCheck::Right, |password| password.check(given))
    }
}

/// What stands behind `Bearer` in the value of an Authorization header.
pub fn bearer(authorization: &[u8]) -> Option<&[u8]> {
    credentials(authorization, "Bearer")
}

/// What stands behind the name of this scheme in the value of an Authorization header.
pub fn credentials<'a>(authorization: &'a [u8], scheme: &str) -> Option<&'a [u8]> {
    let (name, rest) = authorization.split_at_checked(scheme.len())?;
    let rest = rest.strip_prefix(b" ")?;
    name.eq_ignore_ascii_case(scheme.as_bytes()).then(|| rest.trim_ascii())
}

/// Why there is no secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SecretError(String);

fn too_long() -> SecretError {
    SecretError(format!("it is longer than {MAX_SECRET_BYTES} bytes"))
}

/// Removes byte order marks, and the white space that they hid from trimming.
fn without_bom(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_prefix(BOM.as_bytes()) {
        bytes = rest.trim_ascii_start();
    }
    bytes
}

impl Secret {
    /// These bytes without the white space around them.
    ///
    /// # Errors
    /// Nothing is left, it is too long, or it could not be sent in an HTTP header.
    pub fn new(bytes: &[u8]) -> Result<Self, SecretError> {
        let bytes = bytes.trim_ascii();
        if without_bom(bytes).is_empty() {
            return Err(SecretError("it is empty".to_owned()));
        }
        if without_bom(bytes).len() > MAX_SECRET_BYTES {
            return Err(too_long());
        }
        if bytes.iter().any(u8::is_ascii_control) {
            let why = "it has a control character in it, such as the end of a line";
            return Err(SecretError(why.to_owned()));
        }
        Ok(Self(bytes.into()))
    }

    /// The password in a file, as an editor shows it: UTF-16 is converted to UTF-8, and a byte
    /// order mark is dropped.
    ///
    /// # Errors
    /// It cannot be read, or is no secret.
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        Self::read_token(path).map(|secret| Self(without_bom(&secret.0).into()))
    }

    /// As [`Secret::read`], but keeps a UTF-8 byte order mark. Older releases take the mark for a
    /// part of the token, and expect it from their peers during a rolling upgrade.
    ///
    /// # Errors
    /// It cannot be read, or is no secret.
    pub fn read_token(path: &Path) -> Result<Self, SecretError> {
        let mut bytes = Vec::new();
        let read = File::open(path)
            .and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes));
        let shown = path.display();
        let secret = match read {
            Ok(length) if length > MAX_FILE_BYTES => Err(too_long()),
            // Raw bytes come first, because a random secret may start like UTF-16.
            Ok(_) => Self::new(&bytes).or_else(|error| match Encoding::of(&bytes) {
                Encoding::Utf16Le | Encoding::Utf16Be => Self::new(text::decode(&bytes).as_bytes()),
                Encoding::Utf8 | Encoding::Windows1252 => Err(error),
            }),
            Err(error) => {
                return Err(SecretError(format!("cannot read the secret in {shown}: {error}")));
            }
        };
        secret.map_err(|why| SecretError(format!("the secret in {shown} is refused: {why}")))
    }

    /// Whether it is this one. How long that takes tells nothing but the lengths. A byte order
    /// mark is ignored on both sides, because some clients send their file as it is.
    pub fn is(&self, given: &[u8]) -> bool {
        without_bom(&self.0).ct_eq(without_bom(given)).into()
    }

    /// For whoever sends it to somebody.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }

    /// `Bearer <secret>`, which no log shows either.
    pub fn bearer(&self) -> HeaderValue {
        let mut value = HeaderValue::from_bytes(&[b"Bearer ", &*self.0].concat())
            .unwrap_or_else(|_| unreachable!("a secret has no control characters"));
        value.set_sensitive(true);
        value
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.is(other.reveal())
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_what_stands_between_white_space() {
        let longest = [b'x'; MAX_SECRET_BYTES];
        for (text, expected) in [(&b"abc"[..], &b"abc"[..]), (b" a b\xc3\xa9c\n", b"a b\xc3\xa9c")]
        {
            assert_eq!(Secret::new(text).expect("a secret").reveal(), expected);
        }
        assert!(Secret::new(&longest).is_ok());
        for (text, why) in [
            (&b" \r\n"[..], "empty"),
            (b"a\nb", "control"),
            (b"a\x7f", "control"),
            (&[&longest[..], b"x"].concat(), "longer than"),
        ] {
            let error = Secret::new(text).expect_err("refused").to_string();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn credentials_are_those_of_their_scheme() {
        assert_eq!(bearer(b"Bearer abc"), Some(&b"abc"[..]));
        assert_eq!(bearer(b"bearer  abc "), Some(&b"abc"[..]));
        assert_eq!(credentials(b"Basic abc", "Basic"), Some(&b"abc"[..]));
        for other in [&b""[..], b"Bearer", b"Bearerabc", b"Basic abc"] {
            assert_eq!(bearer(other), None, "{other:?}");
        }
    }

    #[test]
    fn a_secret_is_compared_and_not_shown() {
        let secret = Secret::new(b"abc").expect("a secret");
        for (given, is_it) in [(&b"abc"[..], true), (b"", false), (b"abd", false), (b"abcd", false)]
        {
            assert_eq!(secret.is(given), is_it, "{given:?}");
        }
        assert_eq!(format!("{secret:?} {:?}", secret.bearer()), "Secret Sensitive");
        assert_eq!(secret.bearer().as_bytes(), b"Bearer abc");
    }

    #[test]
    fn a_file_is_read_within_bounds() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("token");
        let error = Secret::read(&path).expect_err("no file");
        assert!(error.to_string().contains("token"), "{error}");
        let read = |content: &[u8]| {
            std::fs::write(&path, content).expect("written");
            Secret::read(&path)
        };
        assert!(read(b"abc\n").is_ok_and(|secret| secret.is(b"abc")));
        let error = read(b"\n").expect_err("nothing in it");
        assert!(error.to_string().contains("it is empty"), "{error}");
        let padded = |n: usize| [b"x".to_vec(), vec![b'\n'; n]].concat();
        assert!(read(&padded(MAX_FILE_BYTES - 1)).is_ok_and(|secret| secret.is(b"x")));
        let error = read(&padded(MAX_FILE_BYTES)).expect_err("too long");
        assert!(error.to_string().contains("longer than"), "{error}");
    }

    fn file_with(content: &[u8]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, content).expect("written");
        file
    }

    #[test]
    fn a_password_is_what_an_editor_shows() {
        for encoding in [Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be] {
            for password in ["sésame", &"x".repeat(MAX_SECRET_BYTES)] {
                for (start, end) in [("", ""), (BOM, ""), (BOM, "\r\n"), (BOM, " \r\n\r\n\r\n")] {
                    let file = file_with(&encoding.encode(&format!("{start}{password}{end}")));
                    let secret = Secret::read(file.path()).expect("a secret");
                    assert_eq!(secret.reveal(), password.as_bytes(), "{encoding:?}");
                }
            }
            let empty = file_with(&encoding.encode("\u{feff}\r\n"));
            assert!(Secret::read(empty.path()).is_err(), "{encoding:?}");
        }
    }

    #[test]
    fn the_raw_bytes_of_a_file_still_work() {
        for raw in [&b"\xef\xbb\xbfsecret"[..], b"caf\xe9", b"\xff\xfeab"] {
            let file = file_with(raw);
            assert!(Secret::read(file.path()).expect("a password").is(raw), "{raw:?}");
            assert_eq!(Secret::read_token(file.path()).expect("a token").reveal(), raw);
        }
        assert!(!Secret::new(b"secret").expect("a secret").is(BOM.as_bytes()));
    }

    #[test]
    fn a_file_is_read_anew() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("password");
        assert!(SecretFile::new(path.clone()).is_err());
        std::fs::write(&path, "old\n").expect("written");
        let file = SecretFile::new(path.clone()).expect("a secret");
        assert_eq!(file.check(b"old"), PasswordCheck::Right);
        std::fs::write(&path, "new\n").expect("written");
        assert_eq!(file.check(b"old"), PasswordCheck::Wrong);
        assert_eq!(file.check(b"new"), PasswordCheck::Right);
        std::fs::remove_file(&path).expect("removed");
        assert_eq!(file.check(b"new"), PasswordCheck::Unknown);
    }
}
