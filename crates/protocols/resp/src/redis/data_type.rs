//! Pure. The data types as clients see them. Records, RDB values, SCAN, import and the key browser
//! all take their types from this list.

use crate::is_keyword;

/// The type of a key's value, however it is stored or serialized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataType {
    /// A binary string.
    String,
    /// A sequence of strings.
    List,
    /// A set of strings.
    Set,
    /// A set of strings that are ordered by score.
    SortedSet,
    /// A map of fields to values.
    Hash,
    /// A log of entries, with consumer groups.
    Stream,
    /// A JSON document.
    Json,
}

impl DataType {
    /// All types.
    pub const ALL: [Self; 7] = [
        Self::String,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Hash,
        Self::Stream,
        Self::Json,
    ];

    /// Returns the type with this name, in either case.
    pub fn parse(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| is_keyword(name, it.name()))
    }

    /// The name that TYPE reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
            Self::Json => "ReJSON-RL",
        }
    }

    /// The command that takes only a key and returns its length, if the type has one.
    pub const fn length_command(self) -> Option<&'static str> {
        match self {
            Self::String => Some("STRLEN"),
            Self::List => Some("LLEN"),
            Self::Set => Some("SCARD"),
            Self::SortedSet => Some("ZCARD"),
            Self::Hash => Some("HLEN"),
            Self::Stream => Some("XLEN"),
            Self::Json => None,
        }
    }

    /// Whether a value consists of elements, and so can be read and built in parts.
    pub const fn is_collection(self) -> bool {
        match self {
            Self::String | Self::Json => false,
            Self::List | Self::Set | Self::SortedSet | Self::Hash | Self::Stream => true,
        }
    }
}
