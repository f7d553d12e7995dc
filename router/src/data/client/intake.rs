//! Pure. Decides whether a client accepts more commands, and whether its socket is read.

use super::ClientState;

/// While a run is in flight, the input for the next one may take this many allowances.
const RUN_ALLOWANCES: usize = 16;

impl ClientState {
    /// Whether a limit keeps the client from accepting another command.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.memory.is_full(self.buffers())
    }

    /// Whether further input would have to be read ahead. A stalled client is still read a little,
    /// to notice if it gives up.
    pub(crate) fn is_paused(&self) -> bool {
        self.retry.is_stalled() && (self.waiter.is_some() || !self.connection.has_input_room())
            || self.memory.pauses_input(self.buffers())
    }

    /// Whether to read from the socket. A backlog of unread replies pauses execution, but the
    /// router still reads ahead, because many clients send a whole pipeline before reading any
    /// reply. It also reads ahead during a blocking command, to notice a disconnection, and during
    /// a run, so that the next one is large.
    pub(crate) fn may_read(&self) -> bool {
        let may_read_ahead = || {
            let awaits_memory = self.memory.is_waiting() && !self.connection.output.is_empty();
            let gathers_run = self.retry.is_stalled()
                && self.in_flight.count() > 0
                && self.connection.ahead_bytes() < RUN_ALLOWANCES * self.thread.allowance.get();
            (self.buffers().has_unread_backlog()
                || awaits_memory
                || self.waiter.is_some()
                || gathers_run)
                && !self.buffers().is_read_ahead_full()
        };
        self.connection.is_open() && (!self.is_paused() || may_read_ahead())
    }
}
