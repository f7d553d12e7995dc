//! Shell. One client: its commands in order, where each of them is, its answers, and its
//! connection.
//!
//! Answers go out in the order of the commands. When a command was refused or cannot be sent, the
//! client stalls: nothing new is sent until all that is under way is answered; then what has to be
//! sent again goes first, in order, by the newest table. So commands on one key keep their order
//! across every change of its server. The same holds when the table changes while commands are
//! under way.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use planted::Bug;
use resp::redis::{Session, SlowCommand};
use resp::{CommandDecoder, ReadAhead};
use ring::HashTags;
use shell::budget::Share;
use shell::net::canonical;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::in_flight_keys::InFlightKeys;
use crate::output::Output;
use crate::thread::Thread;
use crate::wait_reason::WaitReason;

mod memory;
mod slot;

pub(crate) use memory::Disconnected;
pub(crate) use slot::{Slot, Work, enter_database};

/// Pause before a stalled client tries again by itself: at first, and at most.
const RETRY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));
/// Unsent answers from which on writing them may let the client send more.
const MUCH_OUTPUT: usize = 64 * 1024;

/// What became of a command, or of a part of one.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// It has this answer.
    Reply(Bytes),
    /// Nothing of it was applied, or it only reads: it is to be sent again.
    Retry(WaitReason),
}

/// A client of a data thread.
pub(crate) struct Client {
    pub(crate) core: RefCell<Core>,
    pub(crate) waker: RefCell<Waker>,
    /// Whether it is in a list of clients to flush.
    to_flush: Cell<bool>,
}

/// Where a client's answers go.
pub(crate) enum Sink {
    /// To a RESP connection.
    Stream(shell::net::TcpStream),
    /// To whoever asked for one command, as bytes.
    Once(Option<oneshot::Sender<Bytes>>),
}

impl Sink {
    /// Of the client, and of this side.
    fn addresses(&self) -> (String, String) {
        let text = |address: io::Result<SocketAddr>| {
            address.map(|address| canonical(address).to_string()).unwrap_or_default()
        };
        match self {
            Self::Stream(stream) => (text(stream.peer_addr()), text(stream.local_addr())),
            Self::Once(_) => Default::default(),
        }
    }
}

/// What is known of a client.
pub(crate) struct Core {
    pub(crate) thread: Rc<Thread>,
    pub(crate) sink: Sink,
    pub(crate) input: BytesMut,
    /// What came while no command could be taken.
    pub(crate) ahead: ReadAhead,
    pub(crate) decoder: CommandDecoder,
    pub(crate) session: Session,
    pub(crate) slots: VecDeque<Slot>,
    /// The number of the first slot.
    pub(crate) first: u64,
    /// Commands and parts of commands that are sent and not answered.
    pub(crate) in_flight: usize,
    /// Whether these go over the connections for reads.
    pub(crate) reads_apart: bool,
    /// Whether a write has once been sent behind reads that were under way.
    pub(crate) mixes: bool,
    /// Bytes of the commands in the slots, and of answers that wait for those before them.
    pub(crate) held_bytes: usize,
    pub(crate) waiting_bytes: usize,
    /// Keys of commands under way that a later command could otherwise overtake.
    pub(crate) in_flight_keys: InFlightKeys,
    pub(crate) stalled: bool,
    /// Attempts since the table changed or something that waited was answered, and when the next
    /// is due.
    pub(crate) attempts: u32,
    pub(crate) retry_at: Option<Instant>,
    /// The table by which the commands under way were sent.
    pub(crate) generation: u64,
    /// Which keys lie by their hash tags, for the commands at hand.
    pub(crate) hash_tags: HashTags,
    pub(crate) output: Output,
    /// Whether the answers to the commands of a transaction wait for that to EXEC, to be written
    /// with it.
    pub(crate) awaits_exec: bool,
    /// What it keeps of the memory for all clients.
    pub(crate) share: Share,
    /// Bytes of answers at which it is to tell that anew.
    pub(crate) look_at: usize,
    /// Nothing more is read: the client ended its side, asked to quit, or broke the protocol.
    pub(crate) ending: bool,
    /// It is to end at the first moment at which nothing of it is unanswered.
    pub(crate) draining: bool,
    /// Replies cannot be delivered any more. The commands that have arrived are still executed.
    pub(crate) is_gone: bool,
    /// Whether its command may be sent on a range that is refused to others. A step of a rename
    /// must not wait behind the commands that wait for that rename.
    pub(crate) overtakes: bool,
    /// The router has disconnected it; everything for it is dropped.
    pub(crate) dead: bool,
}

