//! Pure. Checksums for JSON files: the last field of the object is the MD5 of the text before it.

use crate::Point;

/// The text that precedes the checksum value.
const CHECKSUM_PREFIX: &str = ",\n  \"checksum\": \"";

/// Appends a checksum field to a non-empty JSON object.
#[must_use]
pub fn with_checksum(json: &str) -> String {
    let json = json.trim_end();
    let fields = json.strip_suffix('}').unwrap_or(json).trim_end();
    format!("{fields}{}", checksum_suffix(fields.as_bytes()))
}

/// Whether `json` is unchanged since [`with_checksum`]. A file without a checksum passes, because
/// older releases wrote none. Trailing whitespace is ignored, because editors add and remove it.
#[must_use]
pub fn has_valid_checksum(json: &[u8]) -> bool {
    let at = json
        .windows(CHECKSUM_PREFIX.len())
        .rposition(|window| window == CHECKSUM_PREFIX.as_bytes());
    at.and_then(|at| json.split_at_checked(at)).is_none_or(|(fields, end)| {
        end.trim_ascii_end() == checksum_suffix(fields).trim_end().as_bytes()
    })
}

fn checksum_suffix(fields: &[u8]) -> String {
    format!("{CHECKSUM_PREFIX}{}\"\n}}\n", Point::of(fields))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Placement, RingDocument};

    #[test]
    fn a_flipped_bit_is_detected_or_harmless() {
        let id = "00000000000000000000000000000007";
        let document = RingDocument::bootstrap(id, Placement::Balanced, 4, [("kv-0", id)]).unwrap();
        assert!(
            has_valid_checksum(document.to_json().as_bytes()),
            "a file without a checksum is accepted"
        );
        let sealed = with_checksum(&document.to_json());
        assert!(has_valid_checksum(sealed.as_bytes()));
        assert_eq!(RingDocument::from_json(sealed.as_bytes()), Ok(document.clone()));
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone().into_bytes();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if has_valid_checksum(&damaged) {
                let found = RingDocument::from_json(&damaged);
                assert!(found.is_err() || found == Ok(document.clone()), "bit {bit}: {found:?}");
            }
        }
    }
}
