//! Pure. What a node knows of a connection beside what every client says of itself: whether it is
//! a router's, and which points are refused on it.

use std::cell::Cell;
use std::time::Duration;

use resp::commands::Id;
use resp::redis::{Outcome, PasswordCheck, Session as ClientSession};
use resp::{Command, Protocol};
use ring::{RangeSet, RingRange};

/// The longest list of refused ranges that a connection keeps; past it the whole ring is refused.
const MAX_MARKS: usize = 64;

/// One connection to this node.
#[derive(Clone, Debug)]
pub struct Session {
    /// The state that Redis keeps for a connection.
    pub client: ClientSession,
    /// The client is a router: what cannot run now is refused, not held.
    pub is_router: bool,
    /// How replies are encoded if it is one.
    router_protocol: Protocol,
    /// Points that this router's commands are refused on until it resumes them.
    marks: RangeSet,
    /// A time by which all commands read so far had arrived; noted only without a lease.
    pub arrived: Cell<Option<Duration>>,
}

impl Session {
    /// The session of a client that has not identified itself as a router.
    pub fn new(client: ClientSession) -> Self {
        Self {
            client,
            is_router: false,
            router_protocol: Protocol::Resp2WithMaps,
            marks: RangeSet::default(),
            arrived: Cell::new(None),
        }
    }

    /// How replies are encoded.
    #[inline]
    pub const fn protocol(&self) -> Protocol {
        if self.is_router { self.router_protocol } else { self.client.protocol() }
    }

    /// Whether the client's password is still to come.
    #[inline]
    pub const fn is_locked(&self) -> bool {
        self.client.is_locked()
    }

    /// The client has shown that it is a router of this cluster.
    pub fn greet_router(&mut self, reads_resp3: bool) {
        self.client.unlock();
        self.is_router = true;
        self.router_protocol =
            if reads_resp3 { Protocol::Resp3WithResp2Nulls } else { Protocol::Resp2WithMaps };
    }

    /// Answers a command of kind `Connection`; passwords are checked by `check`.
    pub fn answer(
        &mut self,
        id: Id,
        command: &Command,
        now_ms: u64,
        check: impl FnOnce(&[u8]) -> PasswordCheck,
    ) -> Outcome {
        if id == Id::Reset {
            self.is_router = false;
            self.marks = RangeSet::default();
        }
        self.client.answer(id, command, now_ms, check)
    }

    /// The points on which this router's commands are rejected.
    #[inline]
    pub const fn marks(&self) -> &RangeSet {
        &self.marks
    }

    /// Rejects this router's commands on the range until it resumes them.
    pub fn mark(&mut self, range: RingRange) {
        self.marks = self.marks.union(&range.into());
        if self.marks.len() > MAX_MARKS {
            self.marks = RangeSet::full();
        }
    }

    /// Accepts this router's commands on the range again.
    pub fn resume(&mut self, range: RingRange) {
        self.marks = self.marks.subtract(&range.into());
    }
}
