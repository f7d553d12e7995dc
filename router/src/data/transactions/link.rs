//! Shell. A connection that carries the steps of transactions to one shard.
//!
//! Unlike the commands of clients, steps need no order after a refusal, and the memory for their
//! replies is reserved in advance. They also fail at once while the shard is unreachable, because
//! their transaction may hold locks elsewhere.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use receipts::{Fate, Session, Settle};
use resp::redis::ErrorKind;
use resp::{PIECE_BYTES, Value};
use ring::{Point, RingRange};
use router_protocol::wakeup::Wakeup;
use router_protocol::{BYE, LEAVING, RangeRefusal};
use shell::backoff::Backoff;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use transactions::{Failure, Nomination, Response, TransactionId, take_nominations};

use super::cause::Cause;
use crate::data::output::Output;
use crate::data::receipts::{dial, settle};
use crate::data::thread::Thread;
use crate::data::upstream::MOVED_TIMEOUT;
use crate::error_replies::unreachable;
use crate::routing::table::ShardInfo;
use crate::routing::wait_reason::WaitReason;
use crate::shard_connection::{
    DialError, Dialer, ShardConnection, is_tls_failure, reallocate, unexpected_reply,
};

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// Maximum rounds of reading and writing before the task yields.
const MAX_ROUNDS: usize = 8;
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
    /// A COMMIT, whose receipt is fetched if the connection is lost.
    Commit,
    Other,
}

struct Step {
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

/// The steps of one connection.
#[derive(Default)]
struct Steps {
    output: Output,
    /// Those that await replies, in order.
    pending: VecDeque<Step>,
    /// Those that await a wake-up.
    queued: BTreeMap<TransactionId, Step>,
    /// The total size of the pending steps after the first.
    later_bytes: usize,
    /// How many requests the connection has had before the pending ones.
    n_answered: u64,
    session: Option<Session>,
}

enum State {
    Unused,
    Connecting,
    Connected,
    /// The shard answers the pending steps, and accepts no more.
    Leaving,
    Down(Cause),
}

/// A connection that opens on first use, and reconnects until it is retired.
pub(super) struct Link {
    shard: ShardInfo,
    cluster_id: Arc<str>,
    thread: Rc<Thread>,
    state: RefCell<State>,
    steps: RefCell<Steps>,
    waker: Cell<Option<Waker>>,
    /// The start of the timeout for the oldest pending step.
    progress_at: Cell<Instant>,
    timeout: Cell<Duration>,
    is_retired: Cell<bool>,
    /// Whether the link carries commits, and so needs a session.
    commits: bool,
}

impl Link {
    pub(super) fn new(
        shard: ShardInfo,
        cluster_id: Arc<str>,
        thread: Rc<Thread>,
        commits: bool,
    ) -> Rc<Self> {
        Rc::new(Self {
            shard,
            cluster_id,
            state: RefCell::new(State::Unused),
            steps: RefCell::default(),
            waker: Cell::default(),
            progress_at: Cell::new(thread.now()),
            timeout: Cell::new(thread.config.shard_timeout),
            is_retired: Cell::new(false),
            commits,
            thread,
        })
    }

    pub(super) fn shard(&self) -> &ShardInfo {
        &self.shard
    }

    /// Fails if a step would be refused, or would queue behind one that has waited for `patience`.
    pub(super) fn check(&self, patience: Duration, now: Instant) -> Result<(), Cause> {
        self.check_open()?;
        if self.is_silent(patience, now) { Err(self.silence()) } else { Ok(()) }
    }

    /// Describes a wait for the shard's answer.
    pub(super) fn silence(&self) -> Cause {
        Cause::Silent(Box::new(self.shard.clone()))
    }

    /// Fails if a step would be refused.
    pub(super) fn check_open(&self) -> Result<(), Cause> {
        match &*self.state.borrow() {
            State::Down(cause) => Err(cause.clone()),
            State::Leaving => Err(CONNECTION_LOST),
            _ if self.is_retired.get() => Err(CONNECTION_LOST),
            State::Unused | State::Connecting | State::Connected => Ok(()),
        }
    }

    fn is_silent(&self, duration: Duration, now: Instant) -> bool {
        !self.is_idle() && self.progress_at.get() + duration <= now
    }

    pub(super) fn is_idle(&self) -> bool {
        self.steps.borrow().pending.is_empty()
    }

    /// The key for which an attempt is queued, if any.
    pub(super) fn contended(&self, id: TransactionId) -> Option<Point> {
        let steps = self.steps.borrow();
        steps.queued.get(&id).or_else(|| steps.pending.iter().rfind(|it| it.id == id))?.contended
    }

