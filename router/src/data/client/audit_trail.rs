//! Shell. Adds a client's commands to the audit log, each with its outcome.

use std::collections::BTreeMap;

use bytes::Bytes;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::{DATABASES, ErrorKind, USERS_KEY};
use resp::{Command, Rope};
use router_protocol::script_report::ScriptReport;

use super::{Client, ClientState};
use crate::audit::{
    ABORTED, Action, Caller, Class, KeyFilter, Pending, Reason, Refusal, SUCCEEDED, UNKNOWN,
    UNKNOWN_USER,
};
use crate::commands::route::Route;

/// The outcome shows at most this many bytes of an error's code, which a script can choose.
const MAX_CODE_BYTES: usize = 16;
/// Further audited commands of one transaction count as lost. The log could not queue them either.
const MAX_QUEUED_ENTRIES: usize = 4_096;

/// The audited commands of a client that have no reply yet.
pub(crate) struct AuditTrail {
    /// By sequence number.
    pending: BTreeMap<u64, Request>,
    /// The commands of the open transaction, each with its index.
    queued: Vec<(usize, Pending)>,
    /// Who has sent a `POST /pipeline`.
    http_caller: Option<Box<Caller>>,
    /// Whether a write may be audited.
    pub(crate) covers_writes: bool,
}

/// What is audited of one command or one EXEC.
#[derive(Default)]
struct Request {
    command: Option<Pending>,
    /// The commands of its transaction, each with its index.
    queued: Vec<(usize, Pending)>,
    /// Whether the refusals in its scripts have been logged. A read can run again after that.
    has_logged_refusals: bool,
}

impl AuditTrail {
    pub(super) const fn new(covers_writes: bool) -> Self {
        Self { pending: BTreeMap::new(), queued: Vec::new(), http_caller: None, covers_writes }
    }

    /// Names the sender of a `POST /pipeline`, who can also write the record of the stored users.
    pub(crate) fn attribute_to(&mut self, caller: Caller) {
        (self.http_caller, self.covers_writes) = (Some(Box::new(caller)), true);
    }

    /// Logs the commands that will get no reply.
    pub(super) fn abandon(&mut self) {
        self.pending.clear();
        self.queued.clear();
    }

    /// Logs the request with this sequence number, if it is audited, given its reply.
    #[inline]
    pub(super) fn finish(&mut self, sequence: u64, reply: &Rope) {
        if !self.pending.is_empty() {
            self.finish_pending(sequence, reply.start(), || reply.error_elements());
        }
    }

    /// Like [`Self::finish`], for a reply of the router itself, which has run no transaction.
    #[inline]
    pub(super) fn finish_immediately(&mut self, sequence: u64, reply: &[u8]) {
        if !self.pending.is_empty() {
            self.finish_pending(sequence, reply, Vec::new);
        }
    }

    #[cold]
    fn finish_pending(
        &mut self,
        sequence: u64,
        start: &[u8],
        error_elements: impl FnOnce() -> Vec<(usize, Bytes)>,
    ) {
        let Some(Request { command, queued, .. }) = self.pending.remove(&sequence) else { return };
        command.into_iter().for_each(|it| it.finish(outcome_of(start)));
        if queued.is_empty() {
            return;
        }
        // WATCH aborts a transaction with a null reply.
        let is_null = start.starts_with(b"*-1") || start.starts_with(b"_");
        let of_exec = if is_null { ABORTED } else { outcome_of(start) };
        let errors = BTreeMap::from_iter(error_elements());
        for (index, pending) in queued {
            pending.finish(errors.get(&index).map_or(of_exec, |error| outcome_of(error)));
        }
    }
}

/// The outcome of a command, given the start of its reply, which is empty if the client has gone.
fn outcome_of(reply: &[u8]) -> &str {
    match reply {
        [] => UNKNOWN,
        [b'-', error @ ..] if ErrorKind::of(error) == ErrorKind::OutcomeUnknown => UNKNOWN,
        [b'-', error @ ..] => {
            let code = error.iter().take(MAX_CODE_BYTES).take_while(|it| it.is_ascii_uppercase());
            let code = error.get(..code.count()).and_then(|code| str::from_utf8(code).ok());
            code.filter(|code| !code.is_empty()).unwrap_or("ERR")
        }
        _ => SUCCEEDED,
    }
}

impl Client {
    /// Logs what the scripts of a request have done, even if the client has left. `outcome` is that
    /// of their writes.
    #[cold]
    pub(crate) fn record_scripts(&self, sequence: u64, mut report: ScriptReport, outcome: &str) {
        let state = &mut *self.state.borrow_mut();
        if !state.connection.is_closed() {
            let request = state.audit.pending.entry(sequence).or_default();
            if std::mem::replace(&mut request.has_logged_refusals, true) {
                report.refusals.clear();
            }
        }
        let router = &state.thread.router;
        let mut caller = state.caller().unwrap_or_else(|| Caller::of(&state.session));
        // A later command of the pipeline may have logged in as another user.
        if state.audit.http_caller.is_none() && report.user != state.session.user_id() {
            let name = router.accounts.names().remove(&report.user);
            caller.user = name.unwrap_or_else(|| UNKNOWN_USER.to_owned());
        }
        router.metrics.audit.record_scripts(&caller, &state.describe(), report, outcome);
    }
}

