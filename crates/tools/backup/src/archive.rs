//! Shell. Continuous backup: archives the shards' logs, and rebuilds any point (ADR 58).
//!
//! A [`segment`] is a file with a part of one shard's log, or with a page of its *base*, from which
//! replay starts. The manifest of a restore [`point`] lists the segments that are new since the
//! previous point, and is written last. The [`names`] of the manifests tell what each depends on,
//! so the [`timeline`] of an archive follows from a listing.

mod catalog;
mod damage;
mod follow;
#[cfg(feature = "testing")]
mod fuzzing;
mod history;
mod incomplete;
mod losses;
mod moment;
mod names;
mod parallelism;
mod point;
mod prune;
mod rebuild;
mod recipe;
mod segment;
mod select;
mod selection;
mod timeline;
mod verify;

pub(crate) use catalog::newest_points;
pub use catalog::{Overview, list};
pub use follow::{DEFAULT_INTERVAL, Event, FollowOptions, follow};
#[cfg(feature = "testing")]
pub use fuzzing::fuzz_point;
pub use history::{Effect, History, HistoryQuery, KeyChange, history};
pub use losses::losses;
pub use moment::{Moment, format_time};
pub use names::ArchivePath;
pub use prune::prune;
pub use rebuild::Scratch;
#[cfg(feature = "testing")]
pub use rebuild::pages_of;
pub(crate) use rebuild::rebuild;
pub(crate) use select::{Chosen, Wanted, select};
pub(crate) use selection::Selection;
pub use timeline::{Flush, Interval};
pub use verify::{Verified, verify};

#[cfg(test)]
mod tests;
