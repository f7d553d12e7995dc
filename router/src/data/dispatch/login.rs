//! Shell. A client's logins, and the ACL commands that its router answers at once.

use std::rc::Rc;
use std::sync::Arc;

use resp::Command;
use resp::commands::Id;
use resp::redis::{
    CommandResult, NOT_AN_INTEGER, PasswordCheck, Reply, Session, User, execute_acl, parse_integer,
};
use shell::rng::{OsRng, Rng as _};

use crate::accounts::Attempt;
use crate::audit::{Action, Caller, Class, SUCCEEDED};
use crate::data::client::{Client, ClientState, DeferredReply};

/// The number of entries that ACL LOG returns without a count.
const DEFAULT_LOG_ENTRIES: i64 = 10;
const DEFAULT_PASSWORD_BITS: i64 = 256;
const MAX_PASSWORD_BITS: i64 = 4_096;

const NO_LOAD: &str = "ERR ringkv reloads the users file by itself within a second, and keeps the \
    users of ACL SETUSER";

/// The reply to a command, or the work that yields it.
pub(super) enum Execution {
    Done(CommandResult),
    Deferred(DeferredReply),
}

impl ClientState {
    /// Executes AUTH or HELLO. Unless the password is right at once, later commands wait for it.
    pub(super) fn log_in(&mut self, id: Id, command: &Command, client: &Rc<Client>) -> Execution {
        let router = Arc::clone(&self.thread.router);
        let is_checked = router.accounts.are_required() && self.connection.is_stream();
        let credentials = is_checked.then(|| Session::credentials_in(id, command)).flatten();
        let Some((name, password)) = credentials else {
            return Execution::Done(self.finish_login(id, command, PasswordCheck::Incorrect));
        };
        let caller = Caller::of(&self.session);
        let (host, ignores_name) = (caller.host(), false);
        let attempt = Attempt { host, name: &name, password: &password, ignores_name };
        if let Some(user) = router.accounts.accept_at_once(attempt) {
            return Execution::Done(self.finish_login(id, command, PasswordCheck::Correct(user)));
        }
        let (client, command) = (Rc::clone(client), command.clone());
        Execution::Deferred(Box::pin(async move {
            let attempt =
                Attempt { host: caller.host(), name: &name, password: &password, ignores_name };
            let outcome = router.authenticate(attempt, &caller).await;
            client.state.borrow_mut().finish_login(id, &command, outcome)
        }))
    }

    /// Executes AUTH or HELLO, whose password has been checked with this outcome.
    fn finish_login(&mut self, id: Id, command: &Command, outcome: PasswordCheck) -> CommandResult {
        let is_login = matches!(outcome, PasswordCheck::Correct(_));
        let outcome = match outcome {
            PasswordCheck::Correct(user) => match self.register(&user) {
                Ok(()) => PasswordCheck::Correct(user),
                Err(reason) => PasswordCheck::Refused(reason),
            },
            refusal => refusal,
        };
        self.session.lists_json_module =
            self.thread.router.settings.documents().contains(self.session.database());
        let reply = self.session.execute(id, command, self.thread.clock.unix_ms(), |_, _| outcome);
        if is_login && reply.is_ok() {
            self.on_logged_in();
        }
        reply
    }

    /// Logs in a user who needs no command for that. An error says why that is refused.
    pub(crate) fn log_in_implicitly(&mut self, user: User) -> Result<(), String> {
        self.register(&user).map_err(|reason| format!("ERR {reason}"))?;
        self.session.log_in(user);
        self.on_logged_in();
        Ok(())
    }

    /// Counts the connection for a user. An error says that the user has too many.
    fn register(&mut self, user: &User) -> Result<(), String> {
        if self.user_permit.as_ref().is_some_and(|permit| permit.user() == user.name) {
            return Ok(());
        }
        let permit = self.thread.register_login(user);
        // A leak would otherwise go on, with connections that count for no user.
        if permit.is_err() && self.user_permit.is_none() {
            self.connection.discard_input();
        }
        permit.map(|permit| self.user_permit = Some(permit))
    }

    fn on_logged_in(&mut self) {
        self.connection.set_limits(self.thread.limits_for(&self.session));
        self.close_if_channels_changed();
        if self.thread.config.options.audit_logins {
            let (caller, action) = (Caller::of(&self.session), Action::named(Action::LOGIN));
            self.thread
                .router
                .metrics
                .audit
                .start(caller, action, Class::Ordinary)
                .finish(SUCCEEDED);
        }
    }

    /// Executes an ACL command that needs no list of users.
    pub(super) fn execute_acl(&self, command: &Command) -> CommandResult {
        let refusals = &self.thread.router.metrics.audit.refusals;
        let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
        let number =
            |default| command.arg(2).map_or(Some(default), parse_integer).ok_or(NOT_AN_INTEGER);
        match (subcommand.as_slice(), command.len()) {
            (b"log", 3) if command.arg_is(2, "RESET") => {
                refusals.lock().clear();
                Ok(Reply::Ok)
            }
            (b"log", 2 | 3) => {
                let count = usize::try_from(number(DEFAULT_LOG_ENTRIES)?).unwrap_or(0);
                Ok(refusals.lock().describe(count, self.thread.clock.unix_ms()))
            }
            (b"genpass", 2 | 3) => match number(DEFAULT_PASSWORD_BITS)? {
                n_bits @ 1..=MAX_PASSWORD_BITS => {
                    Ok(Reply::text(random_digits(n_bits.unsigned_abs())))
                }
                _ => Err(format!(
                    "ERR ACL GENPASS argument must be the number of bits for the output password, \
                     a positive number up to {MAX_PASSWORD_BITS}"
                )
                .into()),
            },
            // Every change is durable already.
            (b"save", 2) => Ok(Reply::Ok),
            (b"load", 2) => Err(NO_LOAD.into()),
            _ => execute_acl(command, self.session.user_name()),
        }
    }
}

/// Hexadecimal digits with at least this many random bits.
fn random_digits(n_bits: u64) -> String {
    let words = (0..n_bits.div_ceil(64)).map(|_| format!("{:016x}", OsRng.next_u64()));
    String::from_iter(words).chars().take(n_bits.div_ceil(4) as usize).collect()
}
