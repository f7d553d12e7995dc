//! Shell. Executes the commands that need no shard.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::{
    CommandResult, PasswordCheck, RESTORING, Reply, ServerInfo, Unlisted, execute_server_command,
    lists_command_stats, time_reply,
};

use super::DispatchContext;
use super::diagnostics::{kill_clients, kill_scripts, list_clients, start_monitor, unblock_client};
use super::documents::{Treatment, plan_probe, treat};
use super::login::Execution;
use super::pubsub::unsubscribe_all;
use super::tracking::{change_tracking, inspect_tracking};
use crate::PipelineOrder;
use crate::commands::tracking::Tracking;
use crate::data::client::{Action, Client, ClientState, DeferredReply, ReplyMode, Work};
use crate::data::standalone::plan_cluster;
use crate::data::worker::Worker;
use crate::data::{settings, user_store};

impl ClientState {
    pub(super) fn execute_locally(
        &mut self,
        spec: &'static CommandSpec,
        command: &Command,
        ctx: &DispatchContext,
    ) {
        self.activity.record(spec, command);
        let execution = match self.plan_deferred(spec.id, command, ctx) {
            Some(planned) => {
                planned.map_or_else(|it| Execution::Done(Err(it)), Execution::Deferred)
            }
            None if matches!(spec.id, Id::Auth | Id::Hello) => {
                self.log_in(spec.id, command, ctx.client)
            }
            None => Execution::Done(self.execute_immediately(spec, command, ctx)),
        };
        let outcome = match execution {
            Execution::Done(outcome) => outcome,
            Execution::Deferred(reply) => {
                let work = Work::task(Action::Deferred(reply));
                return self.enqueue_untimed(spec.id, 0, command.raw().len(), work, ctx);
            }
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
            Id::Acl => Ok(user_store::plan(command, ctx.worker)?),
            Id::Client if command.arg_is(1, "KILL") => kill_clients(command, session, ctx.worker),
            Id::Client if command.arg_is(1, "LIST") => list_clients(command, session, thread),
            Id::Client if command.arg_is(1, "UNBLOCK") => unblock_client(command, thread),
            Id::Client if command.arg_is(1, "TRACKING") => {
                change_tracking(command, tracking.as_deref(), session, connection, ctx)
            }
            Id::Config => settings::plan(command, session.database(), ctx.worker)?,
            Id::Script | Id::Function => Ok(kill_scripts(session, ctx.worker)),
            Id::Command | Id::Info | Id::Module => {
                Ok(plan_probe(id, command, session.database(), ctx.worker)?)
            }
            Id::Cluster => {
                Ok(plan_cluster(command, &self.discovery, session.database(), ctx.worker)?)
            }
            Id::Time if thread.config.options.pipeline_order == PipelineOrder::Strict => {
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
            Id::Acl => self.execute_acl(command),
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
            Id::Info if lists_command_stats(command) => {
                let server_info = ServerInfo {
                    command_stats: metrics.command_stats(),
                    ..ctx.worker.server_info(self.session.database())
                };
                execute_server_command(spec.id, command, &server_info)
            }
            Id::Latency => {
                let stats = command.arg_is(1, "HISTOGRAM").then(|| metrics.command_stats());
                metrics.latency_monitor.lock().execute(command, &stats.unwrap_or_default())
            }
            // Dapr must not get as far as its probe before the restore has set `json-documents`.
            Id::Ping if self.thread.is_restoring.get() && self.connection.is_stream() => {
                Err(RESTORING.into())
            }
            Id::SlowLog => {
                metrics.slow_log.lock().execute(command, self.session.rights().reads_all_keys())
            }
            // A data command is local only if it asks for HELP.
            _ if matches!(spec.kind, Kind::Server | Kind::Read | Kind::Write) => {
                execute_server_command(
                    spec.id,
                    command,
                    &ctx.worker.server_info(self.session.database()),
                )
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
        let database = self.session.next_database();
        let treatment = treat(command, database, ctx.worker);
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
        let now_ms = self.thread.clock.unix_ms();
        let outcome = self.session.execute(id, command, now_ms, |_, _| PasswordCheck::Incorrect);
        if id == Id::Reset && self.session.is_locked() {
            self.connection.set_limits(self.thread.limits_for(&self.session));
            if let Some(user) = self.thread.router.accounts.anonymous_user() {
                self.log_in_implicitly(user)?;
            }
        }
        outcome
    }
}
