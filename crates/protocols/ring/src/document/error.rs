//! Pure. The errors of the ring document.

use super::{
    MAX_CHOSEN_TOKENS, MAX_DEAD, MAX_EPOCH, MAX_MEMBERS, MAX_NAME_BYTES, MAX_VIRTUAL_NODES,
    NEWEST_FORMAT,
};
use crate::{CANDIDATES, TagMigration};

/// An invalid ring document, or a change that the document does not allow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum DocumentError {
    #[error("the ring document is not readable: {0}")]
    Unreadable(String),
    #[error(
        "the ring document has format {0}, this version of ringkv reads formats up to \
         {NEWEST_FORMAT}: start the version that wrote it"
    )]
    UnknownFormat(u32),
    #[error(
        "the {what} of a ring document must be 32 lower-case hexadecimal digits, not `{value}`"
    )]
    InvalidId { what: &'static str, value: String },
    #[error(
        "the {what} {value} is out of range: the maximum is {MAX_EPOCH}, and epochs start at 1"
    )]
    Number { what: &'static str, value: u64 },
    #[error("a shard must have 1 to {MAX_VIRTUAL_NODES} virtual nodes, not {0}")]
    VirtualNodes(u16),
    #[error("a ring must have 1 to {MAX_MEMBERS} shards, not {0}")]
    MemberCount(usize),
    #[error("at most {MAX_MEMBERS} shards can leave at a time, not {0}")]
    LeaverCount(usize),
    #[error("a ring document can list at most {MAX_DEAD} dead shards, not {0}")]
    DeadCount(usize),
    #[error(
        "invalid shard name `{0}`: use 1 to {MAX_NAME_BYTES} letters, digits, `-`, `_` and `.`, \
         starting with a letter or digit"
    )]
    InvalidName(String),
    #[error("shard {0} is already in the ring")]
    AlreadyMember(String),
    #[error("shard {0} is not in the ring")]
    NotAMember(String),
    #[error("{name} must have {expected} salts, each below {CANDIDATES}; it has {found}")]
    Salts { name: String, expected: usize, found: usize },
    #[error(
        "the volume {incarnation} of {name} has been declared lost and cannot serve again: \
         start the shard with an empty volume"
    )]
    Dead { name: String, incarnation: String },
    #[error("the last shard cannot leave the ring")]
    LastMember,
    #[error("shards cannot be added or removed until the ring has finished bootstrapping")]
    Bootstrapping,
    #[error("a ring document of format {format} cannot have the tag migration {found:?}")]
    TagMigration { format: u32, found: Option<TagMigration> },
    #[error("a ring document of format {0} cannot have colocated or closed databases")]
    Colocation(u32),
    #[error("a ring document of format {0} cannot have the field `restoring`")]
    RestoringField(u32),
    #[error("a ring document of format {0} cannot have chosen tokens")]
    ChosenTokens(u32),
    #[error("a ring can have at most {MAX_CHOSEN_TOKENS} chosen tokens, not {0}")]
    TokenCount(usize),
    #[error("the chosen tokens do not give every member exactly its ranges")]
    Assignment,
}
