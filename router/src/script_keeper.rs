//! Shell. A background task that stores the scripts from EVAL commands in the cluster.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::client_task::submit;
use crate::scripts::{DATABASE, keep};
use crate::worker::Worker;

/// Interval after which scripts in use are stored again, because stored scripts expire and an
/// earlier attempt may have failed.
const TELL_AGAIN_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Stores each new script in turn, until the channel closes.
pub(crate) async fn keep_all(mut news: mpsc::Receiver<Bytes>, worker: Rc<Worker>) {
    let mut again = Instant::now() + TELL_AGAIN_AFTER;
    loop {
        tokio::select! {
            text = news.recv() => match text {
                None => return,
                Some(text) if worker.thread.takes_databases.get() => {
                    let reply = submit(DATABASE, keep(&text), &worker).await;
                    if !reply.as_deref().is_some_and(|reply| reply.starts_with(b"+")) {
                        tracing::debug!(?reply, "cannot store a script in the cluster");
                    }
                }
                Some(_) => {}
            },
            () = sleep_until(again) => {
                worker.thread.scripts.tell_again();
                again = Instant::now() + TELL_AGAIN_AFTER;
            }
        }
    }
}
