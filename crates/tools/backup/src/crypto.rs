//! Pure. Checksums, encryption keys, and the encryption of a backup.
//!
//! HKDF-SHA256 derives two keys from the user's key and the backup's random salt: one for
//! AES-256-GCM over each chunk, and one for an HMAC of the manifest.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use data_encoding::HEXLOWER;
use ring_crypto::aead::{self, Aad, LessSafeKey, Nonce};
use ring_crypto::{digest, hkdf, hmac};
use serde::{Deserialize, Serialize};

use crate::error::{Defect, Error};

/// An encrypted chunk consists of the nonce, the ciphertext and the authentication tag.
pub(crate) const NONCE_BYTES: usize = aead::NONCE_LEN;
pub(crate) const TAG_BYTES: usize = aead::MAX_TAG_LEN;
const FINGERPRINT_DIGITS: usize = 16;

/// A hash or a salt of 256 bits, written as lower-case hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Hex256(pub(crate) [u8; 32]);

impl Hex256 {
    pub(crate) const DIGITS: usize = 64;

    pub(crate) fn sha256(data: &[u8]) -> Self {
        Self::of_hash(digest::digest(&digest::SHA256, data))
    }

    fn of_hash(hash: impl AsRef<[u8]>) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(hash.as_ref());
        Self(bytes)
    }

    pub(crate) fn parse(digits: &[u8]) -> Option<Self> {
        HEXLOWER.decode(digits).ok()?.try_into().ok().map(Self)
    }
}

impl fmt::Display for Hex256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

impl TryFrom<String> for Hex256 {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(text.as_bytes()).ok_or("expected 64 hexadecimal digits")
    }
}

impl From<Hex256> for String {
    fn from(value: Hex256) -> Self {
        value.to_string()
    }
}

/// The user's secret key of 32 bytes.
#[derive(Clone)]
pub struct Key([u8; 32]);

impl Key {
    /// Parses the contents of a key file: 32 raw bytes, or their hexadecimal or base64 text.
    ///
    /// # Errors
    /// The file contains anything else.
    pub fn parse(file: &[u8]) -> Result<Self, Error> {
        // Raw bytes may end in a line break of their own, so the exact length takes precedence.
        let candidates = [Some(file), file.strip_suffix(b"\n"), file.strip_suffix(b"\r\n")];
        let raw = candidates.into_iter().flatten().find_map(|bytes| bytes.try_into().ok());
        // A passphrase of the right length is not a random key.
        let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
        if let Some(raw) = raw.filter(|_| !file.iter().all(is_text)) {
            return Ok(Self(raw));
        }
        let text = shell::text::decode(file).map_err(|error| {
            Error::Usage(format!(
                "the key file must contain 32 random bytes, or be text, but {error}"
            ))
        })?;
        let text: String = text.split_whitespace().collect();
        let hex = Hex256::parse(text.to_ascii_lowercase().as_bytes()).map(|hex| hex.0);
        let base64 = || {
            let standard = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
            STANDARD_NO_PAD.decode(standard).ok()?.try_into().ok()
        };
        hex.or_else(base64).map(Self).ok_or_else(|| {
            let message = "the key file must contain 32 random bytes: raw, in hexadecimal or in \
                           base64; create one with `openssl rand -hex 32`";
            Error::Usage(message.to_owned())
        })
    }

    /// Identifies the key without revealing it.
    pub(crate) fn fingerprint(&self) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), b"ringkv fingerprint");
        Hex256::of_hash(tag).to_string().chars().take(FINGERPRINT_DIGITS).collect()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.fingerprint())
    }
}

/// The keys of one backup.
pub(crate) struct Cipher {
    chunks: LessSafeKey,
    manifest: hmac::Key,
}

