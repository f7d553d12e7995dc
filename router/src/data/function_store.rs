//! Shell. Reads and changes the catalog of functions, which is one record of the cluster (ADR 48).

use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::join;
use planted::Bug;
use resp::redis::{Catalog, Library, Reply};
use resp::{Command, Protocol, Value};
use router_protocol::{FUNCTIONS_KEY, RequestContext};
use shell::rng::{OsRng, Rng as _};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use crate::commands::catalog_cache::{FailedRead, LEASE, SETTLE_TIME, StoredCatalog};
use crate::commands::functions::{Change, FunctionCommand};
use crate::data::client::RequestOutcome;
use crate::data::client_task::call_marker;
use crate::data::thread::Thread;
use crate::data::upstream::Destination;
use crate::data::worker::Worker;
use crate::error_replies::MORE_MEMORY;
use crate::memory::{Account, Denied, Need, Usage};

const CONTENDED: &str = "TRYAGAIN other clients keep changing the libraries; the command was not \
    applied; try again";
const QUEUED_TOO_LONG: &str = "TRYAGAIN earlier changes of the libraries have not finished; the \
    command was not applied; try again";
const UNREADABLE: &str = "ERR this router cannot read the stored libraries; upgrade it if it is \
    older than the others";

/// Executes a FUNCTION command in a task of its own, which delivers the reply to the client.
/// Without a command, the task only makes the router's catalog valid for the client's request.
pub(crate) fn spawn(
    command: Option<(Command, RequestContext)>,
    to: Destination,
    worker: Rc<Worker>,
) {
    spawn_local(async move {
        // Holds the memory for the reply until the client has been charged for it.
        let mut account = worker.thread.router.budget.account();
        let result = match command {
            Some((command, context)) => {
                Box::pin(execute(&command, context, &mut account, &worker)).await
            }
            None => refresh(Instant::now(), &worker).await.map(|()| Reply::Ok),
        };
        let mut out = BytesMut::new();
        let reply = result.unwrap_or_else(|text| Reply::Error(text.into()));
        reply.encode(&mut out, Protocol::Resp3WithResp2Nulls);
        let outcome = RequestOutcome::Reply(out.freeze().into());
        let needs_flush = to.client.complete(to.sequence, to.part, outcome);
        to.client.state.borrow_mut().accounting().charge_replies();
        if needs_flush {
            to.client.flush();
        }
    });
}

async fn execute(
    command: &Command,
    context: RequestContext,
    account: &mut Account,
    worker: &Rc<Worker>,
) -> Result<Reply, String> {
    match FunctionCommand::parse(command, context.databases.is_some())? {
        FunctionCommand::Local(reply) => Ok(reply),
        FunctionCommand::Query(query) => {
            refresh(Instant::now(), worker).await?;
            let catalog = worker.thread.scripts.functions.catalog();
            reserve_reply(query.reply_bytes(&catalog), account, &worker.thread).await?;
            query.answer(&catalog)
        }
        FunctionCommand::Change(change) => apply(&change, worker).await,
    }
}

/// Waits until the budget has room for a reply of `n_bytes`.
async fn reserve_reply(
    n_bytes: usize,
    account: &mut Account,
    thread: &Thread,
) -> Result<(), String> {
    if n_bytes <= thread.allowance.get() {
        return Ok(());
    }
    let n_bytes = n_bytes.min(thread.config.reply_bytes_max());
    let need = Need::Reply { may_queue: true, is_urgent: false };
    let granted = async {
        while let Err(Denied::Wait(delay)) = account.ask(Usage::default(), need, n_bytes) {
            sleep(delay).await;
        }
    };
    timeout(thread.retry_timeout(), granted)
        .await
        .map_err(|_| format!("TRYAGAIN the router had no memory for the reply; {MORE_MEMORY}"))
}

