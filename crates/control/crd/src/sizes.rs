//! Pure. Fields that hold a number of bytes, written as an integer or as a quantity such as `10Gi`.
//! In Rust, both forms are an `i64`.

use std::ops::Range;

use kube::core::Rule;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::json;

use crate::quantity;
use crate::schemas::MAX_QUANTITY_LENGTH;

/// The least and the greatest limit of a database, in bytes.
const DATABASE_BYTES: (u64, u64) = (1 << 20, 1 << 50);

/// The schema of a size from `MIN` to `MAX` bytes, which may be null.
pub(crate) fn optional<const MIN: u64, const MAX: u64>(_: &mut SchemaGenerator) -> Schema {
    let (rule, message) = quantity_in_range("self", (MIN, MAX));
    let mut schema = integer_in_range((MIN, MAX));
    schema.insert("nullable".to_owned(), true.into());
    schema
        .insert("x-kubernetes-validations".to_owned(), json!([Rule::new(rule).message(&*message)]));
    schema
}

/// The schema of `limits.databases[].maxBytes`, whose quantities [`databases_in_range`] checks.
pub(crate) fn of_database(_: &mut SchemaGenerator) -> Schema {
    integer_in_range(DATABASE_BYTES)
}

/// Checks these entries of `limits.databases`. Kubernetes 1.33 ignores the length limit of a
/// quantity, and so finds one rule for all 16 entries too costly.
pub(crate) fn databases_in_range(indexes: Range<u8>) -> Rule {
    let (rule, message) = quantity_in_range("self[i].maxBytes", DATABASE_BYTES);
    Rule::new(format!("{:?}.all(i, i >= self.size() || {rule})", Vec::from_iter(indexes)))
        .message(&*format!("maxBytes {message}"))
}

fn integer_in_range((min, max): (u64, u64)) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "minimum": min,
        "maximum": max,
        "maxLength": MAX_QUANTITY_LENGTH,
        // Kubernetes also allows signs, exponents and fractions of a byte.
        "pattern": "^[0-9]+([.][0-9]{1,9})?([kMGTP]|[KMGTP]i)?$",
    })
}

/// A CEL expression and its message. It parses the value only once, because that is costly. If the
/// value is malformed, the API server still shows the message.
fn quantity_in_range(value: &str, (min, max): (u64, u64)) -> (String, String) {
    let [min, max] = [min, max].map(|n_bytes| quantity::from_bytes(n_bytes.into()));
    let rule = format!(
        "type({value}) == int || [quantity({value})].all(n, \
         n.compareTo(quantity('{min}')) >= 0 && n.compareTo(quantity('{max}')) <= 0)"
    );
    (rule, format!("must be a number of bytes or a quantity, from {min} to {max}"))
}

/// Reads a size in bytes.
pub(crate) fn read<'de, D: Deserializer<'de>>(input: D) -> Result<i64, D::Error> {
    Size::deserialize(input)?.bytes()
}

/// Reads a size in bytes, or null.
pub(crate) fn read_optional<'de, D: Deserializer<'de>>(input: D) -> Result<Option<i64>, D::Error> {
    Option::deserialize(input)?.map(Size::bytes).transpose()
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a size must be a number of bytes, or a quantity such as 1Gi")]
enum Size {
    Bytes(i64),
    Quantity(String),
}

impl Size {
    fn bytes<E: Error>(self) -> Result<i64, E> {
        match self {
            Self::Bytes(n_bytes) => Ok(n_bytes),
            Self::Quantity(text) => quantity::bytes(&text)
                .and_then(|n_bytes| n_bytes.try_into().ok())
                .ok_or_else(|| E::custom(format!("{text:?} is not a size such as 1Gi"))),
        }
    }
}
