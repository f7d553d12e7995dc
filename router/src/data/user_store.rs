//! Shell. Reads and changes the users of ACL SETUSER, which are one record of the cluster (ADR 27).

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use resp::redis::{CommandResult, DEFAULT_USER, MARKER_DATABASE, USERS_KEY};
use resp::{Command, Value};
use shard_api::UsersRecord;
use tokio::time::{sleep, timeout};

use crate::accounts::Directory;
use crate::commands::acl;
use crate::data::client::DeferredReply;
use crate::data::worker::Worker;
use crate::peers::message::Request;

/// While there are stored users, a router looks this often for a change that it was not told of.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const NO_LOGINS: &str = "ERR this cluster requires no login, so a user would restrict nobody; give \
    it a password or a users file first";
const UNREADABLE: &str = "ERR this router cannot read the stored users; upgrade it if it is older \
    than the others";
const UNREACHABLE: &str = "TRYAGAIN the shard that stores the users has not responded; try again";
const CONTENDED: &str = "TRYAGAIN other clients keep changing the users; the command was not \
    applied; try again";
const NOT_EVERYWHERE: &str = "TRYAGAIN the change is stored, but some router did not respond, and \
    applies it once it can read it; repeat the command to confirm that";

/// Keeps the router's copy current, and never returns. A cluster without stored users pays nothing.
pub(super) async fn follow(worker: Rc<Worker>) {
    let accounts = &worker.thread.router.accounts;
    let stored = &accounts.stored;
    stored.wait_for_version().await;
    loop {
        if stored.record().users.count() > 0 {
            drop(timeout(POLL_INTERVAL, stored.wait_until_wanted()).await);
        } else if timeout(POLL_INTERVAL, stored.wait_until_wanted()).await.is_err() {
            // Another router may have announced the first user.
            continue;
        }
        let (answer, known) = (stored.start_read(), stored.record());
        let may_exist = accounts.are_required() && stored.require_version().is_ok();
        let read = if may_exist { read_if_changed(&known, &worker).await } else { Ok(None) };
        match read {
            Ok(record) => {
                stored.install(record.unwrap_or_else(|| Arc::clone(&known)), Some(&known));
                answer();
            }
            Err(error) => {
                tracing::debug!(error, "cannot read the stored users");
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

async fn read_if_changed(
    known: &UsersRecord,
    worker: &Rc<Worker>,
) -> Result<Option<Arc<UsersRecord>>, String> {
    let end = UsersRecord::MAX_HEADER_BYTES.to_string();
    let start = call(&["GETRANGE", USERS_KEY, "0", &end], worker).await?;
    if start.as_bytes().and_then(|it| UsersRecord::revision_of(it)) == Some(known.revision) {
        return Ok(None);
    }
    Ok(Some(Arc::new(read(known, worker).await?.0)))
}

/// Returns the record, and its version if it exists.
async fn read(
    known: &UsersRecord,
    worker: &Rc<Worker>,
) -> Result<(UsersRecord, Option<i64>), String> {
    let reply = call(&["RINGKV.GET", USERS_KEY], worker).await?;
    Ok(known.decode_reply(&reply).ok_or(UNREADABLE)?)
}

async fn call(words: &[&str], worker: &Rc<Worker>) -> Result<Value, String> {
    (worker.call_in)(MARKER_DATABASE, Command::new(words), worker).await
}

/// Adopts a record that a worker has announced, and applies it to this worker's clients.
pub(super) fn adopt(encoded: &str, worker: &Worker) {
    let stored = &worker.thread.router.accounts.stored;
    let known = stored.record();
    if UsersRecord::revision_of(encoded.as_bytes()) > Some(known.revision)
        && let Some(record) = known.decode_next(encoded.as_bytes())
    {
        stored.install(Arc::new(record), None);
    }
    worker.apply_users();
}

/// Plans an ACL command that needs the users. Returns `None` for any other.
pub(super) fn plan(command: &Command, worker: &Rc<Worker>) -> Option<DeferredReply> {
    let is_change = acl::is_change(command);
    let (command, worker) =
        (is_change || acl::is_query(command)).then(|| (command.clone(), Rc::clone(worker)))?;
    Some(Box::pin(async move {
        if is_change { change(&command, &worker).await } else { query(&command, &worker).await }
    }))
}

async fn query(command: &Command, worker: &Rc<Worker>) -> CommandResult {
    let accounts = &worker.thread.router.accounts;
    // A router that knows of stored users follows them all the time.
    if accounts.stored.record().users.count() == 0 && !accounts.stored.refresh().await {
        return Err(UNREACHABLE.into());
    }
    let (directory, default) =
        (accounts.directory(), acl::builtin_default(!accounts.are_required()));
    let mut users = directory.all();
    if accounts.has_builtin_default() {
        users.entry(DEFAULT_USER).or_insert(&default);
    }
    acl::query(command, &users)
}

/// Replaces the record by compare-and-set, and replies once every router has applied it.
async fn change(command: &Command, worker: &Rc<Worker>) -> CommandResult {
    let thread = &worker.thread;
    let accounts = &thread.router.accounts;
    if !accounts.are_required() {
        return Err(NO_LOGINS.into());
    }
    timeout(thread.retry_timeout(), accounts.stored.wait_for_version())
        .await
        .map_err(|_| UNREACHABLE)?;
    let needs_version = |reason| Cow::from(format!("ERR changing users is {reason}"));
    accounts.stored.require_version().map_err(needs_version)?;
    // The changes of one router take turns, so that only those of different routers can collide.
    let turn = timeout(thread.retry_timeout(), accounts.stored.changing.lock());
    let _turn = turn.await.map_err(|_| CONTENDED)?;
    let deadline = thread.now() + thread.retry_timeout();
    while thread.now() < deadline {
        let (record, version) = read(&accounts.stored.record(), worker).await?;
        let directory = Directory { stored: Arc::clone(&record.users), ..accounts.directory() };
        let (changes, reply) = acl::change(command, &directory, accounts.no_password())?;
        // A restore takes the record as evidence that the cluster has had users.
        if changes.is_empty() && version.is_none() {
            return Ok(reply);
        }
        // Even without a change, the announcement may have failed the last time.
        let encoded = record.encode_with(&changes, thread.clock.unix_micros())?;
        let put = UsersRecord::put(&encoded, version);
        let written = (worker.call_in)(MARKER_DATABASE, put, worker).await?;
        if written.as_slice().and_then(<[Value]>::first) == Some(&Value::Integer(1)) {
            let is_partial = thread.request(Request::StoredUsers(encoded)).await.is_partial;
            return if is_partial { Err(NOT_EVERYWHERE.into()) } else { Ok(reply) };
        }
    }
    Err(CONTENDED.into())
}
