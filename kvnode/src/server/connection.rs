//! Shell. One client connection: a single task that reads commands, runs them and writes replies.

mod ahead;
mod decoding;
mod execution;
mod passing;
mod pressure;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use bytes::BytesMut;
use commands::ShardSession;
use net::{Stream, close};
use planted::Bug;
use resp::redis::Reply;
use resp::{CommandDecoder, ReadAhead};
use router_protocol::{BYE, Header, LEAVING};
use shell::drain::DrainToken;
use store::BatchNo;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::data_thread::DataThread;
use super::feed;
use super::held::{Held, is_cancelled_by_drain, wait_held};
use super::lookahead::Lookahead;
use super::memory::{ConnectionMemory, Eviction, StallTimer};
use super::output::Output;
use super::parked::Parked;
use super::socket::{write, write_or_read};
use super::wakeups::Mailbox;
use crate::encryption::TLS_REQUIRED;
use crate::executor::PublishedView;
use passing::Unsynced;
use pressure::Allowance;

/// Minimum buffer space reserved for a read.
const MIN_READ_BYTES: usize = 16 << 10;
const STOPPING: &str = "TRYAGAIN the shard is shutting down; the command was not applied";

/// A connection from a router or a direct client.
pub(super) struct Connection {
    thread: Rc<DataThread>,
    stream: Stream,
    /// Signals a shutdown or, on a plaintext connection, that TLS has become required.
    drain: DrainToken,
    session: ShardSession,
    decoder: CommandDecoder,
    /// The header of the request that is being decoded.
    header: Option<Header>,
    input: BytesMut,
    /// Input received while replies are unread. Many clients write a whole pipeline before reading.
    read_ahead: ReadAhead,
    output: Output,
    unsynced: Unsynced,
    mailbox: Rc<Mailbox>,
    memory: ConnectionMemory,
    /// Total bytes received so far.
    n_read: u64,
    /// Runs while the connection holds memory and waits for the client.
    stalled: StallTimer,
    /// Runs while the client must read before it can send more.
    unread: StallTimer,
    /// Runs while a router's request waits for memory.
    starved: StallTimer,
    /// The newest batch whose replies may be sent.
    released: watch::Receiver<BatchNo>,
    /// Set while a reply waits for this batch to be fsynced. Until then, `released` watches the
    /// newest durable batch instead of the newest committed one.
    awaited_durable_batch: Option<BatchNo>,
    /// The newest delivery whose replies may be sent.
    delivered: watch::Receiver<u64>,
    view: watch::Receiver<PublishedView>,
    /// Marked as seen before each command; see [`DataThread::wait_for_retry`].
    retry_rx: watch::Receiver<()>,
    /// A command that cannot run yet. Later commands wait behind it.
    held: Option<Held>,
    /// Commands that wait for a lock. Later commands pass them.
    parked: Parked,
    /// Commands that were decoded while an earlier one waited for the disk.
    lookahead: Lookahead,
    /// No more commands are read, because the client has finished or violated the protocol.
    is_closing: bool,
    is_draining: bool,
    /// Set by RINGKV.FEED, after which the input is meant for the feed with this ID.
    feed: Option<u64>,
}

enum Turn {
    /// All complete commands have run, or the rest are queued behind a held command.
    Done,
    /// The output buffer is full, so the remaining commands wait for the client to read.
    Full,
    /// The connection has used its time slice.
    Yield,
}

impl Connection {
    pub(super) fn new(
        thread: Rc<DataThread>,
        stream: Stream,
        drain: DrainToken,
        session: ShardSession,
    ) -> Self {
        let view = thread.executor.borrow().watch_view();
        Self {
            decoder: CommandDecoder::new(limits(&thread, &session)),
            released: thread.released.clone(),
            delivered: thread.delivered.subscribe(),
            header: None,
            awaited_durable_batch: None,
            input: BytesMut::new(),
            read_ahead: ReadAhead::default(),
            output: Output::default(),
            unsynced: Unsynced::default(),
            mailbox: thread.mailboxes.open(session.client.id()),
            memory: ConnectionMemory::new(&thread.config.memory),
            n_read: 0,
            stalled: StallTimer::default(),
            unread: StallTimer::default(),
            starved: StallTimer::default(),
            retry_rx: thread.retry_tx.subscribe(),
            held: None,
            parked: Parked::new(&thread.config.memory.shared),
            lookahead: Lookahead::default(),
            is_closing: false,
            is_draining: false,
            feed: None,
            thread,
            stream,
            drain,
            session,
            view,
        }
    }

