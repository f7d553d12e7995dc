//! Shell. A connection that carries the steps of transactions to one shard.
//!
//! Unlike the commands of clients, steps need no order after a refusal, and the memory for their
//! replies is reserved in advance. They also fail at once while the shard is unreachable, because
//! their transaction may hold locks elsewhere. A step never moves on to a later connection.
//!
//! The shard may park a step, and answer it out of turn. Acknowledgements continue meanwhile, and
//! their replies keep the link from looking silent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use receipts::{Fate, SessionId, Settle, Settlement};
use resp::redis::ErrorKind;
use resp::{PIECE_BYTES, Value};
use ring::{Point, RingRange};
use router_protocol::wakeup::Wakeup;
use router_protocol::{BYE, LEAVING, RangeRefusal, overtaking};
use shell::backoff::Backoff;
use tokio::sync::oneshot;
use tokio::time::Instant;
use transactions::{Failure, Nomination, Response, TransactionId, take_nominations};

use super::cause::Cause;
use crate::data::channel::{self, Channel, LostRequests, Owner, PendingRequest};
use crate::data::thread::Thread;
use crate::error_replies::unreachable;
use crate::routing::table::ShardInfo;
use crate::routing::wait_reason::WaitReason;
use crate::shard_connection::{ShardConnection, is_tls_failure, reallocate, unexpected_reply};

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
const CONNECTION_LOST: Cause = Cause::Routing(WaitReason::ConnectionLost);

/// Why a step has no response.
#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// For now, the shard does not serve its keys in this range.
    Transient(Cause, RingRange),
    /// The step would fail again. Holds the shard's error reply.
    Permanent(Bytes),
}

impl From<Cause> for Fault {
    fn from(cause: Cause) -> Self {
        Self::Transient(cause, RingRange::FULL)
    }
}

/// The result of a step. It is [`Response::Queued`] only if the step has yielded to a nominee.
/// Otherwise the link asks again by itself.
pub(super) struct Answer {
    pub(super) result: Result<Response, Failure<Fault>>,
    /// The last key for which the step was queued.
    pub(super) contended: Option<Point>,
    pub(super) nominations: Vec<Nomination>,
}

/// The steps that the link treats specially.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StepKind {
    /// A LOCK that does not wait if another worker is the nominee of one of its keys.
    YieldingLock,
    /// A COMMIT or a part of a unit, whose receipt is fetched if the connection is lost.
    Commit,
    Other,
}

/// A step that awaits its answer.
pub(super) struct Step {
    id: TransactionId,
    frame: Bytes,
    sender: oneshot::Sender<Answer>,
    contended: Option<Point>,
    nominations: Vec<Nomination>,
    kind: StepKind,
}

impl Step {
    fn answer(self, result: Result<Response, Failure<Fault>>) {
        let Self { sender, contended, nominations, .. } = self;
        // The attempt may have been given up.
        let _ = sender.send(Answer { result, contended, nominations });
    }
}

/// A connection that opens on first use, and reconnects until it is retired.
pub(super) struct StepLink {
    channel: Channel<Step>,
    /// The steps that have been answered [`Response::Queued`], and await a wake-up.
    queued: RefCell<BTreeMap<TransactionId, Step>>,
    /// Why there is no connection, once one has ended or failed to open.
    down: RefCell<Option<Cause>>,
    is_started: Cell<bool>,
    /// Whether the link carries commits, and so needs a session.
    commits: bool,
}

impl StepLink {
    pub(super) fn new(
        shard: ShardInfo,
        cluster_id: Arc<str>,
        thread: Rc<Thread>,
        commits: bool,
    ) -> Rc<Self> {
        Rc::new(Self {
            channel: Channel::new(shard, cluster_id, thread),
            queued: RefCell::default(),
            down: RefCell::default(),
            is_started: Cell::new(false),
            commits,
        })
    }

    pub(super) fn shard(&self) -> &ShardInfo {
        &self.channel.shard
    }

    /// The cluster version, which decides how steps are encoded.
    pub(super) fn version(&self) -> ring::ClusterVersion {
        self.channel.thread.version.get()
    }

    /// Starts to connect, unless it has already.
    pub(super) fn open(self: &Rc<Self>) {
        if !self.is_started.replace(true) {
            let link = Rc::clone(self);
            tokio::task::spawn_local(
                async move { channel::run(&*link, BACKOFF, link.commits).await },
            );
        }
    }

    /// The session of the open connection, once the shard has confirmed it. A step that is sent now
    /// runs under this session, or not at all.
    pub(super) fn session(&self) -> Option<SessionId> {
        self.channel.queue.borrow().session().filter(|_| self.check_open().is_ok())
    }

    /// Fails if a step would be refused, or would queue behind one that has waited for `patience`.
    pub(super) fn check(&self, patience: Duration, now: Instant) -> Result<(), Cause> {
        self.check_open()?;
        if self.channel.is_silent(patience, now) { Err(self.silence()) } else { Ok(()) }
    }

