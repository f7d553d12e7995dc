//! Pure. Decodes the text of a file: UTF-8, or UTF-16 with a byte order mark.

use std::borrow::Cow;

/// The byte order mark that many Windows programs put at the start of a file.
pub const BOM: &str = "\u{feff}";

/// Why bytes are not text. It never quotes them, because they may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The bytes are in another encoding, or are binary data.
    #[error("it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8 text")]
    Invalid,
    /// UTF-16 without a byte order mark is often valid UTF-8, but stands for other text.
    #[error("it has NUL bytes, as UTF-16 without a byte order mark does; save it as UTF-8 text")]
    Nul,
}

/// Returns the text of a file, without its byte order mark.
///
/// # Errors
/// The bytes are not valid in their encoding, or the text contains NUL.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, ..) if text.contains('\0') => Err(TextError::Nul),
        (_, _, true) => Err(TextError::Invalid),
        (text, ..) => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        for file in [
            &b"\xc3\xa9\n"[..],
            b"\xef\xbb\xbf\xc3\xa9\n",
            b"\xff\xfe\xe9\0\n\0",
            b"\xfe\xff\0\xe9\0\n",
        ] {
            assert_eq!(decode(file).as_deref(), Ok("é\n"), "{file:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn no_encoding_is_guessed() {
        for (file, expected) in [
            (&b"caf\xe9"[..], TextError::Invalid),
            (b"\xef\xbb\xbfcaf\xe9", TextError::Invalid),
            // Half a code unit, and half a surrogate pair.
            (b"\xff\xfea\0b", TextError::Invalid),
            (b"\xff\xfe\0\xd8", TextError::Invalid),
            (b"a\0b\0", TextError::Nul),
            (b"\0a\0\xe9", TextError::Nul),
            // UTF-32, whose mark starts with that of UTF-16.
            (b"\xff\xfe\0\0a\0\0\0", TextError::Nul),
        ] {
            assert_eq!(decode(file), Err(expected), "{file:?}");
        }
    }
}
