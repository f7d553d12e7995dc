//! Shell. Executes the requests that a worker gets from the workers of this and other routers.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use resp::Protocol;
use router_protocol::settings::{SLOW_THRESHOLD, Target};
use router_protocol::workload::Cancellation;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::commands::tracking::invalidation;
use crate::data::cancellation::cancel_clients;
use crate::data::client::Client;
use crate::data::client_task::adopt;
use crate::data::user_store;
use crate::data::worker::Worker;
use crate::peers::filter::ClientFilter;
use crate::peers::message::{ClientMessage, Request, Response};
use crate::peers::{Envelope, Inbox};
use crate::routing::table::Table;

/// Executes the requests in a worker's inbox.
pub(super) struct InboxServer {
    inbox: RefCell<Inbox>,
    tables: watch::Receiver<Arc<Table>>,
    worker: Rc<Worker>,
}

impl InboxServer {
    pub(super) fn new(
        inbox: Inbox,
        tables: watch::Receiver<Arc<Table>>,
        worker: &Rc<Worker>,
    ) -> Rc<Self> {
        Rc::new(Self { inbox: RefCell::new(inbox), tables, worker: Rc::clone(worker) })
    }

    /// Runs until the task is aborted.
    pub(super) async fn serve(self: Rc<Self>) {
        while let Some(envelope) = poll_fn(|cx| self.inbox.borrow_mut().poll_recv(cx)).await {
            self.open(envelope);
        }
    }

    /// Executes the requests that are waiting, while the task of [`Self::serve`] cannot run.
    pub(super) fn serve_waiting(&self) {
        let n_waiting = self.inbox.borrow().len();
        let waiting = (0..n_waiting).map_while(|_| self.inbox.borrow_mut().try_recv().ok());
        waiting.for_each(|envelope| self.open(envelope));
    }

    fn open(&self, envelope: Envelope) {
        let worker = &self.worker;
        if let Some(parcel) = envelope.parcel {
            // The client must not find an older table here than on the worker that it has left.
            let table = Arc::clone(&self.tables.borrow());
            if !std::ptr::eq(&*worker.table(), Arc::as_ptr(&table)) {
                worker.install(table);
            }
            adopt(parcel, worker);
        }
        // The sender may have stopped waiting.
        let _ = envelope.respond_to.send(execute(&envelope.request, worker));
    }
}

fn execute(request: &Request, worker: &Worker) -> Response {
    let thread = &worker.thread;
    match request {
        Request::Deliver { client, message } => {
            let client = worker.connection(*client);
            Response::count(client.is_some_and(|client| accept(&client, message, worker)).into())
        }
        Request::List(filter) => {
            let mut response = Response::default();
            for client in matching(filter, worker) {
                response.push_lines(&client.state.borrow().describe());
            }
            response
        }
        Request::Kill { filter, caller } => {
            let clients = matching(filter, worker);
            let busy = clients.iter().filter_map(|client| client.id_if_busy());
            cancel_clients(busy.filter(|id| id != caller).collect(), &worker.table(), thread);
            clients.iter().for_each(|client| kill(client, *caller));
            Response::count(clients.len())
        }
        Request::Monitor { client } => Response::count((!worker.monitors.renew(*client)).into()),
        Request::KillScripts { user } => {
            Response::count(thread.router.supervisor.cancel(&Cancellation::Scripts { user: *user }))
        }
        Request::CancelClients(clients) => Response::count(
            thread.router.supervisor.cancel(&Cancellation::Clients(clients.clone())),
        ),
        Request::FlushScripts => {
            thread.scripts.flush();
            Response::default()
        }
        Request::Settings(sent) => {
            thread.router.settings.update(|record| record.merge(sent));
            Response::default()
        }
        Request::SetSlowThreshold(micros) => {
            let (target, now_ms) = (Target::from(&SLOW_THRESHOLD), thread.clock.unix_ms());
            thread.router.settings.update(|record| record.set(target, *micros, now_ms));
            Response::default()
        }
        Request::StoredUsers(record) => {
            user_store::adopt(record, worker);
            Response::default()
        }
        Request::LacksUser(name) => {
            Response::count(thread.router.accounts.directory().file.get(name).is_none().into())
        }
        Request::Leave => Response::default(),
        Request::Users => {
            let mut users = thread.user_meter.rates(Instant::now(), &thread.counters.users);
            for client in worker.connections() {
                let session = &client.state.borrow().session;
                if !session.is_locked() {
                    users.entry(session.user_id()).or_default().connections += 1;
                }
            }
            Response { users, ..Response::default() }
        }
    }
}

/// Passes a message to its client. Returns false if it does not apply to the client's state.
fn accept(client: &Client, message: &ClientMessage, worker: &Worker) -> bool {
    match message {
        ClientMessage::Probe => true,
        ClientMessage::Invalidate(keys) => {
            let protocol = client.state.borrow().session.protocol();
            let is_subscriber = client.state.borrow().session.subscriptions.n_bytes() > 0;
            // Any other client would take the message for a reply.
            if protocol == Protocol::Resp3 || is_subscriber {
                client.deliver_after_replies(&invalidation(keys.as_deref(), protocol).into());
            }
            true
        }
        ClientMessage::Unblock { is_error } => {
            let id = client.state.borrow().session.id();
            worker.thread.router.blocked_clients.unblock(id, *is_error)
        }
        ClientMessage::MonitorLines(lines) => {
            let is_monitor = client.state.borrow().activity.is_monitor();
            let may_monitor = is_monitor && client.state.borrow().session.rights().may_monitor();
            if may_monitor {
                client.deliver(&Bytes::copy_from_slice(lines.as_bytes()).into());
            }
            may_monitor
        }
    }
}

fn matching(filter: &ClientFilter, worker: &Worker) -> Vec<Rc<Client>> {
    let now_ms = worker.thread.clock.unix_ms();
    let mut clients = worker.connections();
    clients.retain(|client| filter.matches(&client.state.borrow().session, now_ms));
    clients
}

fn kill(client: &Client, caller: u64) {
    if client.state.borrow().session.id() == caller {
        // The connection closes after the reply to CLIENT KILL.
        client.state.borrow_mut().connection.discard_input();
    } else {
        client.disconnect();
    }
}
