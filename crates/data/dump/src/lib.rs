//! Pure. Encodes the snapshot of a store as pages of an RDB file. Shards do that for a backup, and
//! a restore does it for the stores that it has rebuilt from an archive.

mod intents;
mod page;
mod state;

pub use intents::apply_intents;
pub use page::{PageError, read_page, read_users};
pub use state::DurableState;
