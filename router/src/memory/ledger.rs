//! Pure. Decides who gets memory, who waits, and who is disconnected.
//!
//! The size of a request or reply is known only once all of it has arrived, so several partial ones
//! could fill the budget and wait for each other. Partial requests therefore share only an eighth
//! of it, and so do partial replies. Whoever needs more joins a queue, and the first in the queue
//! may grow until it is complete. Requests are freed by their replies, so they leave half of the
//! budget to replies. Replies are freed by their readers, who are disconnected if they lag.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;
use std::time::Duration;

use invariant::invariant;
use tokio::time::Instant;

/// When the first in a queue asks again.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(1);
/// When the others ask again, unless they are woken because they have become the first.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Grace periods for which the first request may find no room before it fails.
const MAX_REQUEST_WAIT: u32 = 15;
/// Grace periods after which a read is repeated although there is no room for its reply yet.
const MAX_REPEAT_WAIT: u32 = 2;

/// The bytes that a client holds, by what has to happen for them to be freed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// A command or transaction that is still arriving.
    pub(crate) partial_requests: usize,
    /// Input that has been read ahead, and subscriptions.
    pub(crate) backlog: usize,
    /// Commands that wait for their replies.
    pub(crate) requests: usize,
    /// Replies that are still arriving, or that wait for other replies.
    pub(crate) partial_replies: usize,
    /// Replies that the client can read.
    pub(crate) replies: usize,
    /// Replies to repeated reads that are on their way. Only further repeats wait for them.
    pub(crate) expected: usize,
}

impl Usage {
    pub(crate) const fn total(&self) -> usize {
        self.input() + self.partial_replies + self.replies
    }

    const fn input(&self) -> usize {
        self.partial_requests + self.backlog + self.requests
    }

    /// Replaces one term of a sum.
    const fn replace(&mut self, old: &Self, new: &Self) {
        self.partial_requests = self.partial_requests - old.partial_requests + new.partial_requests;
        self.backlog = self.backlog - old.backlog + new.backlog;
        self.requests = self.requests - old.requests + new.requests;
        self.partial_replies = self.partial_replies - old.partial_replies + new.partial_replies;
        self.replies = self.replies - old.replies + new.replies;
        self.expected = self.expected - old.expected + new.expected;
    }
}

/// What memory is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// To receive or copy a request.
    Request,
    /// To receive a reply.
    Reply {
        /// Whether the reply can be completed without any other, and so may hold up the queue.
        may_queue: bool,
        /// Whether it has delayed its connection for long, which shortens the grace period.
        is_urgent: bool,
    },
    /// To repeat a read whose reply was dropped. This waits for room, but reserves none, because
    /// the replies ahead of it on its connection must come first.
    Repeat,
    /// To read ahead, or to subscribe.
    Backlog,
    /// To have more commands in flight.
    Pipelining,
    /// To receive short published messages.
    Messages,
}

/// The queues in which clients wait their turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Request,
    Reply,
    Repeat,
}

/// Why memory was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// Ask again after this time, or when woken.
    Wait(Duration),
    /// The request has waited too long for memory that nobody frees.
    Exhausted,
}

#[derive(Debug)]
struct Holder {
    usage: Usage,
    /// The time up to which the client has kept pace, if the router is waiting for it.
    paced_until: Option<Instant>,
    /// Set on a victim: it is disconnected unless it turns out to have kept pace beyond this time.
    cutoff: Option<Instant>,
    waker: Waker,
}

#[derive(Debug, Default)]
struct Queue {
    ids: VecDeque<u64>,
    /// Since when the first has found no room.
    starved_since: Option<Instant>,
}

/// The usage of all clients that hold more than a little, and those that wait for more.
#[derive(Debug)]
pub(super) struct MemoryLedger {
    capacity: usize,
    grace: Duration,
    used: Usage,
    last_id: u64,
    holders: BTreeMap<u64, Holder>,
    queues: [Queue; 3],
    searched_at: Option<Instant>,
    /// How many holders have left since the invariants were last checked.
    n_unchecked_closes: usize,
}

impl MemoryLedger {
    pub(super) fn new(capacity: usize, grace: Duration) -> Self {
        Self {
            capacity,
            grace,
            used: Usage::default(),
            last_id: 0,
            holders: BTreeMap::new(),
            queues: Default::default(),
            searched_at: None,
            n_unchecked_closes: 0,
        }
    }

    pub(super) const fn used_bytes(&self) -> usize {
        self.used.total()
    }

    /// Adds a holder, and returns its ID.
    pub(super) fn open(&mut self) -> u64 {
        self.last_id += 1;
        let waker = Waker::noop().clone();
        let holder = Holder { usage: Usage::default(), paced_until: None, cutoff: None, waker };
        self.holders.insert(self.last_id, holder);
        self.last_id
    }

