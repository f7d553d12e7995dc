//! Pure. What ACL rules know about a command: its categories, and how it uses each key. The values
//! are those of Redis 8, so that a rule means the same in both.

use super::{CommandSpec, Id};
use crate::Command;

macro_rules! categories {
    ($($category:ident $name:literal,)*) => {
        /// A category of commands. `Slow` is every command that is not `Fast`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Category {
            $(#[doc = concat!("`@", $name, "`")] $category,)*
        }

        impl Category {
            /// All categories, in the order in which Redis lists them.
            pub const ALL: &[Self] = &[$(Self::$category),*];

            /// The name in rules, such as `@read`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$category => concat!("@", $name),)*
                }
            }
        }
    };
}

categories! {
    Keyspace "keyspace", Read "read", Write "write", Set "set", SortedSet "sortedset", List "list",
    Hash "hash", String "string", Bitmap "bitmap", HyperLogLog "hyperloglog", Geo "geo",
    Stream "stream", PubSub "pubsub", Admin "admin", Fast "fast", Slow "slow", Blocking "blocking",
    Dangerous "dangerous", Connection "connection", Transaction "transaction",
    Scripting "scripting", Json "json",
}

impl Category {
    /// The name without its `@`.
    pub fn name(self) -> &'static str {
        self.as_str().trim_start_matches('@')
    }

    /// Looks up a name without its `@`, ignoring ASCII case.
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name().as_bytes().eq_ignore_ascii_case(name))
    }
}

/// The categories of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Categories(u32);

impl Categories {
    pub(super) const fn of(mut categories: &[Category]) -> Self {
        let mut bits = 0;
        while let [category, rest @ ..] = categories {
            bits |= 1 << *category as u32;
            categories = rest;
        }
        let is_fast = Self(bits).contains(Category::Fast);
        Self(if is_fast { bits } else { bits | 1 << Category::Slow as u32 })
    }

    /// Whether the command is in this category.
    pub const fn contains(self, category: Category) -> bool {
        self.0 & 1 << category as u32 != 0
    }

    /// Iterates over the categories.
    pub fn iter(self) -> impl Iterator<Item = Category> {
        Category::ALL.iter().copied().filter(move |category| self.contains(*category))
    }
}

/// What a command needs of a key, or what a pattern grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPermission {
    /// Either of the others, for a command that reveals only a type, a size or an existence.
    Any = 0,
    /// Reading the value.
    R = 1,
    /// Changing the value without learning it.
    W = 2,
    /// Both.
    RW = 3,
}

impl KeyPermission {
    /// Whether a pattern with this permission satisfies a command that needs `other`.
    #[inline]
    pub const fn includes(self, other: Self) -> bool {
        self as u8 & other as u8 == other as u8
    }

    pub(super) const fn union(self, other: Self) -> Self {
        match (self.includes(other), other.includes(self)) {
            (true, _) => self,
            (_, true) => other,
            _ => Self::RW,
        }
    }
}

impl CommandSpec {
    /// What the command needs of its key with this index, unless an option changes that.
    #[inline]
    pub fn key_permission(&self, index: usize) -> KeyPermission {
        let listed = self.key_permissions.get(index).or(self.key_permissions.last());
        listed.copied().unwrap_or(KeyPermission::RW)
    }

    /// What `command` needs of its key with this index.
    #[inline]
    pub fn key_permission_in(&self, command: &Command, index: usize) -> KeyPermission {
        match self.id {
            Id::Set if (3..command.len()).any(|at| command.arg_is(at, "GET")) => KeyPermission::RW,
            Id::BitField if only_reads_fields(command) => KeyPermission::R,
            _ => self.key_permission(index),
        }
    }
}

fn only_reads_fields(bitfield: &Command) -> bool {
    let mut position = 2;
    while position < bitfield.len() {
        position += match position {
            at if bitfield.arg_is(at, "GET") => 3,
            at if bitfield.arg_is(at, "OVERFLOW") => 2,
            _ => return false,
        };
    }
    position == bitfield.len()
}

/// Whether SORT or `SORT_RO` reads further keys, whose names depend on the elements.
pub fn sorts_by_other_keys(sort: &Command) -> bool {
    (3..sort.len()).any(|position| {
        (sort.arg_is(position - 1, "BY") || sort.arg_is(position - 1, "GET"))
            && sort.arg(position).is_some_and(|word| word.contains(&b'*'))
    })
}
