//! Pure. Consistent hashing on MD5: points, ranges, token placement, owner lookup, the difference
//! between two assignments, and the ring document from which the hash ring is built.

mod count;
mod database_set;
mod diff;
mod digits;
mod distribution;
mod document;
mod hash_tags;
mod key_hash;
mod page;
mod placement;
mod point;
mod range;
mod ring;
mod seal;
mod version;

pub use count::{Count, MIN_LARGE_KEY_BYTES, PartialCount};
pub use database_set::DatabaseSet;
pub use diff::{Move, diff};
pub use digits::InvalidDigits;
pub use distribution::{Distribution, ShardShare};
pub use document::{
    DeadShard, DocumentError, MAX_CHOSEN_TOKENS, MAX_DEAD, MAX_EPOCH, MAX_MEMBERS, MAX_NAME_BYTES,
    MAX_VIRTUAL_NODES, Member, Mode, NEWEST_FORMAT, Phase, Placement, RingDocument, is_valid_name,
};
pub use hash_tags::{HashTags, MIGRATION_PARTS, TagMigration};
pub use key_hash::{KeyHash, SLOTS, colocated_slot, database_of};
pub use page::{PAGE_DATABASE, PageRange};
pub use placement::{CANDIDATES, token};
pub use point::Point;
pub use range::{RangeMap, RangeSet, RingRange};
pub use ring::Ring;
pub use seal::{has_valid_checksum, with_checksum};
pub use version::{ClusterVersion, Feature, InvalidPin, NeedsVersion};