    /// Serves the client until either side closes. Returns the limit that the client exceeded, if
    /// it was disconnected for that reason.
    pub(super) async fn run(mut self) -> io::Result<Option<Eviction>> {
        let token = self.drain.clone();
        let mut draining = pin!(token.signaled());
        let mut input_deadline = Instant::now();
        self.update_parking_room();
        loop {
            self.follow_drain(&mut input_deadline);
            let turn = self.take_turn().await;
            self.write_ready().await?;
            let turn = if self.look_ahead() { Turn::Yield } else { turn };
            self.memory.charge_replies(self.output.held_bytes());
            if let Some(id) = self.feed {
                let serving = feed::serve(&self.thread, id, (self.stream, self.input), self.drain);
                return Box::pin(serving).await.map(|()| None);
            }
            let has_more = matches!(turn, Turn::Full) || self.has_woken_request();
            if matches!(turn, Turn::Yield) || has_more && self.has_output_room() {
                self.yield_turn().await?;
                continue;
            }
            let has_unsynced = !self.unsynced.is_empty();
            if self.is_closing && self.held.is_none() && self.output.is_empty() && !has_unsynced {
                return self.close().await;
            }
            if self.is_draining && self.is_idle() {
                if !self.read_last_input().await? {
                    return self.close().await;
                }
                continue;
            }
            let (is_gated, is_held) = (self.output.is_gated(), self.held.is_some());
            let released = self.released();
            let has_ready = !self.output.ready(released).is_empty();
            let awaits_delivery = self.output.awaits_delivery();
            let Allowance { may_read, missing_bytes, check_at } = match self.allowance(has_ready) {
                Ok(allowance) => allowance,
                Err(eviction) => return Ok(Some(eviction)),
            };
            let watches_memory = check_at.is_some() || self.memory.is_counted();
            let input = match self.has_output_room() {
                _ if !may_read => &mut self.input,
                true => reserve_input(&mut self.input, missing_bytes),
                false => self.read_ahead.write_buffer(),
            };
            let (stream, output) = (&mut self.stream, &mut self.output);
            tokio::select! {
                biased;
                it = self.released.changed(), if is_gated => it.map_err(io::Error::other)?,
                _ = self.delivered.changed(), if awaits_delivery => {}
                n_read = write_or_read(stream, input, may_read, output, released),
                    if may_read || has_ready => {
                    match n_read {
                        Ok(n_read) => n_read.into_iter().for_each(|n_bytes| self.on_read(n_bytes)),
                        Err(error) => self.handle_write_error(error)?,
                    }
                }
                () = wait_held(&self.thread, self.held.as_mut(), &mut self.retry_rx),
                    if is_held => self.retry_held().await,
                synced = self.unsynced.wait(), if has_unsynced => synced?,
                () = self.mailbox.filled.notified(), if self.session.is_router => {}
                () = &mut draining, if !self.is_draining => {}
                () = self.memory.wait(check_at), if watches_memory => {}
                () = async { sleep_until(input_deadline).await },
                    if self.is_draining && !self.is_closing => {
                    self.is_closing = true;
                }
            }
        }
    }

    /// Runs commands, and queues the replies that have become ready before and during that.
    async fn take_turn(&mut self) -> Turn {
        self.push_unsynced_replies();
        let turn = self.run_commands().await;
        self.handle_wakeups();
        self.push_unsynced_replies();
        turn
    }

    /// Reads what has arrived before a drain. Returns whether there was input, or its end.
    async fn read_last_input(&mut self) -> io::Result<bool> {
        // Yield so that the runtime polls for it.
        tokio::task::yield_now().await;
        let before = self.input.len();
        self.read().await?;
        Ok(self.is_closing || self.input.len() != before)
    }

    /// Lets other tasks run, and then gives a router's new commands the chance to overtake.
    async fn yield_turn(&mut self) -> io::Result<()> {
        tokio::task::yield_now().await;
        if !self.session.is_router || self.is_closing || !self.should_look_ahead() {
            return Ok(());
        }
        // A backlog stays in the socket, where it slows the router down.
        if self.input.len() < MIN_READ_BYTES {
            self.read().await?;
        }
        self.look_ahead();
        self.write_ready().await
    }

    /// Notices the start of a drain, and stops reading at `input_deadline`, which it sets.
    #[inline]
    fn follow_drain(&mut self, input_deadline: &mut Instant) {
        if !self.is_draining && self.drain.is_draining() {
            self.start_drain();
            *input_deadline = Instant::now() + self.thread.config.last_commands_wait();
        } else if self.is_draining && !self.thread.drain.is_draining() {
            // Constant input starves the timer in `run`, and only a shutdown has its own timeout.
            self.is_closing |= Instant::now() >= *input_deadline;
        }
    }

