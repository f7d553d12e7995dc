//! Pure. The model's network. Coordinator requests can be lost, duplicated, reordered and delayed:
//! any request ever sent can be delivered at any time, any number of times. A handoff connection
//! preserves order, but can break after any frame in either direction, and frames from an old
//! connection can still arrive after a new one has opened.

use handoff::invariants::Stored;
use handoff::{Cursor, HandoffId, HandoffTerms, RequestHeader, Shard, SourceState, Version};
use ring::Point;
use shard_api::Change;

/// The maximum number of frames in flight before the source stops sending chunks.
const WINDOW: usize = 2;

/// A coordinator request. It is delivered by shard name, so it may reach a volume that has replaced
/// the intended one. Its header carries the intended incarnation.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Request {
    /// The intended volume. Its name serves as the address.
    pub(crate) to: Shard,
    /// The term of the coordinator that sent it.
    pub(crate) term: u64,
    pub(crate) change: Change,
    /// The request to send once this one is accepted: GIVE follows RECEIVE.
    pub(crate) and_then: Option<Box<Request>>,
}

impl Request {
    pub(crate) fn new(term: u64, (to, change): (Shard, Change)) -> Self {
        Self { to, term, change, and_then: None }
    }

    pub(crate) const fn header(&self) -> RequestHeader {
        RequestHeader { term: self.term, incarnation: self.to.incarnation }
    }
}

/// A message from a source to its target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Frame {
    /// The first frame on each connection, with the source's state.
    Hello(SourceState),
    /// Records, and the cursor that the target has reached once it applies them.
    Chunk(Vec<(Point, Stored)>, Option<Cursor>),
    /// The stream is complete up to this cursor. Also carries the source's version clock.
    End(Cursor, Version),
    /// Requests an immediate decision.
    DecideNow,
    /// The source has recorded GIVEN.
    Given,
    /// The source has recorded DROPPED.
    Dropped,
}

/// A reply from a target to its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reply {
    /// The target has taken ownership through this handoff.
    Yes,
    /// The target has refused the handoff permanently.
    No,
    /// The target has the stream on disk up to this cursor.
    NotYet(Cursor),
    /// The target has recorded the source's final state.
    Settled,
}

/// The state of the target's end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TargetEnd {
    /// The greeting is in flight.
    Pending,
    /// The target reads frames from this connection.
    Current,
    /// The target no longer reads from this connection.
    Closed,
}

/// A connection from a source to its target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Link {
    pub(crate) id: HandoffId,
    /// The index of the source shard.
    pub(crate) source: usize,
    /// The identity that the source expects the target to have.
    pub(crate) target: Shard,
    /// The handoff's parameters, as sent in the greeting.
    pub(crate) terms: HandoffTerms,
    /// Frames in flight to the target.
    pub(crate) frames: Vec<Frame>,
    /// Replies in flight to the source.
    pub(crate) replies: Vec<Reply>,
    /// Whether the source's end is open.
    pub(crate) at_source: bool,
    pub(crate) at_target: TargetEnd,
}

impl Link {
    /// Whether this is the source's current connection for the handoff.
    pub(crate) fn is_of_source(&self, source: usize, id: HandoffId) -> bool {
        self.at_source && self.source == source && self.id == id
    }

    /// Whether the source would see the connection as closed.
    pub(crate) fn is_dead(&self) -> bool {
        self.at_target == TargetEnd::Closed && self.replies.is_empty()
    }

    /// Whether the window has room for another chunk.
    pub(crate) fn has_room(&self) -> bool {
        self.at_target == TargetEnd::Current && self.frames.len() < WINDOW
    }

    /// Whether the target has a frame to read.
    pub(crate) fn is_unread(&self) -> bool {
        self.at_target != TargetEnd::Closed && !self.frames.is_empty()
    }

    fn close_source(&mut self) {
        self.at_source = false;
        self.replies.clear();
    }

    pub(crate) fn close_target(&mut self) {
        self.at_target = TargetEnd::Closed;
        self.frames.clear();
    }
}

/// All connections, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Links(pub(crate) Vec<Link>);

impl Links {
    /// The source's current connection for a handoff.
    pub(crate) fn of_source(&mut self, source: usize, id: HandoffId) -> Option<&mut Link> {
        self.0.iter_mut().find(|link| link.is_of_source(source, id))
    }

    /// The target's current connection for a handoff.
    pub(crate) fn of_target(&mut self, target: &Shard, id: HandoffId) -> Option<&mut Link> {
        self.0.iter_mut().find(|link| {
            link.id == id && link.target == *target && link.at_target == TargetEnd::Current
        })
    }

    pub(crate) fn close_source(&mut self, source: usize, id: HandoffId) {
        let links = self.0.iter_mut().filter(|link| link.source == source && link.id == id);
        links.for_each(Link::close_source);
    }

    /// Closes a stopping shard's end of all its connections.
    pub(crate) fn close_all(&mut self, shard: usize, shard_id: &Shard) {
        self.0.iter_mut().filter(|link| link.source == shard).for_each(Link::close_source);
        self.0.iter_mut().filter(|link| link.target == *shard_id).for_each(Link::close_target);
    }

    /// Drops connections that will never be read. A connection that the source has closed may still
    /// have unread frames. Each handoff keeps the newest `n_stale` of those, and loses the rest.
    pub(crate) fn drop_unused(&mut self, n_stale: usize) {
        self.0.retain(|link| link.at_source || link.is_unread());
        let mut closed: Vec<HandoffId> = Vec::new();
        self.0.reverse();
        self.0.retain(|link| {
            closed.extend((!link.at_source).then_some(link.id));
            link.at_source || closed.iter().filter(|id| **id == link.id).count() <= n_stale
        });
        self.0.reverse();
    }
}