impl Cipher {
    pub(crate) fn derive(key: &Key, salt: Hex256) -> Self {
        const FITS: &str = "HKDF can derive 32 bytes";
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &salt.0).extract(&key.0);
        let chunks = secret.expand(&[b"ringkv chunks"], &aead::AES_256_GCM).expect(FITS);
        let manifest = secret.expand(&[b"ringkv manifest"], hmac::HMAC_SHA256).expect(FITS);
        Self { chunks: LessSafeKey::new(chunks.into()), manifest: manifest.into() }
    }

    /// Encrypts `buffer` in place. Its first [`NONCE_BYTES`] must be random, and become the nonce.
    pub(crate) fn encrypt(&self, name: &str, buffer: &mut Vec<u8>) -> Result<(), Error> {
        let tag = buffer.split_first_chunk_mut().and_then(|(nonce, text)| {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            self.chunks.seal_in_place_separate_tag(nonce, Aad::from(name), text).ok()
        });
        let tag = tag.ok_or_else(|| Error::Internal(format!("cannot encrypt {name}")))?;
        buffer.extend_from_slice(tag.as_ref());
        Ok(())
    }

    /// Decrypts `buffer` in place, and returns the part of it that holds the plaintext.
    pub(crate) fn decrypt<'a>(&self, name: &str, buffer: &'a mut [u8]) -> Result<&'a [u8], Defect> {
        let plaintext = buffer.split_first_chunk_mut().and_then(|(nonce, text)| {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            self.chunks.open_in_place(nonce, Aad::from(name), text).ok()
        });
        plaintext.map(|text| &*text).ok_or_else(|| Defect::corrupt("it cannot be decrypted"))
    }

    pub(crate) fn sign(&self, manifest: &[u8]) -> Hex256 {
        Hex256::of_hash(hmac::sign(&self.manifest, manifest))
    }

    pub(crate) fn has_signed(&self, manifest: &[u8], tag: Hex256) -> bool {
        hmac::verify(&self.manifest, manifest, &tag.0).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use shell::text::BOM;

    use super::*;

    #[test]
    fn a_key_file_is_read_as_people_save_it() {
        let mut raw = [0xfb; 32];
        raw[31] = b'\n';
        let (hex, base64) = (Hex256(raw).to_string(), STANDARD_NO_PAD.encode(raw));
        let files: [Vec<u8>; 8] = [
            raw.into(),
            [&raw[..], b"\n"].concat(),
            format!("{hex}\n").into(),
            format!("{BOM}{}\r\n{}\r\n", hex[..60].to_uppercase(), &hex[60..]).into(),
            format!("{BOM}{hex}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            format!("{base64}=\n").into(),
            base64.replace('+', "-").replace('/', "_").into(),
            base64.into(),
        ];
        for file in files {
            assert_eq!(Key::parse(&file).unwrap().0, raw, "{}", file.escape_ascii());
        }
        let passphrase = b"correct horse battery staple 31\n";
        for file in [&b""[..], passphrase, &raw[1..], &hex.as_bytes()[2..], &[7; 33]] {
            assert!(Key::parse(file).is_err(), "{}", file.escape_ascii());
        }
    }

    #[test]
    fn a_raw_key_is_never_decoded_as_text() {
        for start in [&b"\xff\xfe"[..], b"\xfe\xff", BOM.as_bytes(), b"a\0"] {
            let mut raw = [b'a'; 32];
            raw[..start.len()].copy_from_slice(start);
            assert_eq!(Key::parse(&raw).unwrap().0, raw);
        }
    }

    #[test]
    fn a_key_in_another_encoding_is_to_be_converted_and_not_replaced() {
        let error = Key::parse(&b"a\0".repeat(Hex256::DIGITS)).unwrap_err().to_string();
        assert!(error.contains("save it as UTF-8") && !error.contains("openssl"), "{error}");
    }

    #[test]
    fn decryption_needs_the_same_key_salt_and_name() {
        let cipher = |key, salt| Cipher::derive(&Key([key; 32]), Hex256([salt; 32]));
        let mut sealed = [&[9; NONCE_BYTES][..], b"secret"].concat();
        cipher(1, 1).encrypt("a", &mut sealed).unwrap();
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
        assert_eq!(cipher(1, 1).decrypt("a", &mut sealed.clone()), Ok(&b"secret"[..]));
        for (key, salt, name) in [(2, 1, "a"), (1, 2, "a"), (1, 1, "b")] {
            assert!(cipher(key, salt).decrypt(name, &mut sealed.clone()).is_err());
        }
        assert!(cipher(1, 1).decrypt("a", &mut sealed[..5]).is_err());
    }
}