impl Client {
    pub(crate) fn new(sink: Sink, thread: &Rc<Thread>) -> Rc<Self> {
        let (peer, local) = sink.addresses();
        let mut session =
            Session::new(thread.next_client_id(), peer, local, thread.clock.unix_ms());
        // Who asks over HTTP has shown the password there.
        if matches!(sink, Sink::Stream(_)) && thread.config.access.password.is_some() {
            session = session.locked();
        }
        let core = Core {
            thread: Rc::clone(thread),
            sink,
            input: BytesMut::new(),
            ahead: ReadAhead::default(),
            decoder: CommandDecoder::new(thread.limits_for(&session)),
            session,
            slots: VecDeque::new(),
            first: 0,
            in_flight: 0,
            reads_apart: false,
            mixes: false,
            held_bytes: 0,
            waiting_bytes: 0,
            in_flight_keys: InFlightKeys::default(),
            stalled: false,
            attempts: 0,
            retry_at: None,
            generation: thread.generation(),
            hash_tags: thread.hash_tags(),
            output: Output::default(),
            awaits_exec: false,
            share: thread.metrics.clients_memory.share(),
            look_at: memory::LOOK_BYTES,
            ending: false,
            draining: thread.is_ending(),
            is_gone: false,
            overtakes: false,
            dead: false,
        };
        let waker = RefCell::new(Waker::noop().clone());
        Rc::new(Self { core: RefCell::new(core), waker, to_flush: Cell::new(false) })
    }

    /// Has the client's task go on.
    pub(crate) fn wake(&self) {
        self.waker.borrow().wake_by_ref();
    }

    /// An answer for a command of the client. True if the client is to be flushed and was not yet
    /// going to be.
    pub(crate) fn complete(&self, sequence: u64, part: u32, outcome: Outcome) -> bool {
        let mut core = self.core.borrow_mut();
        let was_full = core.is_full();
        core.in_flight -= 1;
        if core.in_flight == 0 {
            core.in_flight_keys.clear();
        }
        if core.dead {
            return false;
        }
        core.take(sequence, part, outcome);
        let may_go_on = core.stalled && core.in_flight == 0;
        let has_room = was_full && !core.is_full();
        if may_go_on || has_room || core.has_grown() {
            self.wake();
        }
        !core.output.is_empty() && !self.to_flush.replace(true)
    }

    /// Keeps the command of this number among those that took long.
    #[cold]
    pub(crate) fn note_slow(&self, sequence: u64, took: Duration) {
        let core = self.core.borrow();
        let place = usize::try_from(sequence - core.first).unwrap_or(usize::MAX);
        let Some(command) = core.slots.get(place).and_then(Slot::command) else { return };
        core.thread.metrics.slow_log().note(SlowCommand {
            id: (core.session.id(), sequence),
            ended: Duration::from_millis(core.thread.clock.unix_ms()),
            took,
            command,
            client: core.session.client_address().to_owned(),
            client_name: core.session.name().clone(),
        });
    }

    /// Writes what is ready, as far as the client takes it. While more is under way its task does
    /// that, after the answers of other servers that have arrived by now: one write for all.
    pub(crate) fn flush(&self) {
        self.to_flush.set(false);
        let mut core = self.core.borrow_mut();
        let waker = self.waker.borrow();
        if core.in_flight > 0 && !core.awaits_exec {
            return waker.wake_by_ref();
        }
        let much = core.output.len() >= MUCH_OUTPUT;
        core.flush(&mut Context::from_waker(&waker));
        let is_over = core.ending && core.slots.is_empty();
        if core.dead || much || is_over || core.share.is_counted() {
            waker.wake_by_ref();
        }
    }

    /// Has the client's task go on if it waits for another table.
    pub(crate) fn wake_if_stalled(&self) {
        if self.core.borrow().stalled {
            self.wake();
        }
    }

    /// The connection ends as soon as nothing of it is unanswered.
    pub(crate) fn drain(&self) {
        self.core.borrow_mut().draining = true;
        self.wake();
    }

    /// No more commands are taken; those that were are answered.
    pub(crate) fn end(&self) {
        self.core.borrow_mut().ending = true;
        self.wake();
    }
}

