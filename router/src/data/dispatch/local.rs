//! Shell. Executes the commands that need no shard.

use std::borrow::Cow;

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::{
    CommandResult, PasswordCheck, Reply, ServerInfo, Unlisted, execute_acl, execute_server_command,
};

use super::DispatchContext;
use super::tracking::{set_notifications, sets_notifications};
use crate::data::client::{ClientState, DeferredReply, ReplyMode, Work};

impl ClientState {
    pub(super) fn execute_locally(
        &mut self,
        spec: &'static CommandSpec,
        command: &Command,
        ctx: &DispatchContext,
    ) {
        self.activity.record(spec, command);
        let outcome = match self.plan_deferred(spec.id, command, ctx) {
            Some(Ok(reply)) => {
                let work = Work::Deferred(Some(reply));
                return self.enqueue_untimed(spec.id, 0, command.raw().len(), work, ctx);
            }
            Some(Err(error)) => Err(error),
            None => self.execute_immediately(spec, command, ctx),
        };
        self.thread.counters.calls.record_untimed(spec.id);
        if outcome.is_err() {
            self.thread.counters.calls.record_failure(spec.id);
        }
        self.reply_with(&outcome.unwrap_or_else(Reply::Error), spec.id == Id::Quit);
    }

    /// Plans a command that involves other workers. Returns `None` for any other command.
    fn plan_deferred(
        &self,
        id: Id,
        command: &Command,
        ctx: &DispatchContext,
    ) -> Option<Result<DeferredReply, Cow<'static, str>>> {
        Some(match id {
            Id::Client if command.arg_is(1, "KILL") => self.kill_clients(command),
            Id::Client if command.arg_is(1, "LIST") => self.list_clients(command),
            Id::Client if command.arg_is(1, "UNBLOCK") => self.unblock_client(command),
            Id::Client if command.arg_is(1, "TRACKING") => self.change_tracking(command, ctx),
            Id::Config if sets_notifications(command) => set_notifications(command, ctx.worker),
            Id::Monitor => self.start_monitor(ctx.client),
            _ => return None,
        })
    }

    fn execute_immediately(
        &mut self,
        spec: &CommandSpec,
        command: &Command,
        ctx: &DispatchContext,
    ) -> CommandResult {
        self.discovery.observe(spec.id, command);
        if spec.id == Id::Client
            && let Some(outcome) = self.inspect_tracking(command)
        {
            return outcome;
        }
        if spec.id == Id::Reset {
            self.set_tracking(None, ctx.client, ctx.worker);
            self.unsubscribe_all(ctx.worker);
            self.activity.monitor = None;
            self.reply_mode = ReplyMode::On;
        }
        let metrics = &self.thread.router.metrics;
        let is_subcommand = |name| command.len() == 2 && command.arg_is(1, name);
        match spec.id {
            Id::Acl => execute_acl(command, self.session.user_name()),
            Id::Client if is_subcommand("INFO") => Ok(Reply::Verbatim(self.describe())),
            // Over HTTP, every command needs its reply.
            Id::Client
                if let Some(mode) = ReplyMode::parse(command)
                    && self.connection.is_stream() =>
            {
                self.reply_mode = self.reply_mode.change_to(mode);
                Ok(Reply::Ok)
            }
            Id::Cluster | Id::Sentinel => {
                self.discovery.execute(spec.id, command, &self.thread.config.discovery)
            }
            Id::Config if is_subcommand("RESETSTAT") => {
                metrics.reset_statistics();
                Ok(Reply::Ok)
            }
            Id::Config | Id::Info => {
                let server_info = ServerInfo {
                    command_stats: metrics.command_stats(),
                    database: self.session.database(),
                    ..ctx.worker.server_info()
                };
                execute_server_command(spec.id, command, &server_info)
            }
            Id::Latency => {
                metrics.latency_monitor.lock().execute(command, &metrics.command_stats())
            }
            Id::SlowLog => metrics.slow_log.lock().execute(command),
            // A data command is local only if it asks for HELP.
            _ if matches!(spec.kind, Kind::Server | Kind::Read | Kind::Write) => {
                execute_server_command(spec.id, command, &ctx.worker.server_info())
            }
            _ => self.execute_connection_command(spec.id, command),
        }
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
            self.thread.router.metrics.failed_logins.record(
                "RESP",
                self.session.client_address(),
                user,
            );
        }
        if self.session.is_locked() != was_locked {
            self.connection.set_limits(self.thread.limits_for(&self.session));
        }
        outcome
    }
}
