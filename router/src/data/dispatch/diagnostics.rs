//! Shell. The commands that concern the clients of all routers: CLIENT LIST, KILL and UNBLOCK,
//! SCRIPT KILL and FLUSH, and MONITOR.

use std::borrow::Cow;
use std::rc::{Rc, Weak};

use resp::Command;
use resp::commands::{Role, arity_error};
use resp::redis::{NOT_AN_INTEGER, Reply, Session, parse_integer};
use ring::Feature;
use router_protocol::workload::Cancellation;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::data::cancellation::cancel_on_shards;
use crate::data::client::{Client, Connection, DeferredReply};
use crate::data::monitors::{MAX_MONITORS, RENEWAL_INTERVAL};
use crate::data::thread::Thread;
use crate::data::worker::Worker;
use crate::peers::filter::ClientFilter;
use crate::peers::message::{ClientMessage, MAX_LIST_BYTES, Receipt, Request, Response};

const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";

/// The work that yields a command's reply, or the text of an immediate error.
type Plan = Result<DeferredReply, Cow<'static, str>>;

pub(super) fn list_clients(command: &Command, session: &Session, thread: &Rc<Thread>) -> Plan {
    let filter = ClientFilter::of_list(command, session)?;
    let thread = Rc::clone(thread);
    Ok(Box::pin(async move {
        let _turn = thread.client_list_turn.lock().await;
        // A router that does not respond is left out, because applications depend on the rest.
        let lines = thread.request(Request::List(filter)).await.lines;
        lines.map(Reply::Verbatim).ok_or_else(|| {
            format!("ERR the list is over the limit of {MAX_LIST_BYTES} bytes; use TYPE or ID")
                .into()
        })
    }))
}

pub(super) fn kill_clients(command: &Command, session: &Session, worker: &Worker) -> Plan {
    let thread = Rc::clone(&worker.thread);
    let filter = ClientFilter::of_kill(command, session)?;
    if let Some(user) = filter.user.as_deref()
        && thread.router.accounts.existing(user.as_bytes()).is_none()
    {
        return Err(format!("ERR No such user '{}'", user.escape_debug()).into());
    }
    let is_old_form = command.len() == 3;
    let is_unique = filter.is_unique();
    let caller = session.id();
    Ok(Box::pin(async move {
        let is_final = |response: &Response| is_unique && response.count > 0;
        let response = thread.revoke(Request::Kill { filter, caller }, is_final).await;
        let count = response.count;
        if response.is_partial && !is_final(&response) {
            return Err(incomplete(&format!("killed at least {count} clients")));
        }
        match count {
            0 if is_old_form => Err("ERR No such client".into()),
            _ if is_old_form => Ok(Reply::Ok),
            _ => Ok(Reply::count(count)),
        }
    }))
}

/// Plans SCRIPT KILL or FUNCTION KILL. An admin kills the scripts of all users, and so does a user
/// whose ACL rules allow the command. Other roles, and confined users, kill only their own.
pub(super) fn kill_scripts(session: &Session, worker: &Worker) -> DeferredReply {
    let rights = session.rights();
    let kills_all =
        !rights.is_confined() && (rights.has_own_rules() || rights.role() == Role::Admin);
    let user = (!kills_all).then(|| session.user_id());
    let thread = Rc::clone(&worker.thread);
    let on_shards =
        cancel_on_shards(Cancellation::Scripts { user }, &worker.table(), &thread.config);
    Box::pin(async move {
        let on_routers = thread.request(Request::KillScripts { user });
        let (on_shards, on_routers) = tokio::join!(on_shards, on_routers);
        match (on_shards.count, on_routers.count, on_shards.is_partial) {
            (0, 0, false) => Err(NOT_BUSY.into()),
            (0, 0, true) => Err(format!("{NOT_BUSY} But some shard did not respond.").into()),
            _ => Ok(Reply::Ok),
        }
    })
}

/// Empties the script cache of every router. The stored scripts may be deleted afterwards.
pub(super) fn flush_scripts(thread: &Rc<Thread>) -> DeferredReply {
    let thread = Rc::clone(thread);
    Box::pin(async move {
        let is_partial = thread.request(Request::FlushScripts).await.is_partial;
        // A write that is in flight could otherwise bring its script back after the flush.
        thread.scripts.await_storing().await;
        // A router of release 0.5.0 never responds.
        if is_partial && thread.allows(Feature::ScriptFlushes) {
            return Err(incomplete("flushed the scripts of some routers"));
        }
        Ok(Reply::Ok)
    })
}

pub(super) fn unblock_client(command: &Command, thread: &Rc<Thread>) -> Plan {
    let is_error = match command.len() {
        3 => false,
        4 if command.arg_is(3, "TIMEOUT") => false,
        4 if command.arg_is(3, "ERROR") => true,
        4 => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
        _ => return Err(arity_error("client|unblock").into()),
    };
    let id = command.arg(2).and_then(parse_integer).ok_or(NOT_AN_INTEGER)?;
    let id = u64::try_from(id).unwrap_or_default();
    let thread = Rc::clone(thread);
    Ok(Box::pin(async move {
        match thread.deliver(id, ClientMessage::Unblock { is_error }).await {
            Receipt::Unknown => Err(incomplete("the client may still be blocked")),
            receipt => Ok(Reply::flag(receipt == Receipt::Delivered)),
        }
    }))
}

/// The reply waits until the workers have started to send their commands.
pub(super) fn start_monitor(
    client: &Rc<Client>,
    session: &Session,
    connection: &Connection,
    thread: &Rc<Thread>,
) -> Plan {
    if !connection.is_stream() {
        return Err("ERR MONITOR needs a RESP connection; use a Redis client".into());
    }
    let id = session.id();
    let thread = Rc::clone(thread);
    let client = Rc::clone(client);
    Ok(Box::pin(async move {
        let renewal = spawn_local(renew_leases(Rc::downgrade(&client), id, Rc::clone(&thread)));
        client.state.borrow_mut().activity.start_monitoring(renewal);
        if thread.request(Request::Monitor { client: id }).await.count == 0 {
            return Ok(Reply::Ok);
        }
        client.state.borrow_mut().activity.stop_monitoring();
        Err(format!("ERR a cluster is limited to {MAX_MONITORS} monitors; close one").into())
    }))
}

/// Keeps a monitor's leases alive. Disconnects it once it has missed lines or lost its right.
async fn renew_leases(client: Weak<Client>, id: u64, thread: Rc<Thread>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let has_missed_lines = thread.request(Request::Monitor { client: id }).await.count > 0;
        let Some(client) = client.upgrade() else { return };
        if has_missed_lines || !client.state.borrow().session.rights().may_monitor() {
            if client.disconnect() {
                tracing::warn!(id, has_missed_lines, "disconnected a monitor");
            }
            return;
        }
    }
}

/// The error for a command that may not have reached every router.
fn incomplete(outcome: &str) -> Cow<'static, str> {
    format!("TRYAGAIN {outcome}, but some router did not respond; try again").into()
}
