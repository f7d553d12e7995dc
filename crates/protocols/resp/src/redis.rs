//! Pure. Redis behavior that shards and routers share: replies, per-connection state, transactions,
//! server commands such as INFO, CONFIG and COMMAND, and the parsing of patterns and cursors.

mod acl;
mod arguments;
mod blocking;
mod connection;
mod cursor;
mod data_type;
mod discovery;
mod double;
mod errors;
mod functions;
mod info;
mod introspection;
mod latency;
mod login;
mod markers;
mod modules;
mod namespace;
mod notifications;
mod publishing;
mod pubsub;
mod reply;
mod scan;
mod script_cache;
mod server;
mod server_info;
mod slow_log;
mod subcommands;
mod timeout;
mod transaction;
mod unlisted;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub use crate::glob::Glob;
pub use crate::number::parse_integer;
pub use crate::refusal::{Refusal, has_undeclared_keys, is_bare_refusal};
pub use acl::execute_acl;
pub use blocking::{Awaited, Blocking, latest_id_arguments};
pub use connection::{
    ConnectionStatus, DATABASES, NO_PASSWORD, Session, limits_before_auth, parse_database,
};
pub use cursor::{cursor_at, first_point_with_cursor_of, last_point_with_cursor_of, parse_cursor};
pub use data_type::DataType;
pub use discovery::{
    Announcement, Discovery, DiscoveryConfig, DiscoveryMode, Endpoint, InvalidEndpoint,
    check_not_sentinel_event, key_slot,
};
pub use double::format_double;
pub use errors::{
    ErrorKind, NO_SUCH_KEY, NOT_AN_INTEGER, OUTCOME_UNKNOWN, RESTORING, SYNTAX_ERROR, TLS_REQUIRED,
    TOO_MANY_CLIENTS, is_refusal, is_refusal_frame,
};
pub use functions::{
    Catalog, Function, FunctionReference, Library, MAX_CATALOG_BYTES, MAX_LIBRARY_BYTES,
    NO_SUCH_FUNCTION, SCRIPT_FLAGS, is_function_call,
};
pub use info::lists_command_stats;
pub use latency::LatencyMonitor;
pub use login::{DEFAULT_USER, Origin, PasswordCheck, User};
pub use markers::{
    FUNCTIONS_KEY, LINEAGE_PREFIX, MARKER_DATABASE, MARKER_KEY, MARKER_PREFIX, USERS_KEY,
};
pub use modules::{JSON_DOCUMENTS, is_json_name, probes_for_json};
pub use namespace::{Audience, Namespace, OwnDatabases};
pub use notifications::{EventClasses, KeyEvent, NOTIFY_KEYSPACE_EVENTS};
pub use publishing::mentions_publish;
pub use pubsub::{
    MatchBudget, Message, SubscriberIndex, Subscribers, SubscriptionChange, Subscriptions, Topic,
    TopicKind,
};
pub use reply::{Reply, ReplySink};
pub use scan::{ScanOptions, parse_count};
pub use script_cache::{
    MAX_SCRIPT_BYTES, SCRIPT_DATABASE, ScriptCache, ScriptSource, Sha, parse_sha, script_digest,
    script_sha, store_script_command,
};
pub use server::{execute_server_command, time_reply};
pub use server_info::{
    CommandLatency, CommandStats, InfoFields, ProcessUsage, Sampler, ServerInfo,
};
pub use slow_log::{
    DEFAULT_SLOW_THRESHOLD_MICROS, MAX_SLOW_COMMANDS, SLOW_THRESHOLD_SETTING, SlowCommand, SlowLog,
};
pub use subcommands::{check_subcommand, subcommand_help};
pub use timeout::{parse_timeout_ms, parse_timeout_seconds};
pub use transaction::{Transaction, WatchedKey, is_answered_by_router, may_be_queued};
pub use unlisted::Unlisted;

/// A reply, or the text of an error reply starting with its code.
pub type CommandResult = Result<Reply, Cow<'static, str>>;

/// The error for a command whose keys may be on different shards. Clients match on its prefix.
pub const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot, so they may \
    live on different shards; connect to a router, or give the keys one hash tag, as in \
    {user7}:name and {user7}:mail";

/// The error for a script or transaction that lists the keys of several shards without a router.
pub const LISTING_NEEDS_COLOCATION: &str = "CROSSSLOT KEYS, SCAN, DBSIZE and RANDOMKEY span all \
    shards; send them outside the script or transaction, or colocate the database with \
    `ringkv local --colocate-db N` or spec.colocatedDatabases";

/// The Redis version that ringkv reports and emulates. Clients use it to select features.
pub const REDIS_VERSION: &str = "7.4.0";
