//! Shell. Reads and changes the users of ACL SETUSER, which are one record of the cluster (ADR 27).

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use resp::redis::{CommandResult, DEFAULT_USER, MARKER_DATABASE, Reply, USERS_KEY};
use resp::{Command, Value};
use ring::Point;
use shard_api::UsersRecord;
use tokio::time::{Instant, sleep, timeout};

use crate::accounts::{Accounts, Directory};
use crate::audit::{Action, Caller, Class, SUCCEEDED};
use crate::commands::acl::{self, Changes};
use crate::data::client::DeferredReply;
use crate::data::worker::Worker;
use crate::peers::message::Request;
use crate::state::RouterState;

/// While there are stored users, a router reads their revision this often, which renews its lease.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a read has failed. It is short, because the lease is running out.
const RETRY_DELAY: Duration = Duration::from_millis(250);

const NO_LOGINS: &str = "ERR this cluster requires no login, so a user would restrict nobody; give \
    it a password or a users file first";
const UNREADABLE: &str = "ERR this router cannot read the stored users; upgrade it if it is older \
    than the others";
const UNREACHABLE: &str = "TRYAGAIN the shard that stores the users has not responded; try again";
const CONTENDED: &str = "TRYAGAIN other clients keep changing the users; the command was not \
    applied; try again";
const NOT_EVERYWHERE: &str = "TRYAGAIN the change is stored, but some router did not respond, and \
    applies it once it can read it; repeat the command to confirm that";

/// A record that has just been stored.
struct Stored {
    encoded: String,
    /// Whether a user who existed has been changed or deleted.
    changes_existing: bool,
    adds_user: bool,
}

/// Keeps the router's copy current, and deletes the users whom the file replaces. It never returns.
pub(super) async fn follow(worker: Rc<Worker>) {
    worker.thread.router.accounts.stored.wait_for_version().await;
    tokio::join!(read_when_due(&worker), delete_when_replaced(&worker));
}

