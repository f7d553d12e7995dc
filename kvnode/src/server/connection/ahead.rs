//! Shell. Handles the commands that arrive while earlier ones wait for the disk (ADR 34).

use resp::{Command, Decoded};
use router_protocol::Header;
use tokio::time::Instant;

use super::super::lookahead::Queued;
use super::super::prefetch;
use super::Connection;
use super::execution::MAX_TURN_TIME;

impl Connection {
    /// Whether further commands should be examined before their turn. Bytes in `read_ahead` come
    /// between `input` and the socket.
    pub(super) fn should_look_ahead(&self) -> bool {
        self.held.as_ref().map_or(!self.lookahead.is_empty(), |held| held.prefetch_task.is_some())
            && self.lookahead.has_room()
            && self.read_ahead.is_empty()
            && self.has_output_room()
    }

    /// Runs the commands that can overtake. Queues the others and starts their reads, so that they
    /// all wait at once. Returns whether that has used up the connection's time slice.
    pub(super) fn look_ahead(&mut self) -> bool {
        let (mut started, mut hints, mut must_yield) = (None, Vec::new(), false);
        while self.should_look_ahead() {
            let now = Instant::now();
            must_yield = now > *started.get_or_insert(now) + MAX_TURN_TIME;
            if must_yield {
                break;
            }
            let number = self.session.n_requests;
            let Some(input) = self.decode().transpose() else { break };
            let header = self.header.take();
            let is_independent =
                self.session.numbers_replies && header.is_some_and(|header| header.is_independent);
            let mut prefetch_task = None;
            if let Ok(Decoded::Command(command)) = &input {
                let effective = self.session.header_or_default(header);
                let n_hints = hints.len();
                let is_listed = self.thread.executor.borrow().list_records(
                    effective.context.database,
                    command,
                    &mut hints,
                );
                let keys = hints[n_hints..].iter().map(|read| &read.key);
                if is_independent
                    && self.thread.recent_keys.borrow_mut().touch(keys)
                    && self.overtake(command, header, number)
                {
                    hints.truncate(n_hints);
                    continue;
                }
                if !is_listed {
                    prefetch_task = prefetch::start(&self.thread, effective, command);
                }
            }
            let deadline = now + self.thread.config.hold_wait;
            self.lookahead.push(Queued { input, header, number, prefetch_task, deadline });
        }
        if !hints.is_empty() {
            self.thread.readers.hint(hints);
        }
        must_yield
    }

    /// Tries to run a command before those that are waiting. Returns whether it has run.
    fn overtake(&mut self, command: &Command, header: Option<Header>, number: u64) -> bool {
        let mut executor = self.thread.executor.borrow_mut();
        let held_number = std::mem::replace(&mut self.session.request_number, number);
        let held_header = std::mem::replace(&mut self.session.header, header);
        let finished = executor.overtake(&mut self.session, command);
        if let Some((reply, _)) = &finished {
            self.session.heed_refusal(reply);
        }
        self.thread.end_request(&mut executor, &mut self.output);
        self.session.request_number = held_number;
        self.session.header = held_header;
        if executor.has_open_writes() {
            self.thread.seal_soon();
        }
        let execution = executor.take_execution().filter(|_| header.is_some());
        drop(executor);
        let Some((reply, batch)) = finished else { return false };
        if let Some(execution) = execution {
            self.output.push(0, 0, |out| execution.encode(out, self.session.wants_reports));
        }
        self.push_number(number, batch);
        self.push_bare_reply(reply, batch);
        true
    }
}
