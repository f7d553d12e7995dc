//! Pure. A shard's per-connection state: the usual Redis session, whether the peer is a router, and
//! which ranges are blocked for that router. After a rejection, a range stays blocked so that later
//! pipelined commands cannot overtake the rejected one.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use receipts::SessionId;
use resp::commands::Id;
use resp::redis::{CommandResult, PasswordCheck, Reply, Session as ClientSession, is_refusal};
use resp::{Command, Protocol};
use ring::{Point, RangeSet, RingRange};
use router_protocol::{Header, Hello, RequestContext};

/// Maximum number of blocked ranges per connection. Above it, the whole ring is blocked. Each slot
/// in which a command waits for a lock takes one.
const MAX_BLOCKED_RANGES: usize = 1_024;
/// Maximum number of stopped pipelines per connection. Above it, the whole ring is blocked.
const MAX_STOPPED_PIPELINES: usize = 1_024;

/// The state of one connection to this shard.
#[derive(Clone, Debug)]
pub struct ShardSession {
    /// The standard Redis connection state.
    pub client: ClientSession,
    /// Whether the peer is a router. A router's command that cannot run yet is rejected, not held.
    pub is_router: bool,
    /// The largest reply that the router can pass on, in bytes. Other peers have no such limit.
    pub max_reply_bytes: usize,
    /// Whether that is only the least that the router accepts, which protects writes. Reads are
    /// then left to the router.
    pub is_reply_limit_assumed: bool,
    /// Whether that router accepts replies out of turn.
    pub numbers_replies: bool,
    /// Whether that router accepts the reports of scripts.
    pub wants_reports: bool,
    /// The pattern of the keys whose writes it wants in them.
    pub audited_keys: Option<Bytes>,
    /// The size of the largest request that the connection has room to park, in bytes.
    pub parking_bytes: usize,
    /// The session under which that router's writes get receipts, once it has opened one.
    pub receipts: Option<SessionId>,
    /// How many requests have been decoded.
    pub n_requests: u64,
    /// The number of the request that is running, counted from 0.
    pub request_number: u64,
    /// The header of that request.
    pub header: Option<Header>,
    /// Whether a request without a header may use the JSON commands.
    has_documents: bool,
    /// Ranges in which this router's commands are rejected until it sends RINGKV.RESUME.
    blocked_ranges: RangeSet,
    /// The clients of this router that may not have seen the failure of a request, each with the
    /// first point of that request's slot.
    stopped_pipelines: BTreeSet<(u64, Point)>,
    /// An upper bound on the arrival time of the buffered commands, set only while the leader has
    /// no lease. They may run once a quorum has confirmed the leader after this time.
    pub arrived_by: Cell<Option<Duration>>,
}

impl ShardSession {
    /// Creates a session for a client that has not identified itself as a router.
    pub fn new(client: ClientSession) -> Self {
        Self {
            client,
            is_router: false,
            max_reply_bytes: usize::MAX,
            is_reply_limit_assumed: false,
            numbers_replies: false,
            wants_reports: false,
            audited_keys: None,
            parking_bytes: 0,
            receipts: None,
            n_requests: 0,
            request_number: 0,
            header: None,
            has_documents: true,
            blocked_ranges: RangeSet::default(),
            stopped_pipelines: BTreeSet::new(),
            arrived_by: Cell::new(None),
        }
    }

    /// Hides the JSON commands, unless the header of a request says that they are on.
    #[must_use]
    pub const fn without_documents(mut self) -> Self {
        self.has_documents = false;
        self
    }

    /// Whether the running request may use the JSON commands.
    #[inline]
    pub fn has_documents(&self) -> bool {
        self.header.as_ref().map_or(self.has_documents, |header| header.has_documents)
    }

    /// Whether the running request, which is `command`, may wait in the shard while others pass it.
    pub fn may_park(&self, command: &Command) -> bool {
        self.numbers_replies && command.raw().len() <= self.parking_bytes
    }

    /// The protocol in which replies are encoded.
    #[inline]
    pub const fn protocol(&self) -> Protocol {
        if self.is_router { Protocol::Resp3WithResp2Nulls } else { self.client.protocol() }
    }

    /// Whether the client still has to authenticate.
    #[inline]
    pub const fn is_locked(&self) -> bool {
        self.client.is_locked()
    }

