//! Pure. The one model of disk space, and the placement of replicas within it (ADR 55).
//!
//! Each host reports its [`Volume`]. An [`Account`] adds the data that is on its way to those
//! reports. A [`Layout`] says where replicas belong, and a [`Placer`] where they can go now.

mod account;
mod layout;
mod placer;
mod volume;

pub use account::{Account, with_margin};
pub use layout::{Layout, Site, Sites};
pub use placer::{Choice, Conditions, Placer, Replicas};
pub use volume::{ALMOST_FULL, MemoryUsage, StoreCosts, Volume, Volumes};
