//! Shell. Adds a client's commands to the audit log, each with its outcome.

use std::collections::BTreeMap;

use resp::Command;
use resp::commands::{CommandSpec, Kind, lookup};
use resp::redis::{DATABASES, Transaction, USERS_KEY};

use super::ClientState;
use crate::audit::{Action, Caller, Class, KeyFilter, Pending, Reason, Refusal, SUCCEEDED};
use crate::commands::route::Route;

/// The outcome shows at most this many bytes of an error's code, which a script can choose.
const MAX_CODE_BYTES: usize = 16;

/// The audited commands of a client that have no reply yet.
pub(crate) struct AuditTrail {
    /// By sequence number. A transaction may have several.
    pending: BTreeMap<u64, Vec<Pending>>,
    /// Who has sent a `POST /pipeline`.
    http_caller: Option<Box<Caller>>,
    /// Whether a write may be audited.
    pub(crate) covers_writes: bool,
}

impl AuditTrail {
    pub(super) const fn new(covers_writes: bool) -> Self {
        Self { pending: BTreeMap::new(), http_caller: None, covers_writes }
    }

    /// Names the sender of a `POST /pipeline`, who can also write the record of the stored users.
    pub(crate) fn attribute_to(&mut self, caller: Caller) {
        (self.http_caller, self.covers_writes) = (Some(Box::new(caller)), true);
    }

    /// Logs the commands that will get no reply.
    pub(super) fn abandon(&mut self) {
        self.pending.clear();
    }

    /// Logs the command with this sequence number, if it is audited, given the start of its reply.
    #[inline]
    pub(super) fn finish(&mut self, sequence: u64, reply: &[u8]) {
        if !self.pending.is_empty() {
            self.finish_pending(sequence, reply);
        }
    }

    #[cold]
    fn finish_pending(&mut self, sequence: u64, reply: &[u8]) {
        let Some(pending) = self.pending.remove(&sequence) else { return };
        let outcome = match reply {
            [b'-', error @ ..] => {
                let code =
                    error.iter().take(MAX_CODE_BYTES).take_while(|it| it.is_ascii_uppercase());
                Some(String::from_iter(code.copied().map(char::from))).filter(|it| !it.is_empty())
            }
            // The client has gone.
            [] => return,
            _ => Some(SUCCEEDED.to_owned()),
        };
        pending.into_iter().for_each(|it| it.finish(outcome.as_deref().unwrap_or("ERR")));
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
        if let Some(spec) = spec {
            self.audit_command(spec, command, self.session.database());
        }
    }

    fn audit_command(&mut self, spec: &CommandSpec, command: &Command, database: u8) {
        let is_reserved = database >= DATABASES;
        let keys = self.thread.audited_keys.as_ref().filter(|_| !is_reserved);
        let written = || keys?.action(spec, command, database);
        let users =
            || is_reserved.then(|| KeyFilter::new(USERS_KEY))??.action(spec, command, database);
        let administrative = Action::administrative(spec, command, database).or_else(users);
        let (action, class) = match administrative {
            Some(action) => (action, Class::Important),
            None if let Some(action) = written() => (action, Class::Ordinary),
            None => return,
        };
        let Some(caller) = self.caller() else { return };
        let pending = self.thread.router.metrics.audit.start(caller, action, class);
        let sequence = self.pipeline.sequence_of(self.pipeline.len());
        self.audit.pending.entry(sequence).or_default().push(pending);
    }

    /// Like [`Self::audit_route`], for the writes of a transaction. Their outcome is that of EXEC.
    #[cold]
    pub(crate) fn audit_transaction(&mut self, transaction: &Transaction) {
        for (command, database) in transaction.with_databases(self.session.database()) {
            if let Some(spec) = lookup(command.name()) {
                self.audit_command(spec, command, database);
            }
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
