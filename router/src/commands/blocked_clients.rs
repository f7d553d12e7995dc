//! Shell. The blocked clients of all data threads, for INFO and CLIENT UNBLOCK.

use std::collections::BTreeMap;
use std::task::Waker;

use parking_lot::Mutex;
use resp::Command;
use resp::commands::arity_error;
use resp::redis::{CommandResult, NOT_AN_INTEGER, Reply, parse_integer};

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

#[derive(Debug)]
struct Entry {
    waker: Waker,
    /// The reply that CLIENT UNBLOCK has chosen.
    reply: Option<Reply>,
}

/// The blocked clients, by ID.
#[derive(Debug, Default)]
pub(crate) struct BlockedClients(Mutex<BTreeMap<u64, Entry>>);

impl BlockedClients {
    pub(crate) fn count(&self) -> u64 {
        self.0.lock().len() as u64
    }

    /// Marks a client as blocked. Returns its reply if it has been told to stop waiting.
    pub(crate) fn poll(&self, id: u64, waker: &Waker) -> Option<Reply> {
        let mut clients = self.0.lock();
        clients
            .entry(id)
            .or_insert_with(|| Entry { waker: waker.clone(), reply: None })
            .reply
            .take()
    }

    pub(crate) fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    /// Executes CLIENT UNBLOCK.
    pub(crate) fn unblock(&self, command: &Command) -> CommandResult {
        let reply = match command.len() {
            3 => Reply::NullArray,
            4 if command.arg_is(3, "TIMEOUT") => Reply::NullArray,
            4 if command.arg_is(3, "ERROR") => Reply::Error(UNBLOCKED.into()),
            4 => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
            _ => return Err(arity_error("client|unblock").into()),
        };
        let id = command.arg(2).and_then(parse_integer).ok_or(NOT_AN_INTEGER)?;
        let mut clients = self.0.lock();
        let Some(entry) = u64::try_from(id).ok().and_then(|id| clients.get_mut(&id)) else {
            return Ok(Reply::flag(false));
        };
        entry.reply = Some(reply);
        entry.waker.wake_by_ref();
        Ok(Reply::flag(true))
    }
}
