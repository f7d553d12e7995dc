//! Pure. The payloads of FUNCTION DUMP and FUNCTION RESTORE: libraries as in a file, the RDB
//! version (2 bytes, little-endian) and a CRC-64 of everything before it (8 bytes, little-endian).

use bytes::{BufMut as _, Bytes};

use crate::error::{Error, ErrorKind};
use crate::format::{self, CRC};
use crate::input::Input;
pub use crate::item::MAX_LIBRARY_BYTES;
use crate::item::SkipReason;
use crate::output::put_string;

/// The RDB version of Redis 7.0, which introduced functions.
const VERSION: u16 = 10;

/// Encodes the sources of libraries as a payload that Redis 7.0 and later and Valkey accept.
pub fn encode<'a>(sources: impl IntoIterator<Item = &'a Bytes>) -> Bytes {
    let mut bytes = Vec::new();
    sources.into_iter().for_each(|source| put_library(&mut bytes, source));
    bytes.put_u16_le(VERSION);
    bytes.put_u64_le(crc_fast::checksum(CRC, &bytes));
    bytes.into()
}

pub(crate) fn put_library(out: &mut Vec<u8>, source: &[u8]) {
    out.put_u8(format::FUNCTION);
    put_string(out, source);
}

/// Decodes a payload of any version into sources of at most `max_bytes` in total.
///
/// # Errors
/// [`ErrorKind::Checksum`] if the footer is missing or wrong, [`ErrorKind::UnknownType`] for a
/// record that is not a library, [`ErrorKind::Unsupported`] if the sources are too large, and
/// another kind if one is malformed.
pub fn decode(payload: &Bytes, max_bytes: usize) -> Result<Vec<Bytes>, Error> {
    let checked = payload.split_last_chunk().filter(|(checked, checksum)| {
        crc_fast::checksum(CRC, checked) == u64::from_le_bytes(**checksum)
    });
    let Some((body, _version)) = checked.and_then(|(it, _)| it.split_last_chunk::<2>()) else {
        return Err(Error { offset: payload.len() as u64, kind: ErrorKind::Checksum });
    };
    let mut input = Input::from_bytes(payload.slice(..body.len()));
    let mut sources = Vec::new();
    let mut n_bytes = 0;
    while !input.is_exhausted() {
        let opcode = input.byte()?;
        if opcode != format::FUNCTION {
            return Err(input.error(ErrorKind::UnknownType(opcode)));
        }
        // Counting the handles also limits the number of empty sources.
        n_bytes += size_of::<Bytes>();
        let source = input.string(max_bytes.saturating_sub(n_bytes))?;
        let Some(source) = source.filter(|_| n_bytes <= max_bytes) else {
            return Err(input.error(ErrorKind::Unsupported(SkipReason::Function)));
        };
        n_bytes += source.len();
        sources.push(source);
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_round_trips_within_its_limit() {
        let sources = [Bytes::from("#!lua name=a\n"), Bytes::from(vec![b'x'; 1_000])];
        let payload = encode(&sources);
        assert_eq!(decode(&payload, 2_000).unwrap(), sources);
        assert!(matches!(decode(&payload, 1_000).unwrap_err().kind, ErrorKind::Unsupported(_)));
        let empty = encode(&vec![Bytes::new(); 100]);
        assert!(matches!(decode(&empty, 1_000).unwrap_err().kind, ErrorKind::Unsupported(_)));
        assert!(matches!(
            decode(&payload.slice(1..), 2_000).unwrap_err().kind,
            ErrorKind::Checksum
        ));
    }

    #[test]
    fn the_payload_of_a_key_is_refused() {
        let payload = crate::payload::encode(&crate::Value::String("v".into())).unwrap();
        assert!(matches!(decode(&payload, 100).unwrap_err().kind, ErrorKind::UnknownType(0)));
    }
}
