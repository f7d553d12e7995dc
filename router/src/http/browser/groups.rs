//! Pure. The JSON form of a stream's consumer groups.

use resp::Value;
use serde_json::{Value as Json, json};

use super::data;

/// The maximum number of groups that are shown.
const MAX_GROUPS: usize = 100;
/// How much of a group's name is shown.
const MAX_NAME_BYTES: usize = 1 << 10;

/// Represents the reply to XINFO GROUPS. Returns `None` if that is an error.
pub(super) fn parse(reply: &Value) -> Option<Json> {
    let groups = reply.as_slice()?;
    let items: Option<Vec<Json>> = groups.iter().take(MAX_GROUPS).map(group).collect();
    let items = items?;
    Some(json!({ "items": items, "count": groups.len() }))
}

fn group(reply: &Value) -> Option<Json> {
    let (pairs, _) = reply.as_slice()?.as_chunks::<2>();
    let field = |name: &str| {
        let pair = pairs.iter().find(|[key, _]| key.as_bytes().is_some_and(|key| key == name));
        pair.map(|[_, value]| value)
    };
    let number = |name: &str| field(name).and_then(Value::as_integer);
    let name = data::value(field("name")?.as_bytes()?, MAX_NAME_BYTES);
    let last_id = String::from_utf8_lossy(field("last-delivered-id")?.as_bytes()?);
    Some(json!({
        "name": name,
        "consumers": number("consumers"),
        "pending": number("pending"),
        "lag": number("lag"),
        "last_delivered_id": last_id,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_and_their_names_are_limited() {
        let name = "x".repeat(MAX_NAME_BYTES + 1);
        let fields = ["name", name.as_str(), "last-delivered-id", "0-0"];
        let fields = fields.map(|text| Value::Bulk(Some(text.to_owned().into())));
        let group = Value::Array(Some(fields.into()));
        let groups = parse(&Value::Array(Some(vec![group; MAX_GROUPS + 1]))).unwrap();
        assert_eq!(groups["items"].as_array().unwrap().len(), MAX_GROUPS);
        assert_eq!(groups["count"], MAX_GROUPS + 1);
        assert_eq!(groups["items"][0]["name"]["truncated"], true);
    }
}
