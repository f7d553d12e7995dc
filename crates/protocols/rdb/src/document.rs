//! Pure. A JSON document in the encoding of Redis' JSON module: the ID of the module's type, and
//! the text or its CBOR encoding as its first tagged item.

use std::io::Read;

use crate::error::Error;
use crate::input::Input;
use crate::item::SkipReason;
use crate::output::{put_length, put_string};
use crate::value::Value;
use crate::{cbor, skip};

/// The name `ReJSON-RL` in 6 bits for each character, followed by 10 bits for the version.
const TYPE_ID: u64 = 0x45e2_5238_df91_2c00;
const VERSION_MASK: u64 = 0x3ff;
/// The version that Redis 8.8 to 8.12 write.
const CBOR_VERSION: u64 = 4;
/// The last version that stores text. Redis 8.8 still reads it.
const TEXT_VERSION: u64 = 3;
/// In this version, the name of a search index may follow the text. Earlier ones store a tree.
const OLDEST_VERSION: u64 = 2;
const END_TAG: u64 = 0;
const STRING_TAG: u64 = 5;

pub(crate) fn put(out: &mut Vec<u8>, text: &[u8]) {
    put_length(out, TYPE_ID | TEXT_VERSION);
    put_length(out, STRING_TAG);
    put_string(out, text);
    put_length(out, END_TAG);
}

/// Consumes the value of any module. Returns it if it is a document of at most `limit` bytes.
pub(crate) fn read<S: Read>(
    input: &mut Input<S>,
    limit: usize,
) -> Result<Result<Value, SkipReason>, Error> {
    let id = input.length()?;
    let version = id & VERSION_MASK;
    let too_large = SkipReason::DocumentTooLarge { limit };
    let value = if id & !VERSION_MASK != TYPE_ID {
        Err(SkipReason::OtherType("module"))
    } else if !(OLDEST_VERSION..=CBOR_VERSION).contains(&version) {
        Err(SkipReason::DocumentEncoding)
    } else if input.length()? != STRING_TAG {
        return Err(input.corrupt("a JSON document has no content"));
    } else if version == CBOR_VERSION {
        let encoded = input.string(limit.saturating_mul(cbor::MAX_RATIO))?;
        encoded.ok_or(too_large).and_then(|it| cbor::to_json(&it, limit)).map(Value::Json)
    } else {
        input.string(limit)?.map(Value::Json).ok_or(too_large)
    };
    skip::module_data(input)?;
    Ok(value)
}
