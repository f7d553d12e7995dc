//! Pure. What is on its way. Requests of coordinators may be lost, doubled, overtaken and come
//! arbitrarily late: whatever was sent can be delivered at any time, any number of times. The
//! connection of a handoff keeps its order, and may break after any frame in either direction; what
//! a source had sent on an older one can still come after a newer one was opened.

use handoff::invariants::Stored;
use handoff::{Cursor, HandoffId, Head, Server, SourceState, Terms, Version};
use ring::Point;
use shard_api::Change;

/// Frames on a connection at most, but for what ends a stream.
const WINDOW: usize = 2;

/// A request that was sent. It goes to an address, so to whatever volume is there by then; its head
/// names the one that it is for.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Request {
    /// The volume that it is for; its name is the address.
    pub(crate) to: Server,
    /// The term of the coordinator that sent it.
    pub(crate) term: u64,
    pub(crate) change: Change,
    /// What the coordinator asks of another node once this is accepted: GIVE comes after RECEIVE.
    pub(crate) and_then: Option<Box<Request>>,
}

impl Request {
    pub(crate) fn new(term: u64, (to, change): (Server, Change)) -> Self {
        Self { to, term, change, and_then: None }
    }

    pub(crate) const fn head(&self) -> Head {
        Head { term: self.term, incarnation: self.to.incarnation }
    }
}

/// What a source says.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Frame {
    /// The first on each connection: how the source stands.
    Hello(SourceState),
    /// Records, and what has been sent all of with them.
    Piece(Vec<(Point, Stored)>, Option<Cursor>),
    /// The stream is complete up to this cursor.
    End(Cursor, Version),
    /// Decide at once.
    DecideNow,
    /// GIVEN is recorded.
    Given,
    /// DROPPED is recorded.
    Dropped,
}

/// What a target answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Answer {
    /// It owns the ranges by this handoff.
    Yes,
    /// It never will.
    No,
    /// It has this much on disk.
    NotYet(Cursor),
    /// It has recorded what it was told.
    Settled,
}

/// How the target's end of a connection is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TargetEnd {
    /// The greeting is on its way.
    Pending,
    /// The target takes frames from it.
    Current,
    /// Nothing is taken from it any more.
    Closed,
}

/// One connection of a source to its target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Link {
    /// Of which handoff.
    pub(crate) id: HandoffId,
    /// The source, an index into the nodes.
    pub(crate) source: usize,
    /// The target, as the source knows it.
    pub(crate) target: Server,
    /// The terms as the greeting names them to the target.
    pub(crate) terms: Terms,
    /// Sent and not taken.
    pub(crate) frames: Vec<Frame>,
    /// Answered and not heard.
    pub(crate) answers: Vec<Answer>,
    /// Whether the source still listens.
    pub(crate) at_source: bool,
    /// The other end.
    pub(crate) at_target: TargetEnd,
}

impl Link {
    /// Whether the source of the handoff listens on it.
    pub(crate) fn is_of_source(&self, source: usize, id: HandoffId) -> bool {
        self.at_source && self.source == source && self.id == id
    }

    /// Whether the source would find out that nothing more comes.
    pub(crate) fn is_dead(&self) -> bool {
        self.at_target == TargetEnd::Closed && self.answers.is_empty()
    }

    /// Whether the target has room for a piece of the stream.
    pub(crate) fn has_room(&self) -> bool {
        self.at_target == TargetEnd::Current && self.frames.len() < WINDOW
    }

    /// Whether the target has something to read.
    pub(crate) fn is_unread(&self) -> bool {
        self.at_target != TargetEnd::Closed && !self.frames.is_empty()
    }

    fn close_source(&mut self) {
        self.at_source = false;
        self.answers.clear();
    }

    /// The target reads no more of it.
    pub(crate) fn close_target(&mut self) {
        self.at_target = TargetEnd::Closed;
        self.frames.clear();
    }
}

/// All connections, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Links(pub(crate) Vec<Link>);

impl Links {
    /// The connection on which the source of the handoff listens.
    pub(crate) fn of_source(&mut self, source: usize, id: HandoffId) -> Option<&mut Link> {
        self.0.iter_mut().find(|link| link.is_of_source(source, id))
    }

    /// The connection from which the target takes frames.
    pub(crate) fn of_target(&mut self, target: &Server, id: HandoffId) -> Option<&mut Link> {
        self.0.iter_mut().find(|link| {
            link.id == id && link.target == *target && link.at_target == TargetEnd::Current
        })
    }

    pub(crate) fn close_source(&mut self, source: usize, id: HandoffId) {
        let links = self.0.iter_mut().filter(|link| link.source == source && link.id == id);
        links.for_each(Link::close_source);
    }

    /// Both ends at a node that stops.
    pub(crate) fn close_all(&mut self, node: usize, server: &Server) {
        self.0.iter_mut().filter(|link| link.source == node).for_each(Link::close_source);
        self.0.iter_mut().filter(|link| link.target == *server).for_each(Link::close_target);
    }

    /// Forgets what nobody will read. Of closed connections with unread frames so many are kept
    /// for each handoff; what was on others is lost.
    pub(crate) fn forget_read(&mut self, n_stale: usize) {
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
