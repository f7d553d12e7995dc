//! Pure. The requests and responses that workers exchange. Between routers, they travel as JSON.

use std::collections::BTreeMap;

use router_protocol::settings::Record;
use serde::{Deserialize, Serialize};

use super::filter::ClientFilter;
use crate::metrics::users::UserLoad;

/// Maximum size of the reply to CLIENT LIST, in bytes. JSON at most doubles it, which stays within
/// the size of a relayed message.
pub(crate) const MAX_LIST_BYTES: usize = 8_000_000;
/// The memory that a queued request is charged in addition to its content, in bytes.
const REQUEST_OVERHEAD_BYTES: usize = 512;

/// What a worker asks of other workers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Passes a message to one client. The response counts 1 if the client has accepted it.
    Deliver { client: u64, message: ClientMessage },
    /// Describes the matching clients.
    List(ClientFilter),
    /// Disconnects and counts the matching clients. The caller first gets its reply.
    Kill { filter: ClientFilter, caller: u64 },
    /// Starts or continues to send all commands to a monitor. The response counts the workers that
    /// have failed to do so.
    Monitor { client: u64 },
    /// Aborts and counts the long scripts of transactions, or only those of one user.
    KillScripts { user: Option<u32> },
    /// Stops the forwarded requests of these clients. It needs cluster version 0.6.
    CancelClients(Vec<u64>),
    /// Empties the script cache.
    FlushScripts,
    /// Merges these settings into the router's. Needs cluster version 0.6.
    Settings(Record),
    /// Before that, sets `slowlog-log-slower-than`, in microseconds.
    SetSlowThreshold(i64),
    /// Asks for the load of each user.
    Users,
    /// Applies this record of the stored users. Needs cluster version 0.6.
    StoredUsers(String),
    /// Counts the workers whose users file has no line for this name.
    LacksUser(String),
    /// Says that the sending router is stopping, and has no clients left.
    Leave,
}

/// A message for the worker of one client.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ClientMessage {
    /// Has no effect, and so only tells whether the client is connected.
    Probe,
    /// Ends the client's blocking command, with an error or as if it had timed out.
    Unblock { is_error: bool },
    /// Encoded output of MONITOR.
    MonitorLines(String),
    /// Another client's invalidation of these keys, or of all. It is accepted in any state.
    Invalidate(Option<Vec<Vec<u8>>>),
}

impl Request {
    /// The client whose worker gets the request, or `None` if all workers do.
    pub(super) const fn client(&self) -> Option<u64> {
        if let Self::Deliver { client, .. } = self { Some(*client) } else { None }
    }

    /// The approximate memory that the request takes in a mailbox, in bytes.
    pub(super) fn n_bytes(&self) -> usize {
        let content_bytes = match self {
            Self::Deliver { message, .. } => message.n_bytes(),
            Self::List(filter) | Self::Kill { filter, .. } => filter.n_bytes(),
            Self::CancelClients(clients) => size_of_val(clients.as_slice()),
            Self::StoredUsers(record) => record.len(),
            _ => 0,
        };
        REQUEST_OVERHEAD_BYTES + content_bytes
    }
}

impl ClientMessage {
    fn n_bytes(&self) -> usize {
        match self {
            Self::Probe | Self::Unblock { .. } => 0,
            Self::MonitorLines(lines) => lines.len(),
            Self::Invalidate(keys) => {
                keys.iter().flatten().map(|key| size_of_val(key) + key.len()).sum()
            }
        }
    }
}

/// The merged responses of any number of workers.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Response {
    /// What is counted depends on the request.
    pub(crate) count: usize,
    /// The lines of CLIENT LIST. `None` once they have exceeded [`MAX_LIST_BYTES`].
    pub(crate) lines: Option<String>,
    /// Whether some worker has not responded. It may still have executed the request.
    pub(crate) is_partial: bool,
    /// The answer to [`Request::Users`], by the ID of the user.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) users: BTreeMap<u32, UserLoad>,
}

impl Default for Response {
    fn default() -> Self {
        Self::count(0)
    }
}

impl Response {
    pub(crate) const fn count(count: usize) -> Self {
        Self { count, lines: Some(String::new()), is_partial: false, users: BTreeMap::new() }
    }

    /// Stands in for a response that has not arrived.
    pub(super) fn missing() -> Self {
        Self { is_partial: true, ..Self::default() }
    }

    /// Appends lines, or drops all of them if they exceed the limit.
    pub(crate) fn push_lines(&mut self, more: &str) {
        self.lines.take_if(|lines| lines.len() + more.len() > MAX_LIST_BYTES);
        if let Some(lines) = &mut self.lines {
            lines.push_str(more);
        }
    }

    pub(crate) fn merge(mut self, other: &Self) -> Self {
        self.count = self.count.saturating_add(other.count);
        self.is_partial |= other.is_partial;
        other.users.iter().for_each(|(user, load)| self.users.entry(*user).or_default().add(load));
        match &other.lines {
            Some(lines) => self.push_lines(lines),
            None => self.lines = None,
        }
        self
    }

    /// The outcome of a [`Request::Deliver`].
    pub(crate) const fn receipt(&self) -> Receipt {
        match (self.count, self.is_partial) {
            (1.., _) => Receipt::Delivered,
            (0, false) => Receipt::NoSuchClient,
            (0, true) => Receipt::Unknown,
        }
    }
}

/// The outcome of sending a message to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receipt {
    Delivered,
    /// No client with this ID is connected, or it is not in a state to accept the message.
    NoSuchClient,
    /// The message may or may not have arrived: its router is unreachable, or a mailbox is full.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_exceeds_the_limit_stays_too_long() {
        let lines = |n_bytes| Response { lines: Some("x".repeat(n_bytes)), ..Response::count(1) };
        let full = lines(1).merge(&lines(MAX_LIST_BYTES - 1));
        assert_eq!(full.lines.as_ref().map(String::len), Some(MAX_LIST_BYTES));
        let too_long = full.merge(&lines(1));
        assert_eq!(lines(1).merge(&too_long), Response { lines: None, ..Response::count(4) });
    }
}