/// Replaces the catalog by compare-and-set, and returns once no router uses the old one.
async fn apply(change: &Change, worker: &Rc<Worker>) -> Result<Reply, String> {
    let thread = &worker.thread;
    let cache = &thread.scripts.functions;
    let mut valid_at = Instant::now();
    // While the shard is unavailable, each change ahead of this one takes a whole timeout.
    let changing = timeout(thread.retry_timeout(), cache.changing.lock());
    let _changing = changing.await.map_err(|_| QUEUED_TOO_LONG)?;
    let added = load(change.clone()).await?;
    let deadline = thread.now() + thread.retry_timeout();
    while thread.now() < deadline {
        refresh(valid_at, worker).await?;
        let StoredCatalog { catalog, version, .. } = cache.stored();
        let (next, reply) = change.apply(&catalog, &added)?;
        if next == *catalog {
            return Ok(reply);
        }
        let is_written = write(&next, version, worker).await?;
        // Only a read that begins from now on is valid that long.
        valid_at = Instant::now() + LEASE;
        if is_written {
            if planted::is(Bug::AckBeforeCatalogSettles) {
                return Ok(reply);
            }
            // The read spares this router's next call the same wait. Its failure does not matter.
            drop(join(sleep(SETTLE_TIME), refresh(valid_at, worker)).await);
            return Ok(reply);
        }
    }
    Err(CONTENDED.to_owned())
}

/// Runs the new libraries on another thread, because that can take seconds.
async fn load(change: Change) -> Result<Vec<Arc<Library>>, String> {
    let load = move || scripting::load_libraries(change.sources()?, || OsRng.next_u64());
    let loaded = shell::blocking::run(load).await.map_err(|error| format!("ERR {error}"))??;
    Ok(loaded.into_iter().map(Arc::new).collect())
}

/// Returns false if the stored catalog no longer has this `version`.
async fn write(
    catalog: &Catalog,
    version: Option<i64>,
    worker: &Rc<Worker>,
) -> Result<bool, String> {
    let encoded = catalog.encode(OsRng.next_u128().to_le_bytes())?;
    let version = version.map(|version| version.to_string());
    let mut words = vec![&b"RINGKV.PUT"[..], FUNCTIONS_KEY.as_bytes(), &encoded];
    match &version {
        Some(version) => words.extend([&b"IFMATCH"[..], version.as_bytes()]),
        None => words.push(b"IFNONE"),
    }
    let reply = call_marker(Command::new(&words), worker).await?;
    Ok(reply.as_slice().and_then(<[Value]>::first) == Some(&Value::Integer(1)))
}

/// Makes the router's catalog valid for a command that arrived at `valid_at`.
async fn refresh(valid_at: Instant, worker: &Rc<Worker>) -> Result<(), String> {
    let cache = &worker.thread.scripts.functions;
    let queued_at = Instant::now();
    let mut failure = cache.reading.lock().await;
    if cache.is_valid_at(valid_at) {
        return Ok(());
    }
    // Otherwise the commands would wait for an unavailable shard one after the other.
    if let Some(failed) = failure.as_ref().filter(|failed| failed.ended_at > queued_at) {
        return Err(failed.error.clone());
    }
    let started_at = Instant::now();
    match read(cache.stored(), worker).await {
        Ok(stored) => {
            cache.install(stored, started_at);
            Ok(())
        }
        Err(error) => {
            *failure = Some(FailedRead { ended_at: Instant::now(), error: error.clone() });
            Err(error)
        }
    }
}

/// Reads the catalog unless it still is the `known` one, and waits until it has settled.
async fn read(known: StoredCatalog, worker: &Rc<Worker>) -> Result<StoredCatalog, String> {
    let last = (Catalog::STAMP_BYTES - 1).to_string();
    let stamp = call_marker(Command::new(&["GETRANGE", FUNCTIONS_KEY, "0", &last]), worker).await?;
    if stamp.as_bytes() == Some(&known.stamp) {
        return Ok(known);
    }
    let record = call_marker(Command::new(&["RINGKV.GET", FUNCTIONS_KEY]), worker).await?;
    let stored = match record.as_slice() {
        Some([Value::Bulk(Some(encoded)), Value::Integer(version), _]) => {
            // The copy keeps the catalog from holding on to a whole read buffer.
            let encoded = Bytes::copy_from_slice(encoded);
            let catalog = Arc::new(Catalog::decode(&encoded).ok_or(UNREADABLE)?);
            let stamp = encoded.slice(..Catalog::STAMP_BYTES);
            StoredCatalog { catalog, stamp, version: Some(*version) }
        }
        _ if record.is_null() => StoredCatalog::default(),
        _ => return Err(UNREADABLE.to_owned()),
    };
    sleep(SETTLE_TIME).await;
    Ok(stored)
}
