//! Pure. Lays out normalized text for people to read.

use crate::scan::{between, string_end, value_end};

/// The white space that JSON.GET adds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Format<'a> {
    /// Starts a line, once for each level.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows a colon.
    pub space: &'a [u8],
}

impl Format<'_> {
    /// The size of the result of [`Self::apply`], in bytes.
    pub fn size(&self, text: &[u8]) -> usize {
        let mut size = 0_usize;
        self.emit(text, |piece, count| {
            size = size.saturating_add(piece.len().saturating_mul(count));
        });
        size
    }

    /// Appends the formatted text to `out`. The caller must have checked its [size](Self::size).
    pub fn apply(&self, text: &[u8], out: &mut Vec<u8>) {
        self.emit(text, |piece, count| {
            if !piece.is_empty() {
                (0..count).for_each(|_| out.extend_from_slice(piece));
            }
        });
    }

    /// Passes each piece of the result to `write`, with the number of its repetitions.
    fn emit(&self, text: &[u8], mut write: impl FnMut(&[u8], usize)) {
        let mut depth = 0_usize;
        let mut at = 0;
        while let Some(rest @ [_, ..]) = text.get(at..) {
            let end = match rest {
                [b'[', b']', ..] | [b'{', b'}', ..] => at + 2,
                [b'[' | b'{' | b']' | b'}' | b',' | b':', ..] => at + 1,
                [b'"', ..] => string_end(text, at),
                _ => value_end(text, at),
            };
            let token = between(text, at, end);
            at = end;
            if let b"]" | b"}" = token {
                depth = depth.saturating_sub(1);
                write(self.newline, 1);
                write(self.indent, depth);
            }
            write(token, 1);
            match token {
                b"[" | b"{" | b"," => {
                    depth += usize::from(token != b",");
                    write(self.newline, 1);
                    write(self.indent, depth);
                }
                b":" => write(self.space, 1),
                _ => {}
            }
        }
    }
}
