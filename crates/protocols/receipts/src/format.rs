//! Pure. The encoding of receipts, on disk and on the wire. All numbers are big-endian.
//!
//! Every stored value is a list of *entries*, each with a number of eight bytes, a length of four,
//! and that many bytes. The entries of a batch are numbered by session, and contain its receipts.
//! Those are entries too: they are numbered by request, and contain its reply.

use bytes::{BufMut as _, BytesMut};

/// The size of an entry's number and length.
pub(crate) const HEADER_BYTES: usize = 12;

/// Appends an entry whose content `encode` writes, and returns the size of the entry.
#[inline]
pub(crate) fn put_entry(
    out: &mut BytesMut,
    number: u64,
    encode: impl FnOnce(&mut BytesMut),
) -> usize {
    let start = out.len();
    out.put_slice(&header(number, 0));
    encode(out);
    let n_bytes = out.len() - start;
    if let Some(reserved) = out.get_mut(start..start + HEADER_BYTES) {
        reserved.copy_from_slice(&header(number, n_bytes - HEADER_BYTES));
    }
    n_bytes
}

#[inline]
fn header(number: u64, len: usize) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let (number_bytes, len_bytes) = header.split_at_mut(size_of::<u64>());
    number_bytes.copy_from_slice(&number.to_be_bytes());
    len_bytes.copy_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes());
    header
}

/// Splits a list into its entries. Returns `None` if it is malformed.
pub(crate) fn entries(mut list: &[u8]) -> Option<Vec<(u64, &[u8])>> {
    let mut entries = Vec::new();
    while !list.is_empty() {
        let (number, rest) = list.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (content, rest) = rest.split_at_checked(u32::from_be_bytes(*len).try_into().ok()?)?;
        entries.push((u64::from_be_bytes(*number), content));
        list = rest;
    }
    Some(entries)
}

/// Appends those of the receipts whose numbers are selected.
pub(crate) fn put_receipts(out: &mut BytesMut, receipts: &[u8], selects: impl Fn(u64) -> bool) {
    for (number, reply) in entries(receipts).unwrap_or_default() {
        if selects(number) {
            put_entry(out, number, |out| out.put_slice(reply));
        }
    }
}