    pub(super) fn close(&mut self, id: u64) {
        self.set_usage(id, Usage::default());
        self.holders.remove(&id);
        for lane in [Lane::Request, Lane::Reply, Lane::Repeat] {
            self.leave(id, lane);
        }
        // A check visits every holder, so this keeps its amortized cost low.
        self.n_unchecked_closes += 1;
        if invariant::is_enabled() && self.n_unchecked_closes > self.holders.len() {
            self.n_unchecked_closes = 0;
            self.check_invariants();
        }
    }

    fn check_invariants(&self) {
        let mut sum = Usage::default();
        for holder in self.holders.values() {
            sum.replace(&Usage::default(), &holder.usage);
        }
        invariant!(self.used == sum, "{:?} is the sum over all holders, {sum:?}", self.used);
        for Queue { ids, starved_since } in &self.queues {
            invariant!(ids.iter().all(|id| self.holders.contains_key(id)), "only holders queue");
            invariant!(starved_since.is_none() || !ids.is_empty(), "an empty queue is not starved");
        }
    }

    pub(super) fn set_usage(&mut self, id: u64, usage: Usage) {
        invariant!(self.holders.contains_key(&id), "only an open account is charged");
        if let Some(holder) = self.holders.get_mut(&id) {
            self.used.replace(&holder.usage, &usage);
            holder.usage = usage;
        }
    }

    /// Records how well a holder keeps pace, and returns whether it must be disconnected. Its own
    /// task finds that out, after trying its socket, so a stall of the router evicts nobody.
    pub(super) fn set_pace(
        &mut self,
        id: u64,
        paced_until: Option<Instant>,
        waker: &Waker,
    ) -> bool {
        let Some(holder) = self.holders.get_mut(&id) else { return false };
        holder.paced_until = paced_until;
        holder.waker.clone_from(waker);
        holder.cutoff.take().zip(paced_until).is_some_and(|(cutoff, until)| until <= cutoff)
    }

    /// Gives up a place in a queue, because the request or reply is complete or abandoned.
    pub(super) fn leave(&mut self, id: u64, lane: Lane) {
        let queue = &mut self.queues[lane as usize];
        if queue.ids.front() != Some(&id) {
            return queue.ids.retain(|other| *other != id);
        }
        queue.ids.pop_front();
        queue.starved_since = None;
        if let Some(next) = queue.ids.front().and_then(|next| self.holders.get(next)) {
            next.waker.wake_by_ref();
        }
    }

    /// Sets a holder's usage, and adds `n_bytes` to it if they are available.
    pub(super) fn ask(
        &mut self,
        id: u64,
        mut usage: Usage,
        need: Need,
        n_bytes: usize,
        now: Instant,
    ) -> Result<(), Denied> {
        self.set_usage(id, usage);
        let lane = match need {
            Need::Request => Some(Lane::Request),
            Need::Reply { may_queue: true, .. } => Some(Lane::Reply),
            Need::Repeat => Some(Lane::Repeat),
            Need::Reply { .. } | Need::Backlog | Need::Pipelining | Need::Messages => None,
        };
        let is_first = lane.is_some_and(|lane| self.first(lane) == Some(id));
        if !is_first && self.fits_out_of_turn(id, &usage, need, n_bytes) {
            if let Some(lane) = lane {
                self.leave(id, lane);
            }
        } else if let Some(lane) = lane
            && self.join(id, lane)
        {
            self.ask_in_turn(lane, need, n_bytes, now)?;
        } else {
            // Thousands of clients may be waiting, and one search serves them all.
            if need != Need::Repeat
                && self.searched_at.is_none_or(|at| at + FIRST_RETRY_DELAY <= now)
            {
                self.evict_for(need, n_bytes, now);
            }
            return Err(Denied::Wait(RETRY_DELAY));
        }
        match need {
            Need::Request => usage.partial_requests += n_bytes,
            Need::Reply { .. } | Need::Messages => usage.partial_replies += n_bytes,
            Need::Backlog => usage.backlog += n_bytes,
            Need::Pipelining => usage.requests += n_bytes,
            Need::Repeat => {
                usage.expected += n_bytes;
                self.leave(id, Lane::Repeat);
            }
        }
        self.set_usage(id, usage);
        invariant!(
            need == Need::Repeat || self.used.total() <= self.overdraft_limit(),
            "a grant for {need:?} stays within the overdraft limit"
        );
        Ok(())
    }

    fn first(&self, lane: Lane) -> Option<u64> {
        self.queues[lane as usize].ids.front().copied()
    }

    /// Joins a queue unless already in it. Returns whether the holder is the first.
    fn join(&mut self, id: u64, lane: Lane) -> bool {
        let ids = &mut self.queues[lane as usize].ids;
        if !ids.contains(&id) {
            ids.push_back(id);
        }
        ids.front() == Some(&id)
    }

    /// The bytes that partial requests, and likewise partial replies, may take out of turn.
    const fn shared_bytes(&self) -> usize {
        self.capacity / 8
    }

