//! Shell. What subcommands print: messages, tables, progress and logs.

pub(crate) mod humanize;
pub(crate) mod json_log;
pub(crate) mod logging;
pub(crate) mod problems;
pub(crate) mod progress;
pub(crate) mod reasons;
pub(crate) mod replica_report;
pub(crate) mod terminal;
pub(crate) mod transfer_progress;