impl Core {
    fn take(&mut self, sequence: u64, part: u32, outcome: Outcome) {
        let place = usize::try_from(sequence - self.first).unwrap_or(usize::MAX);
        let Some(slot) = self.slots.get_mut(place) else { return };
        match outcome {
            Outcome::Reply(reply) => {
                let writes = slot.writes();
                let reply = slot.answer(part, reply, &mut self.session);
                if let Some(parked) = slot.take_parked(reply.is_some()) {
                    self.attempts = 0;
                    if parked.handoff && writes {
                        self.thread.metrics.write_pause(parked.sent - parked.since);
                    }
                }
                if let Some(reply) = reply {
                    self.done(place, reply);
                } else {
                    self.go_on_after_lookup(place);
                }
            }
            Outcome::Retry(why) => {
                let now = self.thread.now();
                if let Some(reply) = slot.give_back(part, &mut self.session) {
                    return self.done(place, reply);
                }
                slot.park(why, now);
                // What goes alone stalls its client all the time, and pauses between attempts all
                // the same.
                if !self.stalled || slot.goes_alone() {
                    self.stall(now);
                }
            }
        }
    }

    /// The command at this place has its answer.
    pub(crate) fn done(&mut self, place: usize, reply: Bytes) {
        if place > 0 {
            self.waiting_bytes += reply.len();
            if let Some(slot) = self.slots.get_mut(place) {
                slot.work = Work::Done(reply);
            }
            return;
        }
        if let Some(slot) = self.slots.pop_front() {
            self.first += 1;
            self.held_bytes -= slot.len;
        }
        self.output.push(&reply);
        while let Some(Slot { work: Work::Done(reply), len, .. }) = self.slots.front() {
            self.waiting_bytes -= reply.len();
            self.held_bytes -= len;
            self.output.push(reply);
            self.slots.pop_front();
            self.first += 1;
        }
    }

    /// Nothing new is sent until what is under way is answered, and what waits is sent: at once the
    /// first time, then after a pause that grows.
    pub(crate) fn stall(&mut self, now: Instant) {
        self.stalled = true;
        self.retry_at = self
            .attempts
            .checked_sub(1)
            .map(|retries| now + RETRY.0.saturating_mul(1 << retries.min(6)).min(RETRY.1));
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Whether everything is answered and written that will be.
    pub(crate) fn is_over(&self) -> bool {
        self.ending && !self.stalled && self.slots.is_empty() && self.output.is_empty()
    }

    /// Whether everything that has arrived is answered.
    pub(crate) fn is_idle(&self) -> bool {
        self.slots.is_empty()
            && self.output.is_empty()
            && self.ahead.is_empty()
            && self.decoder.is_between_commands(&self.input)
    }

    /// Nothing more is taken, whatever has arrived.
    pub(crate) fn take_no_more(&mut self) {
        self.ending = true;
        self.input.clear();
        self.ahead = ReadAhead::default();
    }

    pub(crate) fn die(&mut self) {
        self.dead = true;
        self.take_no_more();
        self.slots.clear();
        self.output.clear();
        self.held_bytes = 0;
        self.waiting_bytes = 0;
    }

    /// Writes what the client takes, or drops it if the client is gone.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        self.awaits_exec = false;
        match &mut self.sink {
            Sink::Stream(stream) => {
                while !self.output.is_empty() {
                    match self.output.poll_write(stream, cx) {
                        Poll::Ready(Ok(n)) => {
                            self.thread.counters.output_bytes.add(n);
                            self.output.advance(n);
                        }
                        Poll::Ready(Err(_)) if planted::is(Bug::CloseDropsCommands) => {
                            return self.die();
                        }
                        Poll::Ready(Err(_)) => {
                            self.is_gone = true;
                            self.output.clear();
                        }
                        Poll::Pending => break,
                    }
                }
            }
            Sink::Once(sender) => {
                if self.slots.is_empty() && !self.output.is_empty() {
                    let reply = self.output.take();
                    if let Some(sender) = sender.take() {
                        // Whoever asked may be gone; nobody else wants the answer.
                        let _ = sender.send(reply);
                    }
                }
            }
        }
    }

    pub(crate) fn push_slot(&mut self, database: u8, len: usize, work: Work) {
        self.held_bytes += len;
        let protocol = self.session.protocol();
        self.slots.push_back(Slot { protocol, database, len, work, parked: None });
    }

    /// An answer that is known at once, in its turn.
    pub(crate) fn push_reply(&mut self, writer: impl FnOnce(&mut BytesMut)) {
        if self.slots.is_empty() {
            self.output.write(writer);
            return;
        }
        let mut reply = BytesMut::new();
        writer(&mut reply);
        self.waiting_bytes += reply.len();
        self.push_slot(0, 0, Work::Done(reply.freeze()));
    }
}
