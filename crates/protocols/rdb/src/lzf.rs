//! Pure. Decompresses LZF, which is a sequence of literal runs and back-references.

use bytes::Buf as _;

/// The highest compression ratio: a back-reference of 3 bytes expands to at most 264.
pub(crate) const MAX_RATIO: u64 = 88;

/// Appends the decompressed data to `output`, which never grows beyond `max_bytes`. Returns `None`
/// if the data is invalid or does not fit, and then leaves what was decompressed so far.
pub(crate) fn decompress(mut packed: &[u8], output: &mut Vec<u8>, max_bytes: usize) -> Option<()> {
    while let Ok(control) = packed.try_get_u8() {
        let control = usize::from(control);
        let room = max_bytes.checked_sub(output.len())?;
        if control < 32 {
            let (literal, rest) = packed.split_at_checked(control + 1)?;
            (literal.len() <= room).then(|| output.extend_from_slice(literal))?;
            packed = rest;
            continue;
        }
        let mut length = (control >> 5) + 2;
        if length == 9 {
            length += usize::from(packed.try_get_u8().ok()?);
        }
        let distance = ((control & 0x1f) << 8 | usize::from(packed.try_get_u8().ok()?)) + 1;
        let start = output.len().checked_sub(distance)?;
        let end = output.len() + length.min(room);
        // A back-reference may overlap its own output, which repeats the available part.
        while output.len() < end {
            let n_bytes = (end - output.len()).min(output.len() - start);
            output.extend_from_within(start..start + n_bytes);
        }
        if length > room {
            return None;
        }
    }
    Some(())
}