/// A cluster without stored users pays only for one read whenever its routers change.
async fn read_when_due(worker: &Rc<Worker>) {
    let RouterState { accounts, peers, .. } = &*worker.thread.router;
    let (stored, mut attendance) = (&accounts.stored, peers.attendance());
    loop {
        let is_asked = tokio::select! {
            biased;
            () = stored.wait_until_wanted() => true,
            _ = attendance.changed() => true,
            () = sleep(POLL_INTERVAL) => false,
        };
        // Another router may have announced the first user.
        if !is_asked && stored.record().users.count() == 0 {
            continue;
        }
        if stored.lack_lease() && peers.confirmed_at().is_none() {
            // A read gives a lease only once the router has joined the relay.
            drop(timeout(POLL_INTERVAL, attendance.changed()).await);
        }
        let (answer, known, read_at) = (stored.start_read(), stored.record(), Instant::now());
        let read =
            if may_exist(accounts) { read_if_changed(&known, worker).await } else { Ok(None) };
        match read {
            Ok(record) => {
                let record = record.unwrap_or_else(|| Arc::clone(&known));
                stored.install(Arc::clone(&record), Some(&known));
                stored.confirm(record.revision, read_at, peers.confirmed_at());
                answer();
            }
            Err(error) => {
                tracing::debug!(error, "cannot read the stored users");
                attendance.mark_changed();
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// A shard that runs a long command cannot answer, but neither can it store or relay a change. If
/// the router `shares_threads` with shards, such a command also keeps it from asking.
pub(super) fn extend_lease_while_busy(worker: &Worker, shares_threads: bool) {
    let (RouterState { accounts, peers, .. }, table) = (&*worker.thread.router, worker.table());
    let of_router = (shares_threads && shell::busy::is_busy()).then(Instant::now);
    let of_record = || table.busy_at(UsersRecord::point()).min(peers.confirmed_at());
    let of_shards = (!table.busy_at.is_empty()).then(|| table.busy_at(Point::MIN).max(of_record()));
    if let Some(confirmed_at) = of_router.or(of_shards.flatten()) {
        accounts.stored.extend_lease(confirmed_at);
    }
}

fn may_exist(accounts: &Accounts) -> bool {
    accounts.are_required() && accounts.stored.require_version().is_ok()
}

async fn delete_when_replaced(worker: &Rc<Worker>) {
    let accounts = &worker.thread.router.accounts;
    loop {
        let replaced = accounts.directory().replaced;
        if !replaced.is_empty() && accounts.stored.refresh().await {
            let record = accounts.stored.record();
            let is_gone = |name: &&String| record.users.get(name).is_none();
            accounts.stored.finish_replacing(replaced.iter().filter(is_gone));
            for name in replaced.iter().filter(|name| !is_gone(name)) {
                if let Err(error) = delete_replaced(name, worker).await {
                    tracing::debug!(%error, name, "cannot delete a stored user");
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Deletes a stored user, unless some router has yet to get the line, and so still needs that user.
async fn delete_replaced(name: &str, worker: &Rc<Worker>) -> Result<(), Cow<'static, str>> {
    let thread = &worker.thread;
    if thread.router.accounts.directory().file.get(name).is_some() {
        let lacking = thread.request(Request::LacksUser(name.to_owned())).await;
        if lacking.count > 0 || lacking.is_partial {
            return Ok(());
        }
    }
    let plan = |directory: &Directory| {
        Ok((Vec::from_iter(directory.stored.get(name).map(|_| (name, None))), Reply::Ok))
    };
    if let (Some(Stored { encoded, changes_existing: true, .. }), _) = store(plan, worker).await? {
        let caller = Caller { protocol: "users file", ..Caller::default() };
        let action = Action { object: name.to_owned(), ..Action::named("stored user replaced") };
        thread.router.metrics.audit.start(caller, action, Class::Important).finish(SUCCEEDED);
        thread.request(Request::StoredUsers(encoded)).await;
    }
    Ok(())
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
    let directory = accounts.directory();
    let default = accounts.default_with_password(&directory);
    let mut users = directory.all();
    users.extend(default.as_ref().map(|account| (DEFAULT_USER, account)));
    acl::query(command, &users)
}

/// Changes users, and replies once no router can serve them as they were.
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
    let plan = |directory: &Directory| acl::change(command, directory, accounts.no_password());
    let (stored, reply) = store(plan, worker).await?;
    let Some(stored) = stored else { return Ok(reply) };
    // A new user takes nothing away, and a router that lacks one reads the record at their login.
    let response = thread.revoke(Request::StoredUsers(stored.encoded), |_| stored.adds_user).await;
    if response.is_partial { Err(NOT_EVERYWHERE.into()) } else { Ok(reply) }
}

/// Replaces the record by compare-and-set with the changes of `plan`, and passes its reply on. Even
/// without changes, it stores a new revision, because the last announcement may have failed.
async fn store<'a>(
    plan: impl Fn(&Directory) -> Result<(Changes<'a>, Reply), Cow<'static, str>>,
    worker: &Rc<Worker>,
) -> Result<(Option<Stored>, Reply), Cow<'static, str>> {
    let thread = &worker.thread;
    let accounts = &thread.router.accounts;
    // The changes of one router take turns, so that only those of different routers can collide.
    let turn = timeout(thread.retry_timeout(), accounts.stored.changing.lock());
    let _turn = turn.await.map_err(|_| CONTENDED)?;
    let deadline = thread.now() + thread.retry_timeout();
    while thread.now() < deadline {
        let read_at = Instant::now();
        let (record, version) = read(&accounts.stored.record(), worker).await?;
        accounts.stored.confirm(record.revision, read_at, None);
        let mut directory = accounts.directory();
        directory.stored = Arc::clone(&record.users);
        let (changes, reply) = plan(&directory)?;
        // A restore takes the record as evidence that the cluster has had users.
        if changes.is_empty() && version.is_none() {
            return Ok((None, reply));
        }
        let exists = |(name, _): &(&str, _)| record.users.get(name).is_some();
        let changes_existing = changes.iter().any(exists);
        let adds_user = !changes.is_empty() && !changes_existing;
        if adds_user {
            let is_added = |name: &&String| changes.iter().any(|(added, _)| added == name);
            accounts.stored.finish_replacing(directory.replaced.iter().filter(is_added));
        }
        let encoded = record.encode_with(&changes, thread.clock.unix_micros())?;
        let put = UsersRecord::put(&encoded, version);
        let written = (worker.call_in)(MARKER_DATABASE, put, worker).await?;
        if written.as_slice().and_then(<[Value]>::first) == Some(&Value::Integer(1)) {
            adopt(&encoded, worker);
            return Ok((Some(Stored { encoded, changes_existing, adds_user }), reply));
        }
    }
    Err(CONTENDED.into())
}