    /// Starts draining. A client's connection closes as soon as it has no pending commands. A
    /// router is notified, and is expected to close the connection itself.
    fn start_drain(&mut self) {
        self.is_draining = true;
        self.update_parking_room();
        let is_cancelled = self.held.take_if(|held| is_cancelled_by_drain(&held.hold)).is_some();
        if is_cancelled || !self.parked.is_empty() {
            self.reject_for_drain();
        }
        if self.session.is_router {
            self.output.push(0, 0, |out| out.extend_from_slice(LEAVING));
        }
    }

    /// Rejects a held or parked command during a drain. A router is notified that the commands
    /// without a reply were not executed, and resends them on its next connection.
    fn reject_for_drain(&mut self) {
        if self.session.is_router {
            self.is_closing = true;
            self.discard_input();
        } else {
            self.push_drain_error();
        }
    }

    fn push_drain_error(&mut self) {
        let is_stopping = self.thread.drain.is_draining();
        let text = if is_stopping { STOPPING.into() } else { format!("ERR {TLS_REQUIRED}").into() };
        self.push_reply(Reply::Error(text), 0);
    }

    /// Whether this is a direct client that has received a reply to every command.
    fn is_idle(&self) -> bool {
        !self.session.is_router
            && self.held.is_none()
            && self.lookahead.is_empty()
            && self.output.is_empty()
            && self.read_ahead.is_empty()
            && self.decoder.is_between_commands(&self.input)
    }

    async fn close(self) -> io::Result<Option<Eviction>> {
        close(self.stream, if self.session.is_router { BYE } else { b"" }).await;
        Ok(None)
    }

    fn has_output_room(&self) -> bool {
        self.output.len() < self.thread.config.output_bytes_pause
    }

    /// Reads the available input without waiting.
    async fn read(&mut self) -> io::Result<()> {
        let mut read = pin!(self.stream.read_buf(reserve_input(&mut self.input, 0)));
        if let Poll::Ready(n_read) = poll_fn(|cx| Poll::Ready(read.as_mut().poll(cx))).await {
            self.on_read(n_read?);
        }
        Ok(())
    }

    fn on_read(&mut self, n_bytes: usize) {
        self.n_read += n_bytes as u64;
        self.is_closing |= n_bytes == 0;
        // The router has given up on these commands, so a late write could undo a newer one.
        if n_bytes == 0
            && self.session.is_router
            && (self.held.take().is_some() || !self.lookahead.is_empty())
        {
            self.discard_input();
        }
        self.session.arrived_by.set(None);
    }

    /// The newest batch whose replies may be sent. Also lets those pass whose deliveries are done.
    fn released(&mut self) -> BatchNo {
        if self.output.awaits_delivery() {
            self.output.complete_deliveries(*self.delivered.borrow_and_update());
        }
        let released = *self.released.borrow_and_update();
        if self.awaited_durable_batch.take_if(|batch| *batch <= released).is_none() {
            return released;
        }
        self.released = self.thread.released.clone();
        *self.released.borrow_and_update()
    }

    /// Writes released replies until the socket would block.
    async fn write_ready(&mut self) -> io::Result<()> {
        let released = self.released();
        let Self { stream, output, .. } = self;
        let written = poll_fn(|cx| {
            while !output.ready(released).is_empty() {
                match write(stream, output, released, cx) {
                    Poll::Ready(written) => written?,
                    Poll::Pending => break,
                }
            }
            Poll::Ready(Ok(()))
        });
        written.await.or_else(|error| self.handle_write_error(error))
    }

    /// Drops the replies that a broken connection cannot deliver, so that commands already received
    /// still run. A router's commands are dropped instead: the router has reported the failure to
    /// its clients, and a late write could overwrite what they send next.
    #[cold]
    fn handle_write_error(&mut self, error: io::Error) -> io::Result<()> {
        if self.session.is_router || planted::is(Bug::CloseDropsCommands) {
            return Err(error);
        }
        self.output = Output::default();
        Ok(())
    }
}

fn reserve_input(input: &mut BytesMut, missing_bytes: usize) -> &mut BytesMut {
    input.reserve(missing_bytes + MIN_READ_BYTES);
    input
}

/// The decoder limits for this session, which are stricter before authentication.
fn limits(thread: &DataThread, session: &ShardSession) -> resp::Limits {
    let limits = thread.config.decoder_limits();
    if session.is_locked() { resp::redis::limits_before_auth(limits) } else { limits }
}
