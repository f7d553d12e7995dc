//! Shell. Chooses the work for scripts, transactions and commands on several keys.

use resp::Command;
use resp::commands::{CommandSpec, Id, Role};
use resp::redis::{
    DATABASES, Reply, SCRIPT_DATABASE, ServerInfo, Transaction, execute_server_command,
};
use ring::{KeyHash, Point};
use tokio::time::Instant;

use super::DispatchContext;
use super::transaction::{Placement, place, split};
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::route::Route;
use crate::commands::script_history::{Behavior, Fingerprint};
use crate::commands::walk::Walk;
use crate::data::client::{ClientState, PipelineEntry, Scope, TaskStage, Work, tag_with_database};
use crate::data::worker::Worker;

/// A client that sends more unknown scripts than this in a row probably generates them. Running
/// each one alone would teach nothing, so they are pipelined.
const MAX_TRIALS_IN_A_ROW: u8 = 32;
/// Maximum number of INFO commands that are answered in one transaction.
const MAX_QUEUED_INFOS: usize = 16;

const NO_FUNCTIONS: &str = "ERR functions are not available until every shard and router has been \
    upgraded and hash tags are on";

impl ClientState {
    /// Accepts a request that may refer to scripts, and first looks up any that are not cached.
    /// `route` is that of a single command.
    pub(super) fn accept_script_request(
        &mut self,
        id: Id,
        mut request: ClientRequest,
        route: Option<Route>,
        ctx: &DispatchContext,
    ) {
        answer_info(&mut request, self.session.database(), ctx.worker);
        let len = request.n_bytes();
        let hash = self.key_hash();
        let lookups = self.thread.scripts.lookups(&request, self.session.role());
        if !lookups.is_empty() && self.thread.supports_databases.get() {
            let hash = KeyHash { database: SCRIPT_DATABASE, ..hash };
            let gather = Box::new(Gather::of_transaction(&lookups, hash));
            let work = Work::Lookup { gather, then: Box::new(request) };
            return self.enqueue(Some(id), hash.database, len, work, ctx);
        }
        match self.plan(request, route) {
            Ok((database, work)) => self.enqueue(Some(id), database, len, work, ctx),
            Err(reply) => self.reply_with(&reply, false),
        }
    }

    /// If the lookup at this position has finished, replaces it with the original command or
    /// that command's reply, and returns true.
    pub(crate) fn continue_after_lookup(&mut self, position: usize) -> bool {
        let lookup = self.pipeline.entry(position).and_then(PipelineEntry::take_lookup);
        let Some((gather, then)) = lookup else { return false };
        let planned = match gather {
            Some(gather) => {
                self.thread.scripts.cache_fetched(gather.finish(&mut self.session));
                self.plan(then, None)
            }
            None => self.plan_calls(then, None),
        };
        match planned {
            Ok((database, work)) => self.replace_work(position, database, work),
            Err(reply) => self.complete_with(position, &reply),
        }
        true
    }