    /// A request's header, or else one for the database that the connection has selected.
    #[inline]
    pub fn header_or_default(&self, header: Option<Header>) -> Header {
        header.unwrap_or_else(|| Header::new(RequestContext::anonymous(self.client.database())))
    }

    /// Marks the peer as an authenticated router of this cluster.
    pub fn authenticate_router(&mut self, hello: &Hello<'_>) {
        self.client.unlock();
        self.max_reply_bytes = hello.reply_limit();
        self.is_reply_limit_assumed = hello.max_reply_bytes.is_none();
        self.numbers_replies = hello.numbers_replies;
        self.wants_reports = hello.audited_keys.is_some();
        self.audited_keys =
            hello.audited_keys.filter(|pattern| !pattern.is_empty()).map(Bytes::copy_from_slice);
        self.is_router = true;
    }

    /// Executes a command of kind `Connection`, using `check` to verify passwords.
    pub fn execute(
        &mut self,
        id: Id,
        command: &Command,
        now_ms: u64,
        check: impl FnOnce(&[u8], &[u8]) -> PasswordCheck,
    ) -> CommandResult {
        if id == Id::Reset {
            self.is_router = false;
            self.numbers_replies = false;
            self.blocked_ranges = RangeSet::default();
        }
        self.client.execute(id, command, now_ms, check)
    }

    /// The ranges in which the running request is rejected. There are none for a request that runs
    /// alone, because no rejected command of its client can be in flight.
    #[inline]
    pub fn blocked_ranges(&self) -> &RangeSet {
        static NONE: LazyLock<RangeSet> = LazyLock::new(RangeSet::default);
        let is_alone = self.header.as_ref().is_some_and(|header| header.is_alone);
        if is_alone { &NONE } else { &self.blocked_ranges }
    }

    /// Rejects this router's commands on the range until the router sends RINGKV.RESUME.
    pub fn block(&mut self, range: RingRange) {
        self.blocked_ranges = self.blocked_ranges.union(&range.into());
        if self.blocked_ranges.len() > MAX_BLOCKED_RANGES {
            self.blocked_ranges = RangeSet::full();
        }
    }

    /// [Stops the pipeline](Self::stop_pipeline) if this reply to the running request is a refusal.
    #[inline]
    pub fn heed_refusal(&mut self, reply: &Reply) {
        if matches!(reply, Reply::Error(text) if is_refusal(text.as_bytes())) {
            self.stop_pipeline();
        }
    }

    /// Keeps the commands that a client has pipelined behind the running request from running.
    #[cold]
    pub fn stop_pipeline(&mut self) {
        let Some(header) = self.header.filter(|it| self.is_router && !it.is_alone) else { return };
        self.stopped_pipelines.insert((header.context.client, header.point.slot().start()));
        if self.stopped_pipelines.len() > MAX_STOPPED_PIPELINES {
            self.stopped_pipelines.clear();
            self.block(RingRange::FULL);
        }
    }

    /// Blocks the slot of the running request if that is in a [stopped](Self::stop_pipeline)
    /// pipeline. A slot is blocked no earlier, because that delays all of the router's clients.
    #[inline]
    pub fn check_pipeline(&mut self) {
        if !self.stopped_pipelines.is_empty() {
            self.block_if_stopped();
        }
    }

    #[cold]
    fn block_if_stopped(&mut self) {
        let Some(Header { context, point, is_independent, is_alone, .. }) = self.header else {
            return;
        };
        let own = (context.client, Point::MIN)..=(context.client, Point(u128::MAX));
        if is_independent || is_alone {
            // The client has had all its replies.
            self.stopped_pipelines.extract_if(own, |_| true).for_each(drop);
        } else if point == Point::MIN {
            // A part of a split command names no point, and may have keys in any slot.
            let stopped = Vec::from_iter(self.stopped_pipelines.extract_if(own, |_| true));
            stopped.into_iter().for_each(|(_, start)| self.block(start.slot()));
        } else if self.stopped_pipelines.remove(&(context.client, point.slot().start())) {
            self.block(point.slot());
        }
    }

    /// Accepts this router's commands on the range again.
    pub fn resume(&mut self, range: RingRange) {
        self.blocked_ranges = self.blocked_ranges.subtract(&range.into());
    }
}
