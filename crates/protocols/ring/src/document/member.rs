//! Pure. The entries of a ring document: member shards and dead shards.

use serde::{Deserialize, Serialize};

/// A shard in the ring document.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The shard's name, which is never a network address.
    pub name: String,
    /// The incarnation of the shard's volume, as 32 hexadecimal digits.
    pub incarnation: String,
    /// The salt of each token, stored in JSON as one digit each. Empty with classic placement,
    /// and if the tokens were chosen.
    #[serde(default, with = "salts", skip_serializing_if = "Vec::is_empty")]
    pub salts: Vec<u8>,
    /// Tokens that were chosen by measured size and load, in place of the hashed ones. Each is the
    /// number of the slot that starts there, stored in JSON as six hexadecimal digits.
    #[serde(default, with = "slots", skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<u32>,
}

impl Member {
    /// Whether this member has the given name and incarnation.
    #[must_use]
    pub fn is(&self, name: &str, incarnation: &str) -> bool {
        self.name == name && self.incarnation == incarnation
    }
}

/// Serializes salts as a string of digits.
mod salts {
    use serde::{Deserialize, Deserializer, Serializer};

    #[allow(clippy::ptr_arg)]
    pub(super) fn serialize<S: Serializer>(salts: &Vec<u8>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&salts.iter().map(u8::to_string).collect::<String>())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let digit = |byte: u8| byte.checked_sub(b'0').filter(|digit| *digit < crate::CANDIDATES);
        String::deserialize(from)?.bytes().map(digit).collect::<Option<_>>().ok_or_else(|| {
            serde::de::Error::custom(format!("salts must be digits below {}", crate::CANDIDATES))
        })
    }
}

/// Serializes slot numbers as one string.
mod slots {
    use serde::{Deserialize, Deserializer, Serializer};

    const DIGITS: usize = 6;

    pub(super) fn serialize<S: Serializer>(slots: &[u32], to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&slots.iter().map(|slot| format!("{slot:0DIGITS$x}")).collect::<String>())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u32>, D::Error> {
        let slot = |digits: &[u8]| {
            let append = |slot: u32, digit: &u8| Some(slot << 4 | char::from(*digit).to_digit(16)?);
            digits.iter().try_fold(0, append).filter(|_| digits.len() == DIGITS)
        };
        let text = String::deserialize(from)?;
        text.as_bytes().chunks(DIGITS).map(slot).collect::<Option<_>>().ok_or_else(|| {
            serde::de::Error::custom(format!("tokens must have {DIGITS} hexadecimal digits each"))
        })
    }
}

/// A shard whose volume has been declared lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeadShard {
    /// The shard's name.
    pub name: String,
    /// The incarnation of the lost volume, as 32 hexadecimal digits.
    pub incarnation: String,
    /// Whether all of its ranges have new owners. Once they do, this entry no longer allows the
    /// coordinator to give up any range as lost.
    #[serde(default)]
    pub settled: bool,
}
