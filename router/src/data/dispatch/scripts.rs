//! Shell. Resolves the scripts and functions of a request from the router's caches, so that the
//! request can be planned.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use resp::Command;
use resp::commands::{Id, Rights, Role};
use resp::redis::{Reply, SCRIPT_DATABASE};
use ring::KeyHash;
use tokio::time::Instant;

use super::diagnostics::flush_scripts;
use super::{planner, route_command};
use crate::commands::merge::Gather;
use crate::commands::queued_answers::QueuedAnswers;
use crate::commands::request::ClientRequest;
use crate::commands::route::Route;
use crate::commands::scripts::long_script_to_load;
use crate::commands::walk::Walk;
use crate::data::client::{Action, Work};
use crate::data::thread::Thread;

const LONG_LOAD: &str = resp::refusal!(
    "EXECABORT Transaction discarded because of: it loads a script over 64 \
    KiB; load that before MULTI"
);

/// The database and the work for the shards, or an immediate reply.
type Plan = Result<(u8, Work), Reply>;

/// The role by which a script judges its caller, unless rules are attached to its call.
#[inline]
pub(super) fn role_of(rights: &Rights) -> Role {
    if rights.is_unrestricted() { Role::Admin } else { rights.role() }
}

/// Plans one client's requests that may refer to scripts or functions.
pub(super) struct ScriptResolver<'a> {
    thread: &'a Rc<Thread>,
    rights: &'a Rights,
    hash: KeyHash,
    /// Set for a transaction with commands that the router answers.
    answers: Option<&'a mut QueuedAnswers>,
}

impl<'a> ScriptResolver<'a> {
    pub(super) const fn new(
        thread: &'a Rc<Thread>,
        rights: &'a Rights,
        hash: KeyHash,
        answers: Option<&'a mut QueuedAnswers>,
    ) -> Self {
        Self { thread, rights, hash, answers }
    }

    /// Like [`Self::plan`], but first looks up the scripts that are not cached.
    pub(super) fn look_up_or_plan(&mut self, request: ClientRequest, route: Option<Route>) -> Plan {
        if let ClientRequest::Command(command) = &request
            && let Some(text) = long_script_to_load(command)
        {
            return self.check_then_load(text, request);
        }
        self.look_up_checked(request, route)
    }

    /// Plans the SCRIPT LOAD of a long script, which is first compiled on another thread.
    #[cold]
    fn check_then_load(&self, text: Bytes, request: ClientRequest) -> Plan {
        let check = self.thread.scripts.clone().check_long(text, self.thread.retry_timeout());
        Ok((SCRIPT_DATABASE, Work::after_task(Action::Deferred(check.boxed_local()), request)))
    }

    fn look_up_checked(&mut self, request: ClientRequest, route: Option<Route>) -> Plan {
        let lookups = self.thread.scripts.lookups(&request, self.rights.role());
        if lookups.is_empty() {
            return self.plan(request, route);
        }
        let hash = KeyHash { database: SCRIPT_DATABASE, ..self.hash };
        let gather = Box::new(Gather::of_transaction(&lookups, hash));
        Ok((SCRIPT_DATABASE, Work::Lookup { gather, then: Box::new(request) }))
    }

    /// Plans a request whose scripts have been looked up. `route` is that of a single command.
    pub(super) fn plan(&mut self, mut request: ClientRequest, route: Option<Route>) -> Plan {
        if let Some(answers) = &mut self.answers {
            if request.commands().iter().any(|command| long_script_to_load(command).is_some()) {
                return Err(Reply::Error(LONG_LOAD.into()));
            }
            let execute = |_, command: &Command| self.thread.scripts.execute(command);
            answers.answer(request.commands_mut(), |id| id == Id::Script, execute)?;
        }
        let calls_functions = request.calls_functions();
        if !calls_functions && request.function_command().is_none() {
            return self.plan_bound(request, route);
        }
        // A lease needs real time. The thread's own clock stands still while the process is paused.
        if calls_functions && self.thread.scripts.functions.is_valid_at(Instant::now()) {
            return self.plan_calls(request, route);
        }
        Ok((self.hash.database, Work::catalog(request)))
    }

    /// Plans a request whose preparatory task has succeeded: SCRIPT FLUSH, SCRIPT LOAD, or calls of
    /// functions.
    pub(super) fn plan_after_task(&mut self, request: ClientRequest) -> Plan {
        if let ClientRequest::Command(command) = &request
            && command.name_is("SCRIPT")
        {
            if command.arg_is(1, "LOAD") {
                return self.look_up_checked(request, None);
            }
            return Ok((SCRIPT_DATABASE, Work::Walk(Box::new(Walk::flush(false)))));
        }
        self.plan_calls(request, None)
    }

    /// Plans a request that calls functions, and for which the router's catalog is valid.
    fn plan_calls(&mut self, mut request: ClientRequest, route: Option<Route>) -> Plan {
        // Routing by the name sends all calls of a function without keys to one shard.
        let route = match &request {
            ClientRequest::Command(command) => {
                route.or_else(|| Some(route_command(self.thread, command, self.rights, self.hash)))
            }
            ClientRequest::Transaction(_) => None,
        };
        self.thread.scripts.bind_functions(&mut request);
        self.plan_bound(request, route)
    }

    fn plan_bound(&mut self, request: ClientRequest, route: Option<Route>) -> Plan {
        if let ClientRequest::Transaction(transaction) = &request {
            self.hash.database = transaction.start_database().unwrap_or(self.hash.database);
        }
        let role = self.rights.role();
        let planner = planner(self.thread, self.hash);
        let history = self.thread.script_history.borrow();
        let scripts = &self.thread.scripts;
        let work = match request {
            ClientRequest::Transaction(mut transaction) => {
                scripts.resolve_all(&mut transaction.commands, role);
                planner.exec(transaction, &history)
            }
            ClientRequest::Command(command) => {
                let reroute = || route_command(self.thread, &command, self.rights, self.hash);
                match route.unwrap_or_else(reroute) {
                    Route::One { point, writes, .. } => {
                        let call = scripts.pin(command, role);
                        let writes = writes && role >= Role::Write;
                        Ok(planner.call_in_slot(call, point, writes, &history))
                    }
                    Route::Spanning(_) => {
                        planner.spanning(ClientRequest::Command(scripts.resolve(command, role)))
                    }
                    Route::Refuse(error) => Err(error),
                    _ => return self.plan_script_command(command),
                }
            }
        };
        work.map(|work| (self.hash.database, work)).map_err(|error| Reply::Error(error.into()))
    }

    fn plan_script_command(&self, command: Command) -> Plan {
        match self.thread.scripts.execute(&command).unwrap_or_else(Reply::Error) {
            Reply::Ok if command.arg_is(1, "FLUSH") => {
                let wait = Action::Deferred(flush_scripts(self.thread));
                Ok((SCRIPT_DATABASE, Work::after_task(wait, ClientRequest::Command(command))))
            }
            reply => Err(reply),
        }
    }
}
