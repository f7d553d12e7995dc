//! Pure. The layout of a cached row: a header, the key and the value.

use std::ops::Range;

pub(super) const HEADER_BYTES: usize = 10;

/// What a row holds, in order of increasing detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// The reference to a blob, with the summary of the value.
    Reference,
    Value,
}

#[derive(Clone, Copy)]
pub(super) struct Header {
    /// The row's key in the index.
    pub(super) tag: u32,
    pub(super) n_key_bytes: u16,
    pub(super) n_value_bytes: u16,
    /// `None` once the row has been removed.
    pub(super) form: Option<Form>,
    /// How many sweeps the row survives without being read again.
    pub(super) n_uses: u8,
}

impl Header {
    #[inline]
    pub(super) fn read(row: &[u8]) -> Self {
        let row = &row[..HEADER_BYTES];
        Self {
            tag: u32::from_ne_bytes([row[0], row[1], row[2], row[3]]),
            n_key_bytes: u16::from_ne_bytes([row[4], row[5]]),
            n_value_bytes: u16::from_ne_bytes([row[6], row[7]]),
            form: match row[8] {
                0 => None,
                1 => Some(Form::Reference),
                _ => Some(Form::Value),
            },
            n_uses: row[9],
        }
    }

    #[inline]
    pub(super) fn write(self, row: &mut [u8]) {
        let row = &mut row[..HEADER_BYTES];
        row[..4].copy_from_slice(&self.tag.to_ne_bytes());
        row[4..6].copy_from_slice(&self.n_key_bytes.to_ne_bytes());
        row[6..8].copy_from_slice(&self.n_value_bytes.to_ne_bytes());
        row[8] = self.form.map_or(0, |form| form as u8 + 1);
        row[9] = self.n_uses;
    }

    /// The offsets of the key within the row.
    pub(super) fn key(self) -> Range<usize> {
        HEADER_BYTES..HEADER_BYTES + usize::from(self.n_key_bytes)
    }

    /// The offsets of the value within the row.
    pub(super) fn value(self) -> Range<usize> {
        self.key().end..self.row_bytes()
    }

    pub(super) fn row_bytes(self) -> usize {
        self.key().end + usize::from(self.n_value_bytes)
    }
}
