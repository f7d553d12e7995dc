//! Shell. Executes the commands that need no shard.

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::{
    CommandResult, PasswordCheck, Reply, Unlisted, execute_acl, execute_server_command,
};

use crate::data::client::ClientState;
use crate::data::worker::Worker;

impl ClientState {
    pub(super) fn execute_locally(
        &mut self,
        spec: &'static CommandSpec,
        command: &Command,
        worker: &Worker,
    ) {
        if spec.id == Id::Reset {
            self.unsubscribe_all(worker);
        }
        let outcome = match spec.kind {
            Kind::Connection if spec.id == Id::Client && command.arg_is(1, "UNBLOCK") => {
                self.thread.metrics.blocked_clients.unblock(command)
            }
            Kind::Server if spec.id == Id::SlowLog => {
                self.thread.metrics.slow_log.lock().execute(command)
            }
            Kind::Server if spec.id == Id::Acl => execute_acl(command, self.session.user_name()),
            // A data command is local only if it asks for HELP.
            Kind::Server | Kind::Read | Kind::Write => {
                execute_server_command(spec.id, command, &worker.server_info())
            }
            _ => self.execute_connection_command(spec.id, command),
        };
        self.reply_with(&outcome.unwrap_or_else(Reply::Error), spec.id == Id::Quit);
    }

    pub(super) fn handle_unlisted(&mut self, command: &Command) {
        match self.session.handle_unlisted(command) {
            Unlisted::Reply(reply) => self.reply_with(&reply, false),
            Unlisted::Close(reply) => {
                let client = self.session.client_address();
                tracing::warn!(client, "closing a connection that sent HTTP to the RESP port");
                self.reply_with(&reply, true);
            }
        }
    }

    fn execute_connection_command(&mut self, id: Id, command: &Command) -> CommandResult {
        let was_locked = self.session.is_locked();
        let mut refused_name = None;
        let check = |name: &[u8], given: &[u8]| {
            let result = self.thread.accounts.check(name, given);
            refused_name = (result == PasswordCheck::Incorrect).then(|| name.to_vec());
            result
        };
        let outcome = self.session.execute(id, command, self.thread.clock.unix_ms(), check);
        if let Some(name) = refused_name {
            let user = self.thread.accounts.existing(&name);
            self.thread.metrics.failed_logins.record("RESP", self.session.client_address(), user);
        }
        if self.session.is_locked() != was_locked {
            self.connection.set_limits(self.thread.limits_for(&self.session));
        }
        outcome
    }
}
