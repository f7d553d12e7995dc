//! Shell. Decides whether a connection may read more, and when its client is disconnected.

use resp::CommandDecoder;
use tokio::time::Instant;

use super::super::memory::{
    ConnectionMemory, Eviction, MIN_PROGRESS_BYTES, ROUTER_STALL_FACTOR, Requests, StallTimer,
};
use super::Connection;

/// A router's request may wait for memory this many times as long as a client may stall. That
/// outlasts a stalled client, but not the router's timeout.
const MAX_ROUTER_WAIT: u32 = 2;

/// What a connection may do until it next wakes up.
pub(super) struct Allowance {
    pub(super) may_read: bool,
    /// The bytes that the command being received has announced but not sent.
    pub(super) missing_bytes: usize,
    /// When to check again whether the client has stalled.
    pub(super) check_at: Option<Instant>,
}

impl Connection {
    /// Reserves memory for further input, and checks that the client is making progress.
    #[inline]
    pub(super) fn allowance(&mut self, has_unread_replies: bool) -> Result<Allowance, Eviction> {
        let config = &self.thread.config;
        let has_output_room = self.has_output_room();
        let needs_input = !self.is_closing && self.held.is_none() && has_output_room;
        let wants_input = needs_input
            || !self.is_closing && self.should_look_ahead()
            || !self.is_closing
                && self.held.is_none()
                && has_unread_replies
                && self.read_ahead.len() < config.ahead_bytes_max;
        let queued_bytes = self.session.client.queued_bytes();
        let missing_bytes = self.decoder.missing_bytes(&self.input);
        let requests = Requests {
            buffered_bytes: self.input.len()
                + self.read_ahead.len()
                + self.held.as_ref().map_or(0, |held| held.command.raw().len())
                + self.lookahead.n_bytes()
                + queued_bytes,
            missing_bytes,
            needs_input,
            is_in_transaction: queued_bytes > 0,
        };
        let may_read = self.memory.reserve_requests(&config.memory, requests) && wants_input;
        let waits_for_peer = has_unread_replies || needs_input && may_read;
        if !waits_for_peer || has_output_room && !self.memory.is_counted() {
            self.stalled.stop();
            self.unread.stop();
            let is_starved = needs_input && !may_read && self.session.is_router;
            let check_at = is_starved.then(|| self.limit_router_wait());
            return Ok(Allowance { may_read, missing_bytes, check_at });
        }
        let must_read = !has_output_room && !may_read && !self.read_ahead.is_empty();
        let check_at = Some(self.check_progress(must_read)?);
        Ok(Allowance { may_read, missing_bytes, check_at })
    }

    /// Closes the connection before the router gives up on it, so that the router resends its
    /// commands. A connection that is not read would miss the router's close, and a late write
    /// could undo a newer one. Returns the time of the next check.
    #[cold]
    fn limit_router_wait(&mut self) -> Instant {
        let now = Instant::now();
        let waited = self.starved.update(now, self.output.n_written() + self.n_read, 1);
        if waited < self.thread.config.stall_wait * MAX_ROUTER_WAIT {
            return now + StallTimer::INTERVAL;
        }
        tracing::warn!("no memory became free for a request; its router has to send it again");
        self.is_closing = true;
        self.discard_input();
        self.decoder = CommandDecoder::new(self.thread.config.decoder_limits());
        // A reservation that is no longer polled would block the queue while the socket closes.
        self.memory = ConnectionMemory::new(&self.thread.config.memory);
        now
    }

    /// Returns the time of the next check. `must_read` means that the client can send no more.
    fn check_progress(&mut self, must_read: bool) -> Result<Instant, Eviction> {
        let config = &self.thread.config;
        let now = Instant::now();
        let n_written = self.output.n_written();
        if !must_read {
            self.unread.stop();
        } else if self.unread.update(now, n_written, 1) >= config.unread_wait {
            return Err(Eviction::ReadTimeout);
        }
        let factor = if self.session.is_router { ROUTER_STALL_FACTOR } else { 1 };
        let stalled = self.stalled.update(now, n_written + self.n_read, MIN_PROGRESS_BYTES);
        if stalled >= config.stall_wait * factor && self.memory.delays_others(&config.memory) {
            return Err(Eviction::Stalled);
        }
        Ok(now + StallTimer::INTERVAL)
    }
}
