//! Shell. What each kind of command needs from the shards, and how their replies combine. The data
//! threads do the sending.

pub(crate) mod acl;
pub(crate) mod blocked_clients;
pub(crate) mod blocking;
pub(crate) mod catalog_cache;
pub(crate) mod footprint;
pub(crate) mod functions;
pub(crate) mod marked_read;
pub(crate) mod merge;
pub(crate) mod queued_answers;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod script_history;
pub(crate) mod scripts;
pub(crate) mod spanning;
pub(crate) mod tracking;
pub(crate) mod walk;
pub(crate) mod write_history;
