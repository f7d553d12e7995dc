//! Shell. Imports keys from an RDB file, or from a running Redis, Valkey or Redis Cluster.
//!
//! A live import never replays the source's commands. It scans the source, and uses the replication
//! stream only to learn which keys change. For each such key, it copies the value and the TTL that
//! the source has now. Every step can therefore be repeated, and no RDB version matters.

mod abandon;
mod adopt;
mod behavior;
mod changes;
mod claim;
mod compare;
mod connection;
mod cooldown;
mod copier;
mod cutover;
mod document;
mod error;
mod file;
mod finish;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod heartbeat;
mod keyspec;
mod libraries;
mod live;
mod options;
mod pager;
mod pause;
mod read;
mod scans;
mod selection;
mod server;
mod source;
mod status;
mod stream;
mod streams;
mod summary;
mod survey;
mod unsupported;
mod url;
mod usage;
mod users;
mod verify;
mod wire;

pub use abandon::abandon;
pub use error::Error;
pub use file::{check_file, import_file};
pub use finish::Finish;
pub use options::Options;
pub use pause::Pause;
pub use server::{check_server, import_server};
pub use summary::{Checked, Summary, Unsupported};
pub use survey::{DifferentSetting, Prefix, Size, Survey, User};
pub use url::{SourceUrl, UrlError};
