//! Pure. The status of balancing by size and load.

use std::fmt;

use serde::{Deserialize, Serialize};
use shard_api::KeyName;

/// The state of balancing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceStatus {
    /// The ID of the last request whose tokens have been chosen. Its data may still be moving.
    pub completed_request: Option<String>,
    /// Whether the shards have been uneven for a minute, and a balance would help.
    #[serde(default)]
    pub is_advised: bool,
    /// The slots that no placement can balance, as of the last measurement.
    pub oversized_slots: Vec<OversizedSlot>,
}

/// A slot that alone exceeds a shard's fair share. All keys of a slot stay on one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OversizedSlot {
    /// The slot's number: the first six hexadecimal digits of its points.
    pub slot: String,
    /// The shard that has it.
    pub shard: String,
    /// What it has too much of.
    pub excess: Excess,
    /// The colocated database that lies in the slot, if one does.
    pub colocated_database: Option<u8>,
    /// One of its keys. This is user data, so it is left out of the text.
    pub example: Option<KeyName>,
}

/// The respect in which a slot exceeds a shard's fair share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Excess {
    /// Its bytes on disk.
    Size,
    /// Its rate of commands.
    Load,
}

impl fmt::Display for OversizedSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { slot, shard, .. } = self;
        let (subject, remedy) = match self.colocated_database {
            Some(database) => (format!("Colocated database {database}"), "several databases"),
            None => (format!("Slot {slot}"), "several keys or hash tags"),
        };
        let adjective = if self.excess == Excess::Size { "large" } else { "busy" };
        write!(
            f,
            "{subject} on {shard} is too {adjective} for the shards to be balanced. Adding shards \
             does not help; split it across {remedy}."
        )
    }
}
