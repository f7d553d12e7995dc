//! Shell. A background task that stores the scripts from EVAL commands in the cluster.

use std::rc::Rc;
use std::time::Duration;

use resp::redis::{SCRIPT_DATABASE, store_script_command};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::commands::scripts::QueuedScript;
use crate::data::client_task::submit;
use crate::data::worker::Worker;

/// Interval after which scripts in use are stored again, because stored scripts expire and an
/// earlier attempt may have failed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// Stores each new script in turn, until the channel closes.
pub(crate) async fn store_all(mut to_store: mpsc::Receiver<QueuedScript>, worker: Rc<Worker>) {
    let mut refresh_at = Instant::now() + REFRESH_INTERVAL;
    loop {
        tokio::select! {
            script = to_store.recv() => match script {
                Some(script) => store(&script, &worker).await,
                None => return,
            },
            () = sleep_until(refresh_at) => {
                worker.thread.scripts.refresh();
                refresh_at = Instant::now() + REFRESH_INTERVAL;
            }
        }
    }
}

async fn store(script: &QueuedScript, worker: &Rc<Worker>) {
    let Some(_storing) = worker.thread.scripts.start_storing(script).await else { return };
    let Some(text) = worker.thread.scripts.text_of(&script.digest) else { return };
    let reply = submit(SCRIPT_DATABASE, store_script_command(&text), worker).await;
    if !reply.as_deref().is_some_and(|reply| reply.starts_with(b"+")) {
        tracing::debug!(?reply, "cannot store a script in the cluster");
    }
}