    /// The most bytes that may be in use after a grant.
    const fn overdraft_limit(&self) -> usize {
        self.capacity.saturating_add(self.capacity / 4)
    }

    const fn has_room(&self, n_bytes: usize) -> bool {
        self.used.total() + n_bytes <= self.capacity
    }

    const fn has_room_for_input(&self, n_bytes: usize) -> bool {
        self.used.input() + n_bytes <= self.capacity / 2
    }

    const fn is_starved(&self, lane: Lane) -> bool {
        self.queues[lane as usize].starved_since.is_some()
    }

    /// Whether replies hold back, because a steady stream of them would starve a request.
    const fn replies_yield(&self) -> bool {
        self.is_starved(Lane::Request) && self.used.replies > self.capacity / 2
    }

    fn fits_out_of_turn(&self, id: u64, usage: &Usage, need: Need, n_bytes: usize) -> bool {
        let usage_of_first = |lane| {
            let first = self.first(lane).filter(|first| *first != id);
            first.and_then(|id| self.holders.get(&id)).map(|it| it.usage).unwrap_or_default()
        };
        // Only modest clients may take the room that the first in a queue is waiting for.
        let is_modest = usage.total() + n_bytes <= self.shared_bytes() / 8;
        let may_add_input = is_modest || !self.is_starved(Lane::Request);
        let is_allowed = match need {
            Need::Request => {
                let shared =
                    self.used.partial_requests - usage_of_first(Lane::Request).partial_requests;
                may_add_input
                    && shared + n_bytes <= self.shared_bytes()
                    && self.has_room_for_input(n_bytes)
            }
            Need::Reply { .. } => {
                let shared =
                    self.used.partial_replies - usage_of_first(Lane::Reply).partial_replies;
                let must_yield = self.is_starved(Lane::Reply) || self.replies_yield();
                (is_modest || !must_yield) && shared + n_bytes <= self.shared_bytes()
            }
            Need::Backlog => self.has_room_for_input(n_bytes),
            Need::Pipelining => may_add_input && self.used.requests + n_bytes <= self.capacity / 2,
            Need::Messages => true,
            Need::Repeat => false,
        };
        is_allowed && self.has_room(n_bytes)
    }

    fn ask_in_turn(
        &mut self,
        lane: Lane,
        need: Need,
        n_bytes: usize,
        now: Instant,
    ) -> Result<(), Denied> {
        let since = self.queues[lane as usize].starved_since.unwrap_or(now);
        let waited = now.saturating_duration_since(since);
        // Once few requests are in flight, or few replies unread, waiting for them frees nothing.
        let has_few_requests = self.used.requests <= self.shared_bytes();
        // A request may then exceed the half, and the rest may be waiting for this very work.
        let may_overdraw = waited >= self.grace
            && self.used.replies <= self.shared_bytes()
            && self.used.total() + n_bytes <= self.overdraft_limit();
        let fits = match lane {
            Lane::Request if has_few_requests => self.has_room(n_bytes) || may_overdraw,
            Lane::Request => self.has_room(n_bytes) && self.has_room_for_input(n_bytes),
            Lane::Reply => (self.has_room(n_bytes) && !self.replies_yield()) || may_overdraw,
            Lane::Repeat => {
                self.has_room(self.used.expected + n_bytes)
                    || waited >= self.grace * MAX_REPEAT_WAIT
            }
        };
        self.queues[lane as usize].starved_since = (!fits).then_some(since);
        if fits {
            return Ok(());
        }
        if lane == Lane::Request && waited >= self.grace * MAX_REQUEST_WAIT {
            return Err(Denied::Exhausted);
        }
        self.evict_for(need, n_bytes, now);
        Err(Denied::Wait(FIRST_RETRY_DELAY))
    }

    /// Tells the largest lagging holder that is in the way of this need to disconnect.
    fn evict_for(&mut self, need: Need, n_bytes: usize, now: Instant) {
        let is_reply = matches!(need, Need::Reply { .. });
        let is_full = !self.has_room(n_bytes) || (is_reply && self.replies_yield());
        if !is_full && !matches!(need, Need::Request | Need::Backlog) {
            return;
        }
        self.searched_at = Some(now);
        let is_urgent = matches!(need, Need::Reply { is_urgent: true, .. });
        let grace = if is_urgent { self.grace / 4 } else { self.grace };
        let Some(cutoff) = now.checked_sub(grace) else { return };
        let size = |usage: &Usage| {
            if is_full { usage.total() } else { usage.partial_requests + usage.backlog }
        };
        let lagging = self.holders.values_mut().filter(|holder| {
            size(&holder.usage) > 0 && holder.paced_until.is_some_and(|until| until <= cutoff)
        });
        if let Some(victim) = lagging.max_by_key(|holder| size(&holder.usage)) {
            victim.cutoff = Some(cutoff);
            victim.waker.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests;
