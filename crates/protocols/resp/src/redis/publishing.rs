//! Pure. Guesses from its text whether a request or a library may publish a message.

const PUBLISH: &[u8] = b"publish";
/// The number of positions that are ruled out together.
const BLOCK_BYTES: usize = 256;

/// Whether `text` contains "publish", ignoring ASCII case.
pub fn mentions_publish(text: &[u8]) -> bool {
    (0..text.len()).step_by(BLOCK_BYTES).any(|start| {
        let rest = text.get(start..).unwrap_or_default();
        let block = rest.get(..BLOCK_BYTES + PUBLISH.len() - 1).unwrap_or(rest);
        has_candidate(block)
            && block.windows(PUBLISH.len()).any(|word| word.eq_ignore_ascii_case(PUBLISH))
    })
}

/// Looks for three of the letters. The loop has no branches, so that the compiler vectorizes it.
fn has_candidate(block: &[u8]) -> bool {
    let from = |offset: usize| block.get(offset..).unwrap_or_default();
    let is = |byte: &u8, letter: u8| u8::from((byte | 0x20) == letter);
    let letters = block.iter().zip(from(2)).zip(from(6));
    letters.fold(0, |found, ((p, b), h)| found | (is(p, b'p') & is(b, b'b') & is(h, b'h'))) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_word_is_found_at_every_position_and_in_any_case() {
        let words = [("publish", true), ("PUBLiSH x", true), ("publis", false), ("pablish", false)];
        for position in 0..=2 * BLOCK_BYTES {
            for (word, expected) in words {
                let text = "p".repeat(position) + word;
                assert_eq!(mentions_publish(text.as_bytes()), expected, "{text}");
            }
        }
    }
}
