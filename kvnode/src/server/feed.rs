//! Shell. Serves a feed: the connection on which a router's worker receives messages and wake-ups.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use net::{Stream, close};
use resp::{CommandDecoder, Decoded, Limits};
use router_protocol::feed::{Event, Request};
use router_protocol::settings::legacy::Envelope;
use shell::clock::since_boot;
use shell::drain::DrainToken;
use store::BatchNo;
use tokio::time::{Instant, sleep_until};

use super::data_thread::DataThread;
use super::memory::{ConnectionMemory, MIN_PROGRESS_BYTES, ROUTER_STALL_FACTOR, StallTimer};
use super::output::Output;
use super::socket::write_or_read;

/// A feed is closed if more than this many bytes are waiting for its router to read them.
const MAX_FEED_BYTES: usize = 128 << 20;
/// A feed is closed if its router, which syncs every second, is silent for this long.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// A feed is closed if its router makes no progress towards a checkpoint for this long. That
/// outlasts a router's wait for a slow client, but not the other routers' timeout for a reply.
const MAX_ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_secs(3);
/// Buffer space reserved for each read.
const READ_BYTES: usize = 16 << 10;

/// An open feed, which is removed from the broker on drop.
struct Feed<'a> {
    thread: &'a DataThread,
    id: u64,
    decoder: CommandDecoder,
    output: Output,
    memory: ConnectionMemory,
    stalled: StallTimer,
    /// The unacknowledged checkpoints, each with its end in the output.
    checkpoints: VecDeque<(u64, u64)>,
    /// Runs while the first of them waits for the router.
    unacknowledged: StallTimer,
    /// Whether the feed only sends what it has, and waits for the acknowledgement of that.
    is_ending: bool,
}

/// Serves the feed until the router closes it or `drain` is signaled. `input` holds the bytes that
/// followed RINGKV.FEED.
pub(super) async fn serve(
    thread: &DataThread,
    id: u64,
    (mut stream, mut input): (Stream, BytesMut),
    drain: DrainToken,
) -> io::Result<()> {
    let events = thread.executor.borrow_mut().state.open_feed(id);
    let mut events = events.ok_or_else(|| io::Error::other("the feed is already open"))?;
    let (decoder, output) = (CommandDecoder::new(Limits::default()), Output::default());
    let memory = ConnectionMemory::new(&thread.config.memory);
    let mut feed = Feed {
        thread,
        id,
        decoder,
        output,
        memory,
        stalled: StallTimer::default(),
        checkpoints: VecDeque::new(),
        unacknowledged: StallTimer::default(),
        is_ending: false,
    };
    let (mut released, mut has_ended) = (thread.released.clone(), false);
    let mut silence = pin!(sleep_until(Instant::now() + MAX_SILENCE));
    loop {
        feed.handle_requests(&mut input).await?;
        // The checkpoint that follows the end is the last one.
        let checkpoint = (!std::mem::replace(&mut has_ended, feed.is_ending))
            .then(|| thread.executor.borrow_mut().state.take_checkpoint(id));
        while let Ok(event) = events.try_recv() {
            feed.push(&event)?;
        }
        if let Some(number) = checkpoint.flatten() {
            feed.push(&(0, Event::Checkpoint(number).encode()))?;
            feed.checkpoints.push_back((number, feed.output.end()));
        }
        let wants_input = !has_ended || !feed.checkpoints.is_empty();
        if !wants_input && feed.output.is_empty() {
            break;
        }
        let (batch, is_gated) = (*released.borrow_and_update(), feed.output.is_gated());
        let check_at = feed.check_memory(batch)?.or(feed.check_acknowledgements(batch)?);
        input.reserve(READ_BYTES);
        let output = &mut feed.output;
        tokio::select! {
            biased;
            () = drain.signaled(), if !has_ended => {
                feed.is_ending = true;
                // Otherwise the connection ends because it lacks TLS, and publishing goes on.
                if thread.drain.is_draining() {
                    thread.executor.borrow_mut().state.end_feed(id);
                }
            }
            changed = released.changed(), if is_gated => changed.map_err(io::Error::other)?,
            n_read = write_or_read(&mut stream, &mut input, wants_input, output, batch) => {
                match n_read? {
                    Some(0) => return Ok(()),
                    Some(_) => silence.as_mut().reset(Instant::now() + MAX_SILENCE),
                    None => {}
                }
            }
            Some(event) = events.recv(), if !has_ended => feed.push(&event)?,
            () = feed.memory.wait(check_at), if check_at.is_some() => {}
            () = &mut silence => return Err(io::ErrorKind::TimedOut.into()),
        }
    }
    drop(feed);
    close(stream, b"").await;
    Ok(())
}

