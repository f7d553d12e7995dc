//! Pure. Runs the requests that consist of several steps: EXEC, scripts, and attempts at blocking
//! commands.
//!
//! They work on a [`Backend`]. A shard implements it on its own records. For keys on several
//! shards, a router runs a [`Rehearsal`], whose backend works on copies.

mod attempt;
mod backend;
mod call;
mod exec;
mod keyless;
mod libraries;
mod limits;
mod local_interpreter;
mod rehearsal;
mod request;
mod script;
mod supervisor;
mod time_limit;
mod user_rules;

pub use attempt::{Found, attempt};
pub use backend::Backend;
pub use call::{Call, collect_keys, may_be_rival, role_of, suits_part, uses_time};
pub use exec::{exec_abort_reply, run_queued};
pub use libraries::LibrarySource;
pub use limits::{DISK_FULL, Limits, too_many_writes};
pub use rehearsal::{
    Budget, Exchange, Fetch, Finished, Hints, MAX_SKEW_MICROS, Needs, Progress, Rehearsal,
    Responses, Scan, Scanned, Verdict,
};
pub use request::{Body, FullDatabase, Request};
pub use script::Scripts;
pub use supervisor::Supervisor;
pub use time_limit::TimeLimit;
pub use user_rules::attach_rules;
