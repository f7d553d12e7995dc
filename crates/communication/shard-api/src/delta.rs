//! Pure. Lets the reply to a poll omit what the poller already has.
//!
//! A polled JSON object has *volatile* fields, such as statistics, and *stable* ones, such as
//! ranges. The poller sends a [`Tag`], which holds a digest of each part of its copy.
//!
//! | What differs | Reply |
//! |---|---|
//! | Nothing | `[]` |
//! | Only volatile fields | An array of one object, which has all volatile fields |
//! | A stable field | The whole object |
//!
//! A server remembers nothing about its pollers. If it ignores tags, or computes them differently,
//! it sends the whole object, so releases need not agree on the digest or on the volatile fields.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

const UNCHANGED: &[u8] = b"[]";

type Fields<'a> = BTreeMap<&'a str, &'a RawValue>;

/// A struct that is polled.
pub trait Polled: Serialize + DeserializeOwned {
    /// The serialized names of the fields that change often.
    const VOLATILE: &[&str];
}

/// Identifies the content of a [`Revision`]. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tag {
    stable: u64,
    volatile: u64,
}

impl Tag {
    /// Parses the displayed form. Returns `None` if it is malformed.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (stable, volatile) = std::str::from_utf8(text).ok()?.split_once('-')?;
        let digest = |text| u64::from_str_radix(text, 16).ok();
        Some(Self { stable: digest(stable)?, volatile: digest(volatile)? })
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}", self.stable, self.volatile)
    }
}

/// One state of a [`Polled`] value, serialized. It is cheap to clone, and empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revision {
    tag: Tag,
    json: Bytes,
    volatile_reply: Bytes,
}

impl Revision {
    /// Serializes a value. Fails if the result is not a JSON object.
    pub fn of<T: Polled>(value: &T) -> serde_json::Result<Self> {
        Self::from_json::<T>(serde_json::to_vec(value)?)
    }

    fn from_json<T: Polled>(json: Vec<u8>) -> serde_json::Result<Self> {
        let (volatile, stable) = split::<T>(&json)?;
        let tag = Tag { stable: digest(&stable), volatile: digest(&volatile) };
        let volatile_reply = serde_json::to_vec(&[volatile])?.into();
        Ok(Self { tag, json: json.into(), volatile_reply })
    }

    /// The tag to send with the next poll.
    pub const fn tag(&self) -> Tag {
        self.tag
    }

    /// The whole object.
    pub const fn json(&self) -> &Bytes {
        &self.json
    }

    /// The reply to a poller whose revision has the tag `known`.
    pub fn reply(&self, known: Tag) -> Bytes {
        if known == self.tag {
            Bytes::from_static(UNCHANGED)
        } else if known.stable == self.tag.stable {
            self.volatile_reply.clone()
        } else {
            self.json.clone()
        }
    }

    /// Applies the reply to a poll with this revision's tag, and returns whether anything has
    /// changed. Fails, without effect, if the reply is malformed.
    pub fn update<T: Polled>(&mut self, reply: &[u8]) -> serde_json::Result<bool> {
        let json = match reply {
            UNCHANGED => return Ok(false),
            [b'[', ..] => {
                let [volatile]: [Fields<'_>; 1] = serde_json::from_slice(reply)?;
                let (_, mut fields) = split::<T>(&self.json)?;
                fields.extend(volatile);
                serde_json::to_vec(&fields)?
            }
            _ => reply.to_vec(),
        };
        let previous = std::mem::replace(self, Self::from_json::<T>(json)?);
        Ok(previous.tag != self.tag)
    }
}

/// Returns the volatile and the stable fields of an object.
fn split<T: Polled>(json: &[u8]) -> serde_json::Result<(Fields<'_>, Fields<'_>)> {
    let fields: Fields<'_> = serde_json::from_slice(json)?;
    Ok(fields.into_iter().partition(|(name, _)| T::VOLATILE.contains(name)))
}

fn digest(fields: &Fields<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (name, value) in fields {
        (name, value.get()).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    impl Polled for Value {
        const VOLATILE: &[&str] = &["load", "usage"];
    }

    #[test]
    fn a_reply_omits_the_parts_that_the_poller_has() {
        let mut copy = Revision::default();
        for (value, expected) in [
            (json!({ "load": 1, "ranges": [1] }), r#"{"load":1,"ranges":[1]}"#),
            (json!({ "load": 1, "ranges": [1] }), "[]"),
            (json!({ "load": 2, "ranges": [1], "usage": 0.1 }), r#"[{"load":2,"usage":0.1}]"#),
            (json!({ "load": 2, "ranges": [1], "usage": 0.1 }), "[]"),
            (json!({ "ranges": [1] }), "[{}]"),
            (json!({ "ranges": [2] }), r#"{"ranges":[2]}"#),
        ] {
            let known = Tag::parse(copy.tag().to_string().as_bytes()).unwrap();
            let reply = Revision::of(&value).unwrap().reply(known);
            assert_eq!(reply, expected);
            assert_eq!(copy.update::<Value>(&reply).unwrap(), reply != UNCHANGED);
            assert_eq!(serde_json::from_slice::<Value>(copy.json()).unwrap(), value);
        }
    }

    #[test]
    fn a_repeated_or_malformed_reply_changes_nothing() {
        let original = Revision::of(&json!({ "load": 1 })).unwrap();
        let mut copy = original.clone();
        assert!(!copy.update::<Value>(original.json()).unwrap());
        for reply in ["", "7", "[", "[7]", "[{},{}]"] {
            copy.update::<Value>(reply.as_bytes()).unwrap_err();
            assert_eq!(copy, original);
        }
        Revision::default().update::<Value>(b"[{}]").unwrap_err();
    }
}
