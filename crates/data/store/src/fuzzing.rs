//! Pure. Fuzz checks for the record format. They accept any input and panic on a violation.

use bytes::Bytes;

use crate::{Record, RecordHeader, RecordKey};

/// Checks that decoding a header agrees with decoding the record, and that encoding round-trips.
pub fn record(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Some(key) = RecordKey::from_raw(bytes.clone()) {
        assert_eq!(RecordKey::with_point(key.point(), key.key()).as_bytes(), &bytes);
    }
    let header = RecordHeader::decode(&bytes);
    match Record::decode(bytes.clone()) {
        Ok(record) => {
            let header = header.expect("a valid record has a valid header");
            assert_eq!((record.version, record.expiry_ms), (header.version, header.expiry_ms));
            assert_eq!(record.value.is_none(), header.is_tombstone);
            assert_eq!(record.encode(), bytes);
        }
        Err(error) => assert_eq!(header, Err(error)),
    }
}
