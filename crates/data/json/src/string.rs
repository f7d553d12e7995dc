//! Pure. Escapes in strings. Normalized text escapes only what JSON requires, in the shortest way.

use std::borrow::Cow;

use crate::error::Syntax;
use crate::scan::{between, is_special, tail};

/// The bytes that have an escape of one letter, with that letter.
const SHORT_ESCAPES: [(u8, u8); 7] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'\n', b'n'),
    (b'\t', b't'),
    (b'\r', b'r'),
    (8, b'b'),
    (12, b'f'),
];

/// Returns the normalized JSON string with this content, which should be UTF-8.
pub fn quote(content: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(content.len() + 2);
    out.push(b'"');
    escape(content, &mut out);
    out.push(b'"');
    out
}

/// Appends content to a string.
pub(crate) fn escape(content: &[u8], out: &mut Vec<u8>) {
    for &byte in content {
        if !is_special(byte) {
            out.push(byte);
        } else if let Some((_, letter)) = SHORT_ESCAPES.iter().find(|(raw, _)| *raw == byte) {
            out.extend([b'\\', *letter]);
        } else {
            let digit = |value: u8| if value < 10 { b'0' + value } else { b'a' + value - 10 };
            out.extend([b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
        }
    }
}

/// Returns the content of a JSON string.
pub(crate) fn unquote(string: &[u8]) -> Cow<'_, [u8]> {
    let mut rest = between(string, 1, string.len().saturating_sub(1));
    let mut out = Vec::new();
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let Ok((character, length)) = read_escape(tail(rest, at)) else { break };
        out.extend_from_slice(between(rest, 0, at));
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = tail(rest, at + length);
    }
    if out.is_empty() {
        return rest.into();
    }
    out.extend_from_slice(rest);
    out.into()
}

/// Decodes the escape at the start of `text`. Also returns its length, in bytes.
pub(crate) fn read_escape(text: &[u8]) -> Result<(char, usize), Syntax> {
    match *text.get(1).ok_or(Syntax::EndInString)? {
        b'/' => Ok(('/', 2)),
        b'u' => {
            let first = code_unit(text).ok_or(Syntax::InvalidEscape)?;
            let units = [first].into_iter().chain(code_unit(tail(text, 6)));
            let character = char::decode_utf16(units).next().and_then(Result::ok);
            character.map(|it| (it, 6 * it.len_utf16())).ok_or(Syntax::InvalidUnicode)
        }
        given => {
            let found = SHORT_ESCAPES.iter().find(|(_, letter)| *letter == given);
            found.map(|(raw, _)| (char::from(*raw), 2)).ok_or(Syntax::InvalidEscape)
        }
    }
}

fn code_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits
        .iter()
        .try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
}
