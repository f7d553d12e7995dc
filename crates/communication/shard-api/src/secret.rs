//! Shell. Tokens and passwords, which are read from files, compared in constant time, and never
//! logged.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::http::header::HeaderValue;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use resp::redis::{DEFAULT_USER, PasswordCheck, User};
use shell::text::{self, BOM, TextError};
use subtle::ConstantTimeEq as _;

/// The maximum length of a secret, in bytes.
pub const MAX_SECRET_BYTES: usize = 512;
/// The maximum size of a secret's file, which allows for UTF-16 and trailing blank lines.
const MAX_FILE_BYTES: usize = 8 * MAX_SECRET_BYTES;

/// A token or password. It has no `Display`, and its `Debug` is redacted, so it cannot be logged.
#[derive(Clone)]
pub struct Secret(Arc<[u8]>);

/// A secret in a file that may change at run time, such as a mounted Kubernetes Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretFile(PathBuf);

impl SecretFile {
    /// Uses the secret in the file at `path`. Fails if the file has no valid secret right now.
    pub fn new(path: PathBuf) -> Result<Self, SecretError> {
        Secret::read(&path)?;
        Ok(Self(path))
    }

    /// Like [`Self::new`], but accepts an invalid file. Nobody can log in while it is invalid.
    pub const fn unchecked(path: PathBuf) -> Self {
        Self(path)
    }

    /// Reads the file's current secret.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not contain a valid secret.
    pub fn read(&self) -> Result<Secret, SecretError> {
        Secret::read(&self.0)
    }

    /// Checks a client's password against the file's current contents. It is the password of the
    /// default user only.
    pub fn check(&self, name: &[u8], given: &[u8]) -> PasswordCheck {
        if name != DEFAULT_USER.as_bytes() {
            return PasswordCheck::Incorrect;
        }
        match self.read() {
            Ok(secret) if secret.matches(given) => PasswordCheck::Correct(User::default()),
            Ok(_) => PasswordCheck::Incorrect,
            Err(error) => {
                tracing::warn!(%error, "cannot authenticate clients");
                PasswordCheck::Unavailable
            }
        }
    }
}

/// Extracts the bearer token from an Authorization header value.
pub fn bearer(authorization: &[u8]) -> Option<&[u8]> {
    credentials(authorization, "Bearer")
}

/// Extracts the credentials from an Authorization header value, if it uses `scheme`.
pub fn credentials<'a>(authorization: &'a [u8], scheme: &str) -> Option<&'a [u8]> {
    let (name, rest) = authorization.split_at_checked(scheme.len())?;
    let rest = rest.strip_prefix(b" ")?;
    name.eq_ignore_ascii_case(scheme.as_bytes()).then(|| rest.trim_ascii())
}

/// Why a secret is invalid or cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SecretError(String);

impl From<TextError> for SecretError {
    fn from(error: TextError) -> Self {
        Self(error.to_string())
    }
}

fn too_long() -> SecretError {
    SecretError(format!("it is longer than {MAX_SECRET_BYTES} bytes"))
}

/// Reads and decodes a file of limited size. Errors name the file.
pub(crate) fn read_file<T>(
    path: &Path,
    decode: fn(&[u8]) -> Result<T, SecretError>,
) -> Result<T, SecretError> {
    let shown = path.display();
    let mut bytes = Vec::new();
    let length = File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| SecretError(format!("cannot read the secret in {shown}: {error}")))?;
    let decoded = if length > MAX_FILE_BYTES { Err(too_long()) } else { decode(&bytes) };
    decoded.map_err(|reason| SecretError(format!("the secret in {shown} is invalid: {reason}")))
}

/// Strips leading byte order marks and any whitespace that follows them.
fn without_bom(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_prefix(BOM.as_bytes()) {
        bytes = rest.trim_ascii_start();
    }
    bytes
}

impl Secret {
    /// Creates a secret from `bytes`, without surrounding whitespace or a byte order mark.
    ///
    /// # Errors
    /// Fails if the result is empty, too long, or not valid in an HTTP header.
    pub fn new(bytes: &[u8]) -> Result<Self, SecretError> {
        let bytes = without_bom(bytes.trim_ascii());
        if bytes.is_empty() {
            return Err(SecretError("it is empty".to_owned()));
        }
        if bytes.len() > MAX_SECRET_BYTES {
            return Err(too_long());
        }
        if bytes.iter().any(u8::is_ascii_control) {
            let reason = "it contains a control character, such as a line break";
            return Err(SecretError(reason.to_owned()));
        }
        Ok(Self(bytes.into()))
    }

    /// Creates a secret from the contents of a text file.
    ///
    /// # Errors
    /// Fails if the contents are not text, or not a valid secret.
    pub fn decode(bytes: &[u8]) -> Result<Self, SecretError> {
        Self::new(text::decode(bytes)?.as_bytes())
    }

