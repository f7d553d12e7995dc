//! Pure. The messages of etcd's Txn call. The parts of a request are simply concatenated.

use super::frames::field;

/// The length of the gRPC prefix before a message.
const PREFIX_BYTES: usize = 5;

/// A key as it was read. A missing key has an empty value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) value: &'a [u8],
    /// The revision of the last change, still encoded as a varint.
    revision: &'a [u8],
}

/// The part of a request that reads a key.
pub(crate) fn read(key: &str) -> Vec<u8> {
    field(2, &field(1, &field(1, key.as_bytes())))
}

/// The part of a request that writes a key, and fails the request if `record` is outdated.
pub(crate) fn replace(key: &str, record: &Record<'_>, value: &[u8]) -> Vec<u8> {
    // The target (field 2) is MOD, and field 6 holds the expected revision.
    let compare = [&[2 << 3, 2][..], &field(3, key.as_bytes()), &[6 << 3], record.revision];
    let put = [field(1, key.as_bytes()), field(2, value)].concat();
    [field(1, &compare.concat()), field(2, &field(2, &put))].concat()
}

/// The results of the [`read`]s in a request.
pub(crate) fn records(response: &[u8]) -> impl Iterator<Item = Record<'_>> {
    fields(response.get(PREFIX_BYTES..).unwrap_or_default(), 3).map(|result| {
        let pair = fields(result, 1).flat_map(|range| fields(range, 2)).next().unwrap_or_default();
        Record {
            value: fields(pair, 5).next().unwrap_or_default(),
            revision: fields(pair, 3).next().unwrap_or(&[0]),
        }
    })
}

pub(crate) fn has_succeeded(response: &[u8]) -> bool {
    fields(response.get(PREFIX_BYTES..).unwrap_or_default(), 2).any(|value| value == [1])
}

/// The values of the field `number` in a message that has only varints and delimited fields.
fn fields(mut message: &[u8], number: u8) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let tag = *message.split_off_first()?;
        let last = message.iter().position(|byte| *byte < 0x80)?;
        let varint = message.split_off(..=last)?;
        if tag % 8 == 0 {
            return Some((tag >> 3, varint));
        }
        let length = varint.iter().rfold(0, |high, byte| high << 7 | usize::from(byte & 0x7f));
        Some((tag >> 3, message.split_off(..length)?))
    });
    all.filter_map(move |(found, value)| (found == number).then_some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_a_record_for_each_read() {
        let pair = [field(1, b"k"), vec![3 << 3, 0xac, 0x02], field(5, &[7; 200])].concat();
        let results = [field(2, &pair), Vec::new()].map(|range| field(3, &field(1, &range)));
        let response = [vec![0; PREFIX_BYTES], results.concat()].concat();
        let found = Record { value: &[7; 200], revision: &[0xac, 0x02] };
        let missing = Record { value: &[], revision: &[0] };
        assert_eq!(Vec::from_iter(records(&response)), [found, missing]);
        assert!(!has_succeeded(&response));
        assert!(has_succeeded(&[response, vec![2 << 3, 1]].concat()));
    }
}