    /// Sends a step, whether or not its answer is awaited. All ready tasks share one write.
    pub(super) fn send(
        self: &Rc<Self>,
        id: TransactionId,
        frame: Bytes,
        kind: StepKind,
    ) -> impl Future<Output = Answer> + use<> {
        if matches!(*self.state.borrow(), State::Unused) {
            self.state.replace(State::Connecting);
            tokio::task::spawn_local(Rc::clone(self).run());
        }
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
        let mut steps = self.steps.borrow_mut();
        if steps.pending.is_empty() {
            self.progress_at.set(self.thread.now());
        } else {
            steps.later_bytes += step.frame.len();
        }
        steps.output.push(&step.frame);
        steps.pending.push_back(step);
        self.wake();
    }

    /// Repeats a queued LOCK, unless its attempt has been given up and would never release it.
    fn ask_again(&self, step: Step) {
        if !step.sender.is_closed() {
            self.push(step);
        }
    }

    fn wake(&self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Accepts no more steps, because the shard has moved or left. Those already sent may finish.
    pub(super) fn retire(&self, has_moved: bool) {
        self.is_retired.set(true);
        if has_moved {
            self.timeout.set(MOVED_TIMEOUT);
        }
        if matches!(*self.state.borrow(), State::Connecting) {
            self.fail_all(&CONNECTION_LOST, false);
        }
        self.tick(self.thread.now(), false);
        self.wake();
    }

    /// Enforces the timeout unless the shard `is_busy`, and keeps the queued steps in their places.
    pub(super) fn tick(&self, now: Instant, is_busy: bool) {
        if is_busy {
            // The link must still look silent to attempts.
            let recently = now.checked_sub(self.timeout.get() / 2).unwrap_or(now);
            self.progress_at.update(|at| at.max(recently));
        } else if self.is_silent(self.timeout.get(), now)
            && matches!(*self.state.borrow(), State::Connected | State::Leaving)
        {
            self.state.replace(State::Down(self.silence()));
            self.wake();
        }
        let queued = std::mem::take(&mut self.steps.borrow_mut().queued);
        queued.into_values().for_each(|step| self.ask_again(step));
        if self.check_open().is_ok() {
            self.acknowledge();
        }
    }

    /// Lets the shard delete the receipts of the steps that have their answers.
    fn acknowledge(&self) {
        let acknowledgement = {
            let Steps { session, n_answered, pending, .. } = &mut *self.steps.borrow_mut();
            let next = *n_answered + pending.len() as u64;
            session.as_mut().and_then(|session| session.acknowledge(*n_answered, next))
        };
        let Some(frame) = acknowledgement.map(|it| it.command().into_raw()) else { return };
        let (id, sender, kind) = (TransactionId(0), oneshot::channel().0, StepKind::Other);
        self.push(Step { id, frame, sender, contended: None, nominations: Vec::new(), kind });
    }

    /// The worker's other connection to the shard logs the failures.
    async fn run(self: Rc<Self>) {
        let mut dialer = Dialer::new(&self.thread.config, self.thread.reply_limits(), BACKOFF);
        while !self.is_retired.get() {
            let dialed = if self.commits {
                let dialed = dial(&dialer, &self.thread, &self.shard, &self.cluster_id).await;
                dialed.map(|(connection, session)| (connection, Some(session)))
            } else {
                dialer.dial(&self.shard, &self.cluster_id).await.map(|it| (it, None))
            };
            let cause = match dialed {
                Ok((mut connection, session)) => {
                    dialer.reset();
                    self.steps.borrow_mut().session = session;
                    self.steps.borrow_mut().n_answered = connection.n_calls;
                    self.state.replace(State::Connected);
                    self.progress_at.set(self.thread.now());
                    let end = poll_fn(|cx| self.poll(&mut connection, cx)).await;
                    tracing::debug!(shard = %self.shard.name, ?end, "a link has closed");
                    self.fail_all(&CONNECTION_LOST, end.is_err());
                    CONNECTION_LOST
                }
                Err(DialError::Failed(error)) => {
                    let tls_failure = is_tls_failure(&error).then(|| error.to_string());
                    Cause::Unavailable(unreachable(&self.shard, tls_failure.as_deref()))
                }
                Err(DialError::TimedOut) => self.silence(),
            };
            self.fail_all(&cause, false);
            self.state.replace(State::Down(cause));
            sleep(dialer.next_delay()).await;
        }
    }

    /// Fails all steps. Those that were written in full may have run if the connection `is_broken`.
    fn fail_all(&self, cause: &Cause, is_broken: bool) {
        let Steps { output, pending, queued, n_answered, session, .. } = self.steps.take();
        let session = session.and_then(Session::id);
        let mut unwritten_bytes = output.len();
        let mut commits = Vec::new();
        for (index, step) in pending.into_iter().enumerate().rev() {
            let may_have_run = is_broken && unwritten_bytes == 0;
            unwritten_bytes = unwritten_bytes.saturating_sub(step.frame.len());
            if may_have_run && step.kind == StepKind::Commit && session.is_some() {
                commits.push((n_answered + index as u64, step));
                continue;
            }
            let failure = if may_have_run { Failure::Unknown } else { Failure::Refused };
            step.answer(Err(failure(cause.clone().into())));
        }
        for step in queued.into_values() {
            step.answer(Err(Failure::Refused(cause.clone().into())));
        }
        if let Some(session) = session.filter(|_| !commits.is_empty()) {
            self.settle(Settle { session, from: n_answered }, commits);
        }
    }

    /// Answers lost commits, each with its request number, from their receipts.
    fn settle(&self, request: Settle, commits: Vec<(u64, Step)>) {
        let (thread, shard) = (Rc::clone(&self.thread), self.shard.clone());
        let (cluster, silent_since) = (Arc::clone(&self.cluster_id), self.progress_at.get());
        tokio::task::spawn_local(async move {
            let settlement = settle(&thread, &shard, &cluster, request, silent_since).await;
            for (number, step) in commits {
                let result = match settlement.fate(number) {
                    Fate::Answered(reply) => parse(&reply, &mut Vec::new()),
                    Fate::NoEffect => Some(Err(Failure::Refused(CONNECTION_LOST.into()))),
                    Fate::Applied | Fate::Unknown => None,
                };
                thread.counters.replies_recovered.add(usize::from(matches!(result, Some(Ok(_)))));
                step.answer(result.unwrap_or(Err(Failure::Unknown(CONNECTION_LOST.into()))));
            }
        });
    }

    /// Returns `Ok` when the connection has ended without the shard running any pending step.
    fn poll(&self, connection: &mut ShardConnection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.waker.set(Some(cx.waker().clone()));
        for _ in 0..MAX_ROUNDS {
            let ShardConnection { decoder, input, .. } = &mut *connection;
            while let Some(frame) = decoder.decode(input).map_err(io::Error::other)? {
                if frame == BYE {
                    return Poll::Ready(Ok(()));
                }
                if frame.len() > PIECE_BYTES {
                    // The buffer must be freed with its reply.
                    *input = BytesMut::from(&input[..]);
                }
                self.on_frame(&frame)?;
            }
            if self.is_idle() && self.check_open().is_err() {
                return Poll::Ready(Ok(()));
            }
            if matches!(*self.state.borrow(), State::Down(_)) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            // Read before writing: the shard may have announced that it accepts no more steps.
            if self.poll_read(connection, cx)?.is_pending() {
                ready!(self.poll_write(connection, cx))?;
                return Poll::Pending;
            }
            self.progress_at.set(self.thread.now());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_read(
        &self,
        connection: &mut ShardConnection,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let n_bytes = connection.decoder.needed_bytes(&connection.input);
        if n_bytes > self.thread.config.clients_bytes_max {
            return Poll::Ready(Err(io::Error::other("a reply exceeds the memory budget")));
        }
        let is_long = n_bytes > PIECE_BYTES && n_bytes > connection.input.len();
        if is_long && connection.input.capacity() < n_bytes {
            reallocate(&mut connection.input, n_bytes);
        }
        connection.poll_read(is_long, cx)
    }

    fn poll_write(
        &self,
        connection: &mut ShardConnection,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let Steps { output, later_bytes, .. } = &mut *self.steps.borrow_mut();
        let queued_bytes = output.len();
        let flushed = output.poll_flush(&mut connection.stream, cx);
        // Writing later steps must not extend the timeout of the first.
        if output.len() < queued_bytes && queued_bytes > *later_bytes {
            self.progress_at.set(self.thread.now());
        }
        flushed
    }

    fn on_frame(&self, frame: &Bytes) -> io::Result<()> {
        if frame.starts_with(b">") {
            if let Some(Wakeup::Transaction(id)) = Wakeup::parse(frame) {
                let woken = self.steps.borrow_mut().queued.remove(&TransactionId(id));
                woken.into_iter().for_each(|step| self.ask_again(step));
            } else if frame == LEAVING {
                self.state.replace(State::Leaving);
            }
            return Ok(());
        }
        let mut nominations = Vec::new();
        let result = parse(frame, &mut nominations).ok_or_else(|| unexpected_reply(frame))?;
        let steps = &mut *self.steps.borrow_mut();
        let step = steps.pending.pop_front().ok_or_else(|| unexpected_reply(frame))?;
        steps.later_bytes -= steps.pending.front().map_or(0, |next| next.frame.len());
        steps.n_answered += 1;
        let yields = step.kind == StepKind::YieldingLock
            && nominations.iter().any(|it| it.nominee.worker != self.thread.id);
        let step = Step { nominations, ..step };
        if !yields && let Ok(Response::Queued(contended)) = result {
            steps.queued.insert(step.id, Step { contended, ..step });
        } else {
            step.answer(result);
        }
        Ok(())
    }
}

/// Returns `None` if the reply is malformed.
fn parse(
    reply: &Bytes,
    nominations: &mut Vec<Nomination>,
) -> Option<Result<Response, Failure<Fault>>> {
    let Some(kind) = ErrorKind::of_frame(reply) else {
        let Value::Bulk(Some(mut payload)) = Value::parse(reply).ok()? else {
            // This answers an acknowledgement.
            return (reply == "+OK\r\n").then_some(Ok(Response::Done));
        };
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