    /// Reads a password from a text file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not contain a valid secret.
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        read_file(path, Self::decode)
    }

    /// Compares `given` with the secret in a time that depends only on the length of `given`. A
    /// byte order mark is ignored, because some clients send their file verbatim.
    pub fn matches(&self, given: &[u8]) -> bool {
        let (secret, given) = (&self.0, without_bom(given));
        let pairs = given.iter().zip(secret.iter().cycle()).take(MAX_SECRET_BYTES);
        pairs.fold(secret.len().ct_eq(&given.len()), |same, (a, b)| same & a.ct_eq(b)).into()
    }

    /// Returns the secret's bytes, for sending to a peer.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }

    /// Returns the header value `Bearer <secret>`, marked as sensitive so that it is not logged.
    pub fn bearer(&self) -> HeaderValue {
        sensitive(&[b"Bearer ", &*self.0].concat())
    }

    /// Like [`Self::bearer`], for basic authentication as `user`.
    pub fn basic(&self, user: &str) -> HeaderValue {
        let credentials = BASE64_STANDARD.encode([user.as_bytes(), b":", &self.0].concat());
        sensitive(format!("Basic {credentials}").as_bytes())
    }
}

fn sensitive(authorization: &[u8]) -> HeaderValue {
    let mut value = HeaderValue::from_bytes(authorization)
        .unwrap_or_else(|_| unreachable!("a secret has no control characters"));
    value.set_sensitive(true);
    value
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.matches(other.reveal())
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
    fn a_secret_is_trimmed_and_validated() {
        let longest = [b'x'; MAX_SECRET_BYTES];
        for (text, expected) in [(&b"abc"[..], &b"abc"[..]), (b" a b\xc3\xa9c\n", b"a b\xc3\xa9c")]
        {
            assert_eq!(Secret::new(text).expect("a secret").reveal(), expected);
        }
        assert!(Secret::new(&longest).is_ok());
        for (text, reason) in [
            (&b" \r\n"[..], "empty"),
            (b"a\nb", "control"),
            (b"a\x7f", "control"),
            (&[&longest[..], b"x"].concat(), "longer than"),
        ] {
            let error = Secret::new(text).expect_err("refused").to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn credentials_require_a_matching_scheme() {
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
        for (given, expected) in
            [(&b"abc"[..], true), (b"", false), (b"abd", false), (b"abcd", false)]
        {
            assert_eq!(secret.matches(given), expected, "{given:?}");
        }
        assert_eq!(format!("{secret:?} {:?}", secret.bearer()), "Secret Sensitive");
        assert_eq!(secret.bearer().as_bytes(), b"Bearer abc");
    }

    #[test]
    fn the_size_of_a_secret_file_is_limited() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("token");
        let error = Secret::read(&path).expect_err("no file");
        assert!(error.to_string().contains("token"), "{error}");
        let read = |content: &[u8]| {
            std::fs::write(&path, content).expect("written");
            Secret::read(&path)
        };
        assert!(read(b"abc\n").is_ok_and(|secret| secret.matches(b"abc")));
        let error = read(b"\n").expect_err("an empty secret");
        assert!(error.to_string().contains("it is empty"), "{error}");
        let padded = |n: usize| [b"x".to_vec(), vec![b'\n'; n]].concat();
        assert!(read(&padded(MAX_FILE_BYTES - 1)).is_ok_and(|secret| secret.matches(b"x")));
        let error = read(&padded(MAX_FILE_BYTES)).expect_err("too long");
        assert!(error.to_string().contains("longer than"), "{error}");
    }

    fn file_with(content: &[u8]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, content).expect("written");
        file
    }

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn a_password_file_is_decoded_like_a_text_file() {
        for password in ["sésame", &"x".repeat(MAX_SECRET_BYTES)] {
            for end in ["", "\r\n", " \r\n\r\n\r\n"] {
                let marked = format!("{BOM}{password}{end}");
                for file in [utf16(&marked), format!("{password}{end}").into(), marked.into()] {
                    let secret = Secret::read(file_with(&file).path()).expect("a secret");
                    assert_eq!(secret.reveal(), password.as_bytes());
                }
            }
        }
        assert!(Secret::decode(&utf16("\u{feff}\r\n")).is_err());
    }

    #[test]
    fn a_file_that_is_not_text_does_not_become_another_secret() {
        for (file, cause) in [(b"caf\xe9".into(), "neither UTF-8"), (utf16("secret"), "NUL bytes")]
        {
            let file = file_with(&file);
            for error in [Secret::read(file.path()).err(), crate::Token::open(file.path()).err()] {
                let error = error.expect("refused").to_string();
                assert!(error.contains(cause) && error.contains("save it as UTF-8"), "{error}");
            }
        }
    }

    #[test]
    fn a_client_may_send_the_byte_order_mark_of_its_file() {
        let file = b"\xef\xbb\xbfsecret";
        let secret = Secret::decode(file).expect("a secret");
        assert!(secret.matches(file) && secret.matches(b"secret"));
        assert!(!secret.matches(BOM.as_bytes()));
    }

    #[test]
    fn a_password_file_is_reread_for_every_check() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("password");
        assert!(SecretFile::new(path.clone()).is_err());
        std::fs::write(&path, "old\n").expect("written");
        let file = SecretFile::new(path.clone()).expect("a secret");
        assert_eq!(file.check(b"default", b"old"), PasswordCheck::Correct(User::default()));
        std::fs::write(&path, "new\n").expect("written");
        assert_eq!(file.check(b"default", b"old"), PasswordCheck::Incorrect);
        assert_eq!(file.check(b"default", b"new"), PasswordCheck::Correct(User::default()));
        assert_eq!(file.check(b"other", b"new"), PasswordCheck::Incorrect);
        std::fs::remove_file(&path).expect("removed");
        assert_eq!(file.check(b"default", b"new"), PasswordCheck::Unavailable);
    }
}
