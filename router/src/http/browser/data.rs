//! Pure. Represents names and values, which are arbitrary bytes, in JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde_json::{Value as Json, json};

/// The longest name or pattern in a request. Percent-encoded, it must fit into a URL of 64 KiB.
pub(super) const MAX_NAME_BYTES: usize = 16 << 10;

/// Represents the first `max_bytes` as text if they are UTF-8, and otherwise in Base64.
pub(super) fn value(bytes: &[u8], max_bytes: usize) -> Json {
    let shown = truncate(bytes, max_bytes);
    let mut data = json!({ "bytes": bytes.len(), "truncated": shown.len() < bytes.len() });
    match str::from_utf8(shown) {
        Ok(text) => data["text"] = text.into(),
        Err(_) => data["base64"] = STANDARD.encode(shown).into(),
    }
    data
}

/// Like [`value`], with an `id` that stands for the name in a query string.
pub(super) fn name(bytes: &[u8]) -> Json {
    let mut data = value(bytes, MAX_NAME_BYTES);
    data["id"] = (bytes.len() <= MAX_NAME_BYTES).then(|| percent_encode(bytes)).into();
    data
}

/// Returns at most `max_bytes`. Text is cut between characters.
pub(super) fn truncate(bytes: &[u8], max_bytes: usize) -> &[u8] {
    let Some((start, [_, ..])) = bytes.split_at_checked(max_bytes) else { return bytes };
    match str::from_utf8(start) {
        Err(error) if error.error_len().is_none() => &start[..error.valid_up_to()],
        _ => start,
    }
}

fn percent_encode(bytes: &[u8]) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');
    percent_encoding::percent_encode(bytes, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_text_stays_text_and_other_bytes_are_kept() {
        let text = "a€".as_bytes();
        assert_eq!(value(text, 4), json!({ "text": "a€", "bytes": 4, "truncated": false }));
        assert_eq!(value(text, 3), json!({ "text": "a", "bytes": 4, "truncated": true }));
        assert_eq!(value(&text[..3], 3)["base64"], "YeKC");
        assert_eq!(value(b"\xff\xff", 1)["base64"], "/w==");
    }

    #[test]
    fn a_name_has_an_id_if_it_fits_into_a_url() {
        assert_eq!(name(b"a:+ &%\xff")["id"], "a:%2B%20%26%25%FF");
        assert!(name(&[0; MAX_NAME_BYTES])["id"].is_string());
        assert!(name(&[0; MAX_NAME_BYTES + 1])["id"].is_null());
    }
}
