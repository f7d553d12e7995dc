//! Shell. Executes the commands that need no shard.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::{
    CommandResult, JSON_DOCUMENTS, PasswordCheck, RESTORING, Reply, ServerInfo, Unlisted,
    execute_acl, execute_server_command, time_reply,
};

use super::DispatchContext;
use super::diagnostics::{
    kill_clients, kill_scripts, list_clients, set_slow_threshold, sets_slow_threshold,
    start_monitor, unblock_client,
};
use super::documents::{Treatment, plan_probe, plan_setting, treat};
use super::pubsub::unsubscribe_all;
use super::tracking::{change_tracking, inspect_tracking, set_notifications, sets_notifications};
use crate::PipelineOrder;
use crate::commands::tracking::Tracking;
use crate::data::client::{Action, Client, ClientState, DeferredReply, ReplyMode, Work};
use crate::data::standalone::{plan_cluster, plan_config};
use crate::data::worker::Worker;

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
                let work = Work::task(Action::Deferred(reply));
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

    /// Plans a command that involves other workers or a stored setting, or that must wait for the
    /// earlier commands. Returns `None` for any other.
    fn plan_deferred(
        &self,
        id: Id,
        command: &Command,
        ctx: &DispatchContext,
    ) -> Option<Result<DeferredReply, Cow<'static, str>>> {
        let Self { session, connection, thread, tracking, .. } = self;
        Some(match id {
            Id::Client if command.arg_is(1, "KILL") => kill_clients(command, session, thread),
            Id::Client if command.arg_is(1, "LIST") => list_clients(command, session, thread),
            Id::Client if command.arg_is(1, "UNBLOCK") => unblock_client(command, thread),
            Id::Client if command.arg_is(1, "TRACKING") => {
                change_tracking(command, tracking.as_deref(), session, connection, ctx)
            }
            Id::Config if sets_notifications(command) => set_notifications(command, ctx.worker),
            Id::Config if sets_slow_threshold(command) => set_slow_threshold(command, thread),
            Id::Script | Id::Function => Ok(kill_scripts(session, ctx.worker)),
            Id::Config if command.arg_is(2, JSON_DOCUMENTS) => {
                Ok(plan_setting(command, ctx.worker)?)
            }
            Id::Command | Id::Info | Id::Module => {
                Ok(plan_probe(id, command, session.database(), ctx.worker)?)
            }
            Id::Config => Ok(plan_config(command, ctx.worker)?),
            Id::Cluster => {
                Ok(plan_cluster(command, &self.discovery, session.database(), ctx.worker)?)
            }
            Id::Time if thread.config.pipeline_order == PipelineOrder::Strict => {
                let thread = Rc::clone(thread);
                Ok(Box::pin(async move {
                    Ok(time_reply(Duration::from_micros(thread.clock.unix_micros())))
                }))
            }
            Id::Monitor => start_monitor(ctx.client, session, connection, thread),
            _ => return None,
        })
    }

    pub(super) fn execute_immediately(
        &mut self,
        spec: &CommandSpec,
        command: &Command,
        ctx: &DispatchContext,
    ) -> CommandResult {
        self.discovery.observe(spec.id, command);
        if spec.id == Id::Client
            && let Some(outcome) = inspect_tracking(self.tracking.as_deref_mut(), command)
        {
            return outcome;
        }
        if spec.id == Id::Reset {
            self.set_tracking(None, ctx.client, ctx.worker);
            unsubscribe_all(&mut self.session, ctx.worker);
            self.activity.stop_monitoring();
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
            // Dapr must not get as far as its probe before the restore has set `json-documents`.
            Id::Ping if self.thread.is_restoring.get() && self.connection.is_stream() => {
                Err(RESTORING.into())
            }
            Id::SlowLog => metrics.slow_log.lock().execute(command),
            // A data command is local only if it asks for HELP.
            _ if matches!(spec.kind, Kind::Server | Kind::Read | Kind::Write) => {
                execute_server_command(spec.id, command, &ctx.worker.server_info())
            }
            _ => self.execute_connection_command(spec.id, command),
        }
    }

    /// Turns tracking on or off. `client` is this client.
    pub(super) fn set_tracking(
        &mut self,
        new: Option<Tracking>,
        client: &Rc<Client>,
        worker: &Worker,
    ) {
        if new.is_some() || self.tracking.is_some() {
            worker.messaging.set_tracking(
                self.session.id(),
                client,
                new.as_ref().map(|tracking| &tracking.mode),
            );
            self.tracking = new.map(Box::new);
        }
    }

    /// Answers a JSON command that is turned off, or may be. Returns false if it runs as usual.
    #[cold]
    pub(super) fn intercept_json(&mut self, command: &Command, ctx: &DispatchContext) -> bool {
        let treatment = treat(command, ctx.worker);
        if !matches!(treatment, Treatment::Usual) {
            self.session.reject_command();
        }
        match treatment {
            Treatment::Usual => return false,
            Treatment::Unknown => self.handle_unlisted(command),
            Treatment::Probe(reply) => {
                let work = Work::task(Action::Deferred(reply));
                self.enqueue(None, 0, command.raw().len(), work, ctx);
            }
        }
        true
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
        self.session.lists_json_module = self.thread.router.documents.is_on();
        let was_locked = self.session.is_locked();
        let mut refused_name = None;
        let check = |name: &[u8], given: &[u8]| {
            let result = self.thread.accounts.check(name, given);
            refused_name = (result == PasswordCheck::Incorrect).then(|| name.to_vec());
            if let PasswordCheck::Correct(user) = &result
                && self.user_permit.as_ref().is_none_or(|permit| permit.user() != user.name)
            {
                match self.thread.register_login(user) {
                    Ok(permit) => self.user_permit = Some(permit),
                    Err(reason) => {
                        // A leak would otherwise go on, with connections that count for no user.
                        if self.user_permit.is_none() {
                            self.connection.discard_input();
                        }
                        return PasswordCheck::Refused(reason);
                    }
                }
            }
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
        if matches!(id, Id::Auth | Id::Hello) {
            self.close_if_namespace_changed();
        }
        outcome
    }
}