impl Feed<'_> {
    async fn handle_requests(&mut self, input: &mut BytesMut) -> io::Result<()> {
        while let Some(decoded) = self.decoder.decode(input).map_err(io::Error::other)? {
            let request = match decoded {
                Decoded::Command(command) => Request::parse(&command),
                Decoded::Rejected(_) => None,
            };
            let request = request.ok_or_else(|| io::Error::other("malformed request on a feed"))?;
            if let Request::Acknowledge(number) = request {
                while self.checkpoints.pop_front_if(|(it, _)| *it <= number).is_some() {
                    self.unacknowledged.stop();
                }
            } else if self.is_ending {
                continue;
            }
            // Feeds take turns, so that one cannot overwrite the settings that another has sent.
            let _turn = match &request {
                Request::Settings(sent) => {
                    let turn = self.thread.storing_setting.lock().await;
                    self.store_settings(sent).await?;
                    Some(turn)
                }
                _ => None,
            };
            let mut executor = self.thread.executor.borrow_mut();
            let had_open_writes = executor.has_open_writes();
            executor.state.handle_feed_request(self.id, request);
            if executor.has_open_writes() && !had_open_writes {
                self.thread.seal_soon();
            }
            self.thread.check_deliveries(&mut executor);
        }
        Ok(())
    }

    /// Stores the settings that are new to the shard.
    async fn store_settings(&self, sent: &Envelope) -> io::Result<()> {
        let put = self.thread.executor.borrow().state.settings_to_store(sent);
        let Some(put) = put else { return Ok(()) };
        let stored = shell::blocking::run(put).await.map_err(io::Error::other)?;
        stored.map_err(|error| io::Error::other(error.or_fatal()))
    }

    /// Charges for the unsent messages, which makes publishers wait. Returns when to check again
    /// whether the router has stalled.
    fn check_memory(&mut self, released: BatchNo) -> io::Result<Option<Instant>> {
        self.memory.charge_replies(self.output.held_bytes());
        if !self.memory.is_counted() || self.output.ready(released).is_empty() {
            self.stalled.stop();
            return Ok(None);
        }
        let config = &self.thread.config;
        let now = Instant::now();
        let stalled = self.stalled.update(now, self.output.n_written(), MIN_PROGRESS_BYTES);
        if stalled >= config.stall_wait * ROUTER_STALL_FACTOR
            && self.memory.delays_others(&config.memory)
        {
            return Err(self.disconnect());
        }
        Ok(Some(now + StallTimer::INTERVAL))
    }

    /// Fails if the router has kept replies waiting for too long. Returns when to check again.
    fn check_acknowledgements(&mut self, released: BatchNo) -> io::Result<Option<Instant>> {
        let n_written = self.output.n_written();
        let awaits_commit = self.output.ready(released).is_empty();
        let first = self.checkpoints.front().filter(|(_, end)| *end <= n_written || !awaits_commit);
        let Some((_, end)) = first else {
            self.unacknowledged.stop();
            return Ok(None);
        };
        let now = Instant::now();
        let stalled = self.unacknowledged.update(now, n_written.min(*end), MIN_PROGRESS_BYTES);
        if stalled < MAX_ACKNOWLEDGEMENT_WAIT {
            return Ok(Some(now + StallTimer::INTERVAL));
        }
        // The replies have waited long enough, and do not also wait for the router to reconnect.
        let mut executor = self.thread.executor.borrow_mut();
        executor.state.close_feed(self.id);
        executor.state.deliveries().limit_wait(since_boot());
        Err(self.disconnect())
    }

    fn disconnect(&self) -> io::Error {
        tracing::warn!("disconnecting a router that reads published messages too slowly");
        self.thread.metrics.disconnected.inc();
        io::Error::other("the feed is over its limit")
    }

    fn push(&mut self, (batch, frame): &(BatchNo, Bytes)) -> io::Result<()> {
        if self.output.len() > MAX_FEED_BYTES {
            return Err(self.disconnect());
        }
        let released = *self.thread.released.borrow();
        self.output.push_shared(*batch, released, frame);
        Ok(())
    }
}

impl Drop for Feed<'_> {
    fn drop(&mut self) {
        let mut executor = self.thread.executor.borrow_mut();
        executor.state.close_feed(self.id);
        self.thread.check_deliveries(&mut executor);
    }
}