    /// Describes a wait for the shard's answer.
    pub(super) fn silence(&self) -> Cause {
        Cause::Silent(Box::new(self.shard().clone()))
    }

    /// Fails if a step would be refused.
    pub(super) fn check_open(&self) -> Result<(), Cause> {
        match &*self.down.borrow() {
            Some(cause) => Err(cause.clone()),
            None if self.channel.has_timed_out() => Err(self.silence()),
            None if self.channel.is_ending() => Err(CONNECTION_LOST),
            None => Ok(()),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.channel.queue.borrow().is_empty()
    }

    /// The key for which an attempt is queued, if any.
    pub(super) fn contended(&self, id: TransactionId) -> Option<Point> {
        let (queued, queue) = (self.queued.borrow(), self.channel.queue.borrow());
        let mut pending = queue.iter().filter_map(|request| request.destination.as_ref());
        queued.get(&id).or_else(|| pending.rfind(|step| step.id == id))?.contended
    }

    /// Sends a step, whether or not its answer is awaited. All ready tasks share one write.
    pub(super) fn send(
        self: &Rc<Self>,
        id: TransactionId,
        frame: Bytes,
        kind: StepKind,
    ) -> impl Future<Output = Answer> + use<> {
        self.open();
        let (sender, answer) = oneshot::channel();
        self.push(Step { id, frame, sender, contended: None, nominations: Vec::new(), kind });
        async {
            answer.await.unwrap_or_else(|_| Answer {
                result: Err(Failure::Unknown(CONNECTION_LOST.into())),
                contended: None,
                nominations: Vec::new(),
            })
        }
    }

    fn push(&self, step: Step) {
        if let Err(cause) = self.check_open() {
            return step.answer(Err(Failure::Refused(cause.into())));
        }
        let (frame, writes) = (step.frame.clone(), step.kind == StepKind::Commit);
        self.channel.queue.borrow_mut().push(&frame, Some(step), writes, self.channel.thread.now());
        self.channel.wake();
    }

    /// Repeats a queued LOCK, unless its attempt has been given up and would never release it.
    fn ask_again(&self, step: Step) {
        if !step.sender.is_closed() {
            self.push(step);
        }
    }

    /// Accepts no more steps, because the shard has moved or left. Those already sent may finish.
    pub(super) fn retire(&self, has_moved: bool) {
        self.channel.retire(has_moved);
        if !self.channel.is_connected() {
            self.fail_all(CONNECTION_LOST);
        }
        self.tick(self.channel.thread.now(), false);
    }

    /// Enforces the timeout unless the shard `is_busy`, and keeps the queued steps in their places.
    pub(super) fn tick(&self, now: Instant, is_busy: bool) {
        let half_timeout = self.channel.timeout() / 2;
        if !is_busy {
            self.channel.check_timeout(now);
        } else if self.channel.is_silent(half_timeout, now) {
            // The link must still look silent to attempts.
            self.channel.queue.borrow_mut().made_progress(now - half_timeout);
        }
        self.queued.take().into_values().for_each(|step| self.ask_again(step));
        self.channel.acknowledge(now);
    }

    /// Fails all steps, and refuses new ones until the next connection. The commits that may have
    /// run get their answers from the shard's receipts.
    fn fail_all(&self, cause: Cause) {
        let LostRequests { sent, unsent, session, silent_since } =
            self.channel.queue.borrow_mut().take_lost(self.channel.thread.now());
        let (commits, others): (Vec<_>, Vec<_>) =
            sent.into_iter().partition(|request| request.writes && session.is_some());
        for step in others.into_iter().filter_map(|request| request.destination) {
            step.answer(Err(Failure::Unknown(cause.clone().into())));
        }
        let unsent = unsent.into_iter().filter_map(|request| request.destination);
        for step in unsent.chain(self.queued.take().into_values()) {
            step.answer(Err(Failure::Refused(cause.clone().into())));
        }
        self.down.replace(Some(cause));
        let Some((session, first)) = session.zip(commits.first()) else { return };
        let thread = Rc::clone(&self.channel.thread);
        self.channel.settle(Settle { session, from: first.number }, silent_since, move |settled| {
            commits.into_iter().for_each(|commit| answer_lost(commit, settled, &thread));
        });
    }

    fn on_notice(&self, notice: &Bytes) {
        if let Some(answered) = overtaking::parse_notice(notice) {
            self.channel.queue.borrow_mut().on_overtaking(answered);
        } else if let Some(Wakeup::Transaction(id)) = Wakeup::parse(notice) {
            let woken = self.queued.borrow_mut().remove(&TransactionId(id));
            woken.into_iter().for_each(|step| self.ask_again(step));
        } else if notice == LEAVING {
            self.channel.queue.borrow_mut().on_leaving();
        } else if notice == BYE {
            self.channel.queue.borrow_mut().on_bye();
        }
    }

    fn on_reply(&self, reply: &Bytes) -> io::Result<()> {
        let queue = &mut *self.channel.queue.borrow_mut();
        if queue.peek().is_some_and(|request| request.destination.is_none()) {
            queue.pop();
            return if reply.starts_with(b"+") { Ok(()) } else { Err(unexpected_reply(reply)) };
        }
        let mut nominations = Vec::new();
        let result = parse(reply, &mut nominations).ok_or_else(|| unexpected_reply(reply))?;
        let step =
            queue.pop().and_then(|it| it.destination).ok_or_else(|| unexpected_reply(reply))?;
        let yields = step.kind == StepKind::YieldingLock
            && nominations.iter().any(|it| it.nominee.worker != self.channel.thread.id);
        let step = Step { nominations, ..step };
        if !yields && let Ok(Response::Queued(contended)) = result {
            self.queued.borrow_mut().insert(step.id, Step { contended, ..step });
        } else {
            step.answer(result);
        }
        Ok(())
    }
}

impl Owner<Step> for StepLink {
    fn channel(&self) -> &Channel<Step> {
        &self.channel
    }