impl ClientState {
    /// `None` if the commands are the router's own.
    fn caller(&self) -> Option<Caller> {
        match &self.audit.http_caller {
            Some(caller) => Some(Caller::clone(caller)),
            None => self.connection.is_stream().then(|| Caller::of(&self.session)),
        }
    }

    /// Starts the entry of the command that is about to be queued or answered, if it is audited.
    #[inline(never)]
    pub(crate) fn audit_route(&mut self, route: &Route, command: &Command) {
        let spec = match route {
            Route::Refuse(_) | Route::Unlisted => None,
            Route::Walk(..) => lookup(command.name()),
            Route::Local(spec)
            | Route::One { spec, .. }
            | Route::Gather(spec)
            | Route::Spanning(spec) => Some(*spec),
        };
        let Some(spec) = spec else { return };
        match spec.id {
            // Only the EXEC of an aborted transaction is routed.
            Id::Exec => self.audit_transaction(),
            Id::Discard | Id::Reset => self.audit.queued.clear(),
            _ if let Some(pending) = self.start_entry(spec, command, self.session.database()) => {
                let sequence = self.pipeline.sequence_of(self.pipeline.len());
                self.audit.pending.entry(sequence).or_default().command = Some(pending);
            }
            _ => {}
        }
    }

    fn start_entry(&self, spec: &CommandSpec, command: &Command, database: u8) -> Option<Pending> {
        let is_reserved = database >= DATABASES;
        let keys = self.thread.audited_keys.as_ref().filter(|_| !is_reserved);
        let written = || keys?.action(spec, command, database);
        let users =
            || is_reserved.then(|| KeyFilter::new(USERS_KEY))??.action(spec, command, database);
        let administrative = Action::administrative(spec, command, database).or_else(users);
        let (action, class) = match administrative {
            Some(action) => (action, Class::Important),
            None if let Some(action) = written() => (action, Class::Ordinary),
            None => return None,
        };
        Some(self.thread.router.metrics.audit.start(self.caller()?, action, class))
    }

    /// Like [`Self::audit_route`], for a command that the session has just added to a transaction.
    #[cold]
    pub(crate) fn audit_queued(&mut self, command: &Command) {
        let Some(spec) = lookup(command.name()) else { return };
        let database = self.session.next_database();
        let Some(mut pending) = self.start_entry(spec, command, database) else { return };
        if self.audit.queued.len() >= MAX_QUEUED_ENTRIES {
            self.thread.router.metrics.audit.dropped.inc();
            return pending.cancel();
        }
        pending.assume(ABORTED);
        let index = self.session.transaction().commands.len().saturating_sub(1);
        self.audit.queued.push((index, pending));
        self.audit_if_aborted();
    }

    /// Logs the commands of a transaction that can no longer run. Its memory has been released, so
    /// nothing would bound that of their entries.
    #[cold]
    pub(crate) fn audit_if_aborted(&mut self) {
        if self.session.transaction().is_aborted() {
            self.audit.queued.drain(..).for_each(|(_, pending)| pending.finish("EXECABORT"));
        }
    }

    /// Makes the outcomes of the queued commands depend on the next reply, which is that of EXEC.
    #[cold]
    pub(crate) fn audit_transaction(&mut self) {
        let mut queued = std::mem::take(&mut self.audit.queued);
        if !queued.is_empty() {
            queued.iter_mut().for_each(|(_, pending)| pending.assume(UNKNOWN));
            let sequence = self.pipeline.sequence_of(self.pipeline.len());
            self.audit.pending.entry(sequence).or_default().queued = queued;
        }
    }

    /// Records a rejected command, if the user's rights forbid it.
    #[cold]
    pub(crate) fn audit_rejection(&self, spec: &CommandSpec, command: &Command) {
        let (session, database) = (&self.session, self.session.next_database());
        if !session.is_locked()
            && spec.kind != Kind::Internal
            && spec.accepts_arg_count(command.len())
            && let Err(denial) = session.rights().check(spec, command, database)
            && let Some((reason, object)) = Reason::of(denial)
            && let Some(caller) = self.caller()
        {
            let name = spec.operation_in(command).unwrap_or(spec.operation()).to_string();
            let shown = if reason == Reason::Command { String::new() } else { object.clone() };
            let action = Action { name, object: shown, database: Some(database) };
            let context = if session.is_in_multi() { "multi" } else { "toplevel" };
            let (client_info, now_ms) = (self.describe(), self.thread.clock.unix_ms());
            let refusal = Refusal { reason, context, object, client_info, now_ms };
            self.thread.router.metrics.audit.refuse(caller, action, refusal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error_replies::outcome_unknown;

    #[test]
    fn an_outcome_is_the_code_of_the_reply_unless_the_write_may_have_been_applied() {
        let lost = outcome_unknown("kv-0");
        let replies: [&[u8]; 5] = [b"$-1\r\n", b"-WRONGTYPE x\r\n", b"-secret\r\n", b"", &lost];
        assert_eq!(replies.map(outcome_of), ["ok", "WRONGTYPE", "ERR", "unknown", "unknown"]);
    }
}