    pub(super) fn replace_work(&mut self, position: usize, database: u8, mut work: Work) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        if let Work::One { frame, .. } = &mut work {
            tag_with_database(frame, database);
        }
        entry.database = database;
        entry.work = work;
        entry.wait = None;
    }

    /// Returns the database and the work for the shards, or `Err` with an immediate reply.
    fn plan(&mut self, request: ClientRequest, route: Option<Route>) -> Result<(u8, Work), Reply> {
        let calls_functions = request.calls_functions();
        if !calls_functions && request.function_command().is_none() {
            return self.plan_bound(request, route);
        }
        if !self.thread.supports_redis_7_4.get() {
            return Err(Reply::Error(NO_FUNCTIONS.into()));
        }
        // A lease needs real time. The thread's own clock stands still while the process is paused.
        if calls_functions && self.thread.scripts.functions.is_valid_at(Instant::now()) {
            return self.plan_calls(request, route);
        }
        let work = Work::Catalog { request: Box::new(request), stage: TaskStage::New };
        Ok((self.session.database(), work))
    }

    /// Plans a request that calls functions, and for which the router's catalog is valid.
    fn plan_calls(
        &mut self,
        mut request: ClientRequest,
        route: Option<Route>,
    ) -> Result<(u8, Work), Reply> {
        // Routing by the name sends all calls of a function without keys to one shard.
        let route = match &request {
            ClientRequest::Command(command) => route.or_else(|| Some(self.route(command))),
            ClientRequest::Transaction(_) => None,
        };
        self.thread.scripts.bind_functions(&mut request);
        self.plan_bound(request, route)
    }

    fn plan_bound(
        &mut self,
        request: ClientRequest,
        route: Option<Route>,
    ) -> Result<(u8, Work), Reply> {
        let role = self.session.role();
        let scripts = &self.thread.scripts;
        let work = match request {
            ClientRequest::Transaction(transaction) => self.plan_exec(transaction),
            ClientRequest::Command(command) => {
                match route.unwrap_or_else(|| self.route(&command)) {
                    Route::One { point, writes, .. } => {
                        let request = ClientRequest::Command(scripts.resolve(command, role));
                        Ok(self.plan_in_slot(request, point, writes && role >= Role::Write))
                    }
                    Route::Spanning(_) => {
                        self.plan_spanning(ClientRequest::Command(scripts.resolve(command, role)))
                    }
                    Route::Refuse(error) => Err(error),
                    _ => return self.plan_script_command(&command),
                }
            }
        };
        work.map(|work| (self.session.database(), work)).map_err(|it| Reply::Error(it.into()))
    }

    fn plan_script_command(&self, command: &Command) -> Result<(u8, Work), Reply> {
        match self.thread.scripts.execute(command).unwrap_or_else(Reply::Error) {
            Reply::Ok if command.arg_is(1, "FLUSH") && self.thread.supports_databases.get() => {
                Ok((SCRIPT_DATABASE, Work::Walk(Box::new(Walk::flush(false)))))
            }
            reply => Err(reply),
        }
    }

    fn plan_exec(&mut self, mut transaction: Transaction) -> Result<Work, String> {
        self.thread.scripts.resolve_all(&mut transaction.commands, self.session.role())?;
        let placement = place(&transaction, self.key_hash())?;
        let request = ClientRequest::Transaction(transaction);
        match placement {
            Placement::InSlot { point, writes } => Ok(self.plan_in_slot(request, point, writes)),
            Placement::Spanning => self.plan_spanning(request),
        }
    }

    /// Plans a request whose declared keys are in the slot of `point`. A script may use others.
    fn plan_in_slot(&mut self, request: ClientRequest, point: Point, writes: bool) -> Work {
        let mut scope = Scope::Slot;
        if let Some(script) = Fingerprint::of(request.commands(), false) {
            let behavior = self.thread.script_history.borrow().behavior(script);
            self.n_unknown_scripts =
                if behavior.is_none() { self.n_unknown_scripts.saturating_add(1) } else { 0 };
            let needs_trial = self.n_unknown_scripts <= MAX_TRIALS_IN_A_ROW;
            scope = match behavior {
                _ if !self.uses_transactions() || self.key_hash().is_colocated() => {
                    Scope::Script(script)
                }
                Some(Behavior::Escaped(_)) => return Work::spanning(request, Some(script)),
                None if needs_trial => Scope::Trial(script),
                None | Some(Behavior::Stayed) => Scope::Script(script),
            };
        }
        let frame = match request {
            ClientRequest::Command(command) => command.into_raw(),
            transaction => transaction.frame(),
        };
        Work::One { frame, point, writes, scope, sent: false }
    }

    /// Plans a request that is known to use several slots. An error is the text of its reply.
    pub(super) fn plan_spanning(&self, request: ClientRequest) -> Result<Work, String> {
        if !self.uses_transactions() {
            return split(&request, self.key_hash());
        }
        let script = Fingerprint::of(request.commands(), true);
        Ok(Work::spanning(request, script))
    }

    /// Plans a command such as MGET, which can be split by key. On one shard, it stays pipelined.
    pub(super) fn plan_gather(
        &self,
        spec: &'static CommandSpec,
        command: Command,
        worker: &Worker,
    ) -> Work {
        let hash = self.key_hash();
        // A restore has the cluster to itself.
        let is_split = matches!(spec.id, Id::Watch | Id::RingkvInsert)
            || self.thread.config.split_multi_key
            || self.thread.is_restoring.get()
            || !self.uses_transactions();
        if is_split {
            return Work::Gather(Box::new(Gather::new(spec, command, hash)));
        }
        let keys = spec.key_positions(&command).filter_map(|position| command.arg(position));
        let mut points = Vec::new();
        if worker.has_one_owner(keys.map(|key| hash.point(key)).inspect(|it| points.push(*it))) {
            Work::Gather(Box::new(Gather::atomic(spec, command, points)))
        } else {
            Work::spanning(ClientRequest::Command(command), None)
        }
    }

    /// Whether the client's next request may run as a transaction across shards.
    fn uses_transactions(&self) -> bool {
        self.thread.supports_transactions.get() && self.session.database() < DATABASES
    }
}

/// Replaces each INFO in a transaction with an ECHO of its reply, which only the router knows.
fn answer_info(request: &mut ClientRequest, database: u8, worker: &Worker) {
    let infos = request.commands_mut().iter_mut().filter(|command| command.name_is("INFO"));
    for command in infos.take(MAX_QUEUED_INFOS) {
        let info = ServerInfo { database, ..worker.server_info() };
        let reply = execute_server_command(Id::Info, command, &info);
        if let Ok(Reply::Verbatim(text)) = reply {
            *command = Command::new(&["ECHO", &text]);
        }
    }
}