    fn on_connected(&self, _: &ShardConnection) {
        self.down.take();
    }

    fn poll_read(&self, from: &mut ShardConnection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let n_bytes = from.decoder.needed_bytes(&from.input);
        if n_bytes > self.channel.thread.config.clients_bytes_max {
            return Poll::Ready(Err(io::Error::other("a reply exceeds the memory budget")));
        }
        let is_long = n_bytes > PIECE_BYTES && n_bytes > from.input.len();
        if is_long && from.input.capacity() < n_bytes {
            reallocate(&mut from.input, n_bytes);
        }
        from.poll_read(is_long, cx)
    }

    fn on_input(&self, from: &mut ShardConnection, _: Instant) -> io::Result<Option<Duration>> {
        let ShardConnection { decoder, input, .. } = from;
        while let Some(frame) = decoder.decode(input).map_err(io::Error::other)? {
            if frame.len() > PIECE_BYTES {
                // The buffer must be freed with its reply.
                *input = BytesMut::from(&input[..]);
            }
            if frame.starts_with(b">") { self.on_notice(&frame) } else { self.on_reply(&frame)? }
        }
        Ok(None)
    }

    fn on_lost(&self, end: &io::Result<()>, _: Instant) {
        tracing::debug!(shard = %self.shard().name, ?end, "a link has closed");
        self.fail_all(CONNECTION_LOST);
    }

    /// The worker's other connection to the shard logs the failures.
    fn on_unreachable(&self, error: &io::Error, _: bool) {
        if error.kind() == io::ErrorKind::TimedOut {
            return self.fail_all(self.silence());
        }
        let tls_failure = is_tls_failure(error).then(|| error.to_string());
        self.fail_all(Cause::Unavailable(unreachable(self.shard(), tls_failure.as_deref())));
    }
}

/// Answers a commit from its receipt.
fn answer_lost(commit: PendingRequest<Step>, settlement: &Settlement, thread: &Thread) {
    let refused = Err(Failure::Refused(CONNECTION_LOST.into()));
    let result = match settlement.fate(commit.number) {
        Fate::Answered(reply) => match parse(&reply, &mut Vec::new()) {
            Some(Ok(Response::Queued(_))) => Some(refused),
            result => result,
        },
        Fate::NoEffect => Some(refused),
        Fate::Applied | Fate::Unknown => None,
    };
    thread.counters.replies_recovered.add(usize::from(matches!(result, Some(Ok(_)))));
    let Some(step) = commit.destination else { return };
    step.answer(result.unwrap_or(Err(Failure::Unknown(CONNECTION_LOST.into()))));
}

/// Returns `None` if the reply is malformed.
fn parse(
    reply: &Bytes,
    nominations: &mut Vec<Nomination>,
) -> Option<Result<Response, Failure<Fault>>> {
    let Some(kind) = ErrorKind::of_frame(reply) else {
        let Value::Bulk(Some(mut payload)) = Value::parse(reply).ok()? else { return None };
        *nominations = take_nominations(&mut payload)?;
        return Response::decode(&payload).map(Ok);
    };
    let error = Bytes::copy_from_slice(reply);
    Some(Err(match (RangeRefusal::parse(reply), kind) {
        (Some(refusal), _) => {
            let range = refusal.range();
            Failure::Refused(Fault::Transient(Cause::Routing(refusal.into()), range))
        }
        (None, ErrorKind::OutcomeUnknown) => Failure::Unknown(CONNECTION_LOST.into()),
        (None, ErrorKind::TryAgain) => Failure::Refused(Cause::Unavailable(error).into()),
        (None, _) => Failure::Refused(Fault::Permanent(error)),
    }))
}
