//! Shell. Sends the steps of a RENAME whose keys have no common hash tag, and finishes the renames
//! that other routers have abandoned. The crate `renaming` decides which step is next.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use renaming::{Answer, Attempt, Failure, Outcome, Rename, Request};
use resp::{Command, Protocol, Value};
use shell::rng::{OsRng, Rng as _};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::client;
use crate::client_task::submit_step;
use crate::error_replies::{NOT_UNDERSTOOD, is_outcome_unknown};
use crate::merge::{OK, encoded};
use crate::upstream::Destination;
use crate::worker::Worker;

/// Maximum delay after an aborted attempt. The delay is random, so that two renames that need each
/// other's keys do not collide again.
const MAX_BACKOFF_MS: u64 = 50;
/// Interval between checks for abandoned renames.
const RECOVERY_PAUSE: Duration = Duration::from_millis(250);

const NO_SUCH_KEY: &str = "ERR no such key";
const CONTENDED: &str = "TRYAGAIN the rename was interrupted repeatedly by other renames or \
    by slow shards; nothing was renamed; try again";
const NOT_UPGRADED: &str = "TRYAGAIN a shard is not upgraded yet and cannot rename keys without \
    a common hash tag; nothing was renamed; try again when the upgrade is done";
const STOPPING: &str = "ERR outcome unknown: the router is stopping";

/// Executes a RENAME and delivers its reply to the client.
pub(crate) async fn carry_out(command: Command, database: u8, to: Destination, worker: Rc<Worker>) {
    let [source, target] = [1, 2].map(|place| command.arg(place).unwrap_or_default().to_vec());
    let (thread, rename) = (&worker.thread, Rename { id: 0, database, source, target });
    let began = thread.now();
    let value = loop {
        let attempt = Attempt::new(Rename { id: OsRng.next_u64(), ..rename.clone() });
        match run(attempt, &worker).await {
            Outcome::Renamed => break OK,
            Outcome::NoSuchKey => break Value::Error(NO_SUCH_KEY.into()),
            Outcome::Failed(Failure::Refused(text) | Failure::Unknown(text)) => {
                break Value::Error(text);
            }
            Outcome::Aborted if began + thread.refusal_wait() <= thread.now() => {
                break Value::Error(CONTENDED.into());
            }
            Outcome::Aborted => {
                sleep(Duration::from_millis(OsRng.next_u64() % MAX_BACKOFF_MS)).await;
            }
        }
    };
    let reply = encoded(&value, Protocol::Resp2);
    if to.client.complete(to.sequence, to.part, client::Outcome::Reply(reply)) {
        to.client.flush();
    }
}

/// Finishes the renames that shards report as abandoned, until dropped. Several routers may safely
/// finish the same rename.
pub(crate) async fn recover_all(worker: Rc<Worker>) {
    let under_way = Rc::new(RefCell::new(BTreeSet::new()));
    loop {
        sleep(RECOVERY_PAUSE).await;
        for rename in worker.abandoned_renames() {
            let id = rename.id;
            if under_way.borrow_mut().insert(id) {
                let (worker, under_way) = (Rc::clone(&worker), Rc::clone(&under_way));
                spawn_local(async move {
                    let outcome = run(Attempt::recover(rename), &worker).await;
                    tracing::debug!(id, ?outcome, "tried to finish an abandoned rename");
                    under_way.borrow_mut().remove(&id);
                });
            }
        }
    }
}

/// Runs an attempt until its outcome is known. The last step continues in the background.
async fn run(mut attempt: Attempt, worker: &Rc<Worker>) -> Outcome {
    loop {
        match (attempt.outcome(), attempt.request()) {
            (None, Some(request)) => attempt = attempt.advance(send(&request, worker).await),
            (outcome, last) => {
                if let Some(request) = last {
                    let worker = Rc::clone(worker);
                    spawn_local(async move { send(&request, &worker).await });
                }
                return outcome.cloned().unwrap_or(Outcome::Aborted);
            }
        }
    }
}

async fn send(request: &Request, worker: &Rc<Worker>) -> Result<Answer, Failure> {
    let reply = submit_step(request, worker).await.ok_or(Failure::Unknown(STOPPING.into()))?;
    match Value::parse(&reply) {
        Ok(Value::Error(text)) => Err(failure(text)),
        Ok(value) => Answer::parse(&value).ok_or(Failure::Unknown(NOT_UNDERSTOOD)),
        Err(_) => Err(Failure::Unknown(NOT_UNDERSTOOD)),
    }
}

fn failure(text: Bytes) -> Failure {
    if is_outcome_unknown(&text) {
        Failure::Unknown(text)
    } else if text.starts_with(b"ERR unknown command") || text.starts_with(b"ERR RINGKV.IN") {
        Failure::Refused(NOT_UPGRADED.into())
    } else {
        Failure::Refused(text)
    }
}
