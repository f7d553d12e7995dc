//! Shell. The commands that set up client-side caching and keyspace notifications.

use std::borrow::Cow;
use std::rc::Rc;

use bytes::Bytes;
use resp::commands::arity_error;
use resp::redis::{CommandResult, EventClasses, NOTIFY_KEYSPACE_EVENTS, Reply, Session};
use resp::{Command, Protocol};

use super::DispatchContext;
use crate::commands::tracking::{Tracking, written_keys};
use crate::data::client::{Connection, DeferredReply};
use crate::data::worker::Worker;
use crate::error_replies::MORE_MEMORY;
use crate::peers::filter::ClientFilter;
use crate::peers::message::{ClientMessage, Receipt, Request, Response};

/// Records the keys that the client may cache after `command`, and returns the cached keys
/// that it may write.
pub(super) fn track(
    tracking: &mut Tracking,
    session: &Session,
    command: &Command,
    worker: &Worker,
) -> Vec<Bytes> {
    let commands = if command.name_is("EXEC") {
        &session.transaction().commands[..]
    } else if command.name_is("DISCARD") {
        &[]
    } else if session.is_restricted() || command.name_is("MULTI") || command.name_is("CLIENT") {
        // These leave an exception by CLIENT CACHING in force.
        return Vec::new();
    } else {
        std::slice::from_ref(command)
    };
    let caches = &worker.messaging.caches;
    let id = session.id();
    let hears_own_writes = session.protocol() == Protocol::Resp3
        && tracking.redirect.is_none()
        && !tracking.is_no_loop;
    let written = written_keys(commands).take_while(|_| hears_own_writes);
    let outdated = written.filter(|key| tracking.has_prefix_of(key) || caches.untrack(id, key));
    let outdated = outdated.map(Bytes::copy_from_slice).collect();
    caches.track(id, tracking.cached_keys(commands));
    outdated
}

/// Executes CLIENT CACHING, GETREDIR or TRACKINGINFO. Returns `None` for other subcommands.
pub(super) fn inspect_tracking(
    tracking: Option<&mut Tracking>,
    command: &Command,
) -> Option<CommandResult> {
    if command.arg_is(1, "CACHING") {
        return Some(Tracking::set_caching(tracking, command));
    }
    let tracking = tracking.as_deref();
    let (name, reply) = if command.arg_is(1, "GETREDIR") {
        ("client|getredir", Reply::Integer(Tracking::redirection(tracking)))
    } else if command.arg_is(1, "TRACKINGINFO") {
        ("client|trackinginfo", Tracking::info(tracking))
    } else {
        return None;
    };
    Some(if command.len() == 2 { Ok(reply) } else { Err(arity_error(name).into()) })
}

/// Plans CLIENT TRACKING. Its reply waits until the shards report the writes that it needs.
pub(super) fn change_tracking(
    command: &Command,
    current: Option<&Tracking>,
    session: &Session,
    connection: &Connection,
    ctx: &DispatchContext,
) -> Result<DeferredReply, Cow<'static, str>> {
    let tracking = Tracking::parse(command, current)?;
    if !connection.is_stream() {
        return Err("ERR tracking needs a RESP connection; use a Redis client".into());
    }
    let id = session.id();
    let owner = session.rights().is_confined().then(|| session.user_name().to_owned());
    let client = Rc::clone(ctx.client);
    let worker = Rc::clone(ctx.worker);
    Ok(Box::pin(async move {
        let Some(tracking) = tracking else {
            client.state.borrow_mut().set_tracking(None, &client, &worker);
            return Ok(Reply::Ok);
        };
        check_shards_known(&worker)?;
        if let Some(redirect) = tracking.redirect {
            check_redirect(redirect, owner, &worker).await?;
        }
        if !worker.messaging.caches.has_room_for(id, &tracking.mode) {
            let advice = format!("use fewer, or {MORE_MEMORY}");
            return Err(format!("TRYAGAIN no memory is free for prefixes; {advice}").into());
        }
        if client.is_connected() {
            client.state.borrow_mut().set_tracking(Some(tracking), &client, &worker);
        }
        // While a shard is out of reach, the client is told again and again to drop its cache.
        worker.messaging.synced().await;
        worker.messaging.caches.confirm(id);
        Ok(Reply::Ok)
    }))
}

/// Whether this is a CONFIG SET of `notify-keyspace-events` alone.
pub(super) fn sets_notifications(command: &Command) -> bool {
    command.len() == 4 && command.arg_is(1, "SET") && command.arg_is(2, NOTIFY_KEYSPACE_EVENTS)
}

/// Plans that command. Its reply waits until every shard has stored the setting.
pub(super) fn set_notifications(
    command: &Command,
    worker: &Rc<Worker>,
) -> Result<DeferredReply, Cow<'static, str>> {
    let classes = EventClasses::parse(command.arg(3).unwrap_or_default())?;
    let worker = Rc::clone(worker);
    Ok(Box::pin(async move {
        check_shards_known(&worker)?;
        worker.messaging.set_notifications(classes);
        await_setting(&worker).await
    }))
}

/// Waits until every shard has stored the settings that it has been sent.
pub(super) async fn await_setting(worker: &Worker) -> Result<Reply, Cow<'static, str>> {
    if worker.messaging.synced().await {
        return Ok(Reply::Ok);
    }
    Err("TRYAGAIN some shard has not stored the setting; it will once it can be reached".into())
}

fn check_shards_known(worker: &Worker) -> Result<(), &'static str> {
    if !worker.knows_shards() {
        return Err("TRYAGAIN the router does not know the shards yet");
    }
    Ok(())
}

/// Checks that the target exists, and that it is a connection of the user `owner`, if given.
async fn check_redirect(
    target: u64,
    owner: Option<String>,
    worker: &Worker,
) -> Result<(), &'static str> {
    let receipt = match owner {
        None => worker.thread.deliver(target, ClientMessage::Probe).await,
        Some(user) => {
            let request = Request::List(ClientFilter::of_client(target, user));
            let listed = worker.thread.request(request).await;
            let count = listed.lines.as_deref().map_or(0, |text| text.lines().count());
            Response { count, ..listed }.receipt()
        }
    };
    match receipt {
        Receipt::Delivered => Ok(()),
        Receipt::NoSuchClient => Err("ERR The client ID you want redirect to does not exist"),
        Receipt::Unknown => Err("TRYAGAIN the router of that client did not respond; try again"),
    }
}
