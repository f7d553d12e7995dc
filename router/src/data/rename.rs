//! Shell. Sends the steps of a RENAME whose keys have no common hash tag, and finishes the renames
//! that other routers have abandoned. The crate `renaming` decides which step is next.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use renaming::{Attempt, Rename, RenameOutcome, Request, StepError, StepReply};
use resp::redis::{ErrorKind, NO_SUCH_KEY, OUTCOME_UNKNOWN, Refusal};
use resp::{Command, Protocol, Value};
use shell::rng::{OsRng, Rng as _};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::commands::merge::{OK, encoded};
use crate::data::client;
use crate::data::client_task::submit_step;
use crate::data::upstream::Destination;
use crate::data::worker::Worker;
use crate::error_replies::{MORE_MEMORY, UNEXPECTED_REPLY};
use crate::memory::{Account, MAX_ALLOWANCE_BYTES};

/// Maximum delay after an aborted attempt. The delay is random, so that two renames that need each
/// other's keys do not collide again.
const MAX_BACKOFF_MS: u64 = 50;
/// Interval between checks for abandoned renames.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);
/// The most that is reserved in case the value, or a later part of it, turns out to be larger.
const MAX_MARGIN_BYTES: usize = 1 << 20;

const CONTENDED: &str = "TRYAGAIN the rename was interrupted repeatedly by other renames or \
    by slow shards; nothing was renamed; try again";

/// The memory for the value that a rename moves. An attempt that finds a larger value is aborted,
/// so that no key stays locked during the wait for more.
#[derive(Default)]
struct Room {
    reserved_bytes: usize,
    /// The size of a value that did not fit.
    wanted_bytes: Option<usize>,
}

/// Executes a RENAME in a task of its own, which delivers the reply to the client.
pub(crate) fn spawn(command: Command, database: u8, to: Destination, worker: Rc<Worker>) {
    tokio::task::spawn_local(execute(command, database, to, worker));
}

async fn execute(command: Command, database: u8, to: Destination, worker: Rc<Worker>) {
    let [source, target] =
        [1, 2].map(|position| command.arg(position).unwrap_or_default().to_vec());
    let (thread, rename) = (&worker.thread, Rename { id: 0, database, source, target });
    // Counts from the first abort, because one attempt at a large collection can take any time.
    let mut deadline = None;
    let mut room = Room::default();
    let mut account = thread.router.budget.account();
    let value = loop {
        let attempt = Attempt::new(Rename { id: OsRng.next_u64(), ..rename.clone() });
        match run(attempt, &mut room, &worker).await {
            RenameOutcome::Renamed => break OK,
            RenameOutcome::NoSuchKey => break Value::Error(NO_SUCH_KEY.into()),
            RenameOutcome::Failed(StepError::Refused(text) | StepError::Unknown(text)) => {
                break Value::Error(text);
            }
            RenameOutcome::Aborted if let Some(n_bytes) = room.wanted_bytes.take() => {
                match reserve(&mut account, n_bytes, thread.config.request_bytes_max()).await {
                    Ok(n_bytes) => room.reserved_bytes = n_bytes,
                    Err(text) => break Value::Error(text.into()),
                }
            }
            RenameOutcome::Aborted => {
                let now = thread.now();
                if *deadline.get_or_insert(now + thread.retry_timeout()) <= now {
                    break Value::Error(CONTENDED.into());
                }
                sleep(Duration::from_millis(OsRng.next_u64() % MAX_BACKOFF_MS)).await;
            }
        }
    };
    let reply = encoded(&value, Protocol::Resp2);
    if to.client.complete(to.sequence, to.part, client::RequestOutcome::Reply(reply.into())) {
        to.client.flush();
    }
}

/// Reserves memory for a value of `n_bytes`, and for the command that carries it. Returns the size
/// of the largest value that fits, or the text of an error.
async fn reserve(account: &mut Account, n_bytes: usize, limit: usize) -> Result<usize, String> {
    let remedy = format!("nothing was renamed; {MORE_MEMORY}");
    if n_bytes > limit {
        let reason = format!("ERR the value is over the limit of {limit} bytes; {remedy}");
        return Err(Refusal(reason).to_string());
    }
    let n_bytes = limit.min(n_bytes + n_bytes.min(MAX_MARGIN_BYTES));
    let reserved = account.grow_request(0, 2 * n_bytes).await;
    reserved.map_err(|_| format!("TRYAGAIN no memory became free for the value; {remedy}"))?;
    account.complete_request(2 * n_bytes);
    Ok(n_bytes)
}

/// Finishes the renames that shards report as abandoned, until dropped. Several routers may safely
/// finish the same rename.
pub(crate) async fn recover_all(worker: Rc<Worker>) {
    let in_flight = Rc::new(RefCell::new(BTreeSet::new()));
    loop {
        sleep(RECOVERY_INTERVAL).await;
        for rename in worker.abandoned_renames() {
            let id = rename.id;
            if in_flight.borrow_mut().insert(id) {
                let (worker, in_flight) = (Rc::clone(&worker), Rc::clone(&in_flight));
                spawn_local(async move {
                    let outcome =
                        run(Attempt::recover(rename), &mut Room::default(), &worker).await;
                    tracing::debug!(id, ?outcome, "tried to finish an abandoned rename");
                    in_flight.borrow_mut().remove(&id);
                });
            }
        }
    }
}

/// Runs an attempt until its outcome is known. The last step continues in the background.
async fn run(mut attempt: Attempt, room: &mut Room, worker: &Rc<Worker>) -> RenameOutcome {
    loop {
        match (attempt.outcome(), attempt.request()) {
            (None, Some(request)) => attempt = attempt.advance(send(&request, room, worker).await),
            (outcome, last) => {
                if let Some(request) = last {
                    let worker = Rc::clone(worker);
                    spawn_local(async move { send(&request, &mut Room::default(), &worker).await });
                }
                return outcome.cloned().unwrap_or(RenameOutcome::Aborted);
            }
        }
    }
}

async fn send(
    request: &Request,
    room: &mut Room,
    worker: &Rc<Worker>,
) -> Result<StepReply, StepError> {
    let stopping =
        || StepError::Unknown(format!("{OUTCOME_UNKNOWN}: the router is stopping").into());
    let reserved_bytes = room.reserved_bytes.max(MAX_ALLOWANCE_BYTES);
    let (reply, exceeding_bytes) = submit_step(request, reserved_bytes, worker).await;
    room.wanted_bytes = room.wanted_bytes.or(exceeding_bytes);
    let reply = reply.ok_or_else(stopping)?;
    match Value::parse(&reply) {
        Ok(Value::Error(text)) => Err(failure(text)),
        Ok(value) => StepReply::parse(&value).ok_or(StepError::Unknown(UNEXPECTED_REPLY)),
        Err(_) => Err(StepError::Unknown(UNEXPECTED_REPLY)),
    }
}

fn failure(text: Bytes) -> StepError {
    match ErrorKind::of(&text) {
        ErrorKind::OutcomeUnknown => StepError::Unknown(text),
        _ => StepError::Refused(text),
    }
}
