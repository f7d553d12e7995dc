//! Shell. Has the cluster keep the scripts that clients send with EVAL; nobody waits for that.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::client_task::submit;
use crate::scripts::{DATABASE, keep};
use crate::worker::Worker;

/// After so long the cluster is told again of scripts that are used: it keeps them for a time, or
/// could not keep them.
const TELL_AGAIN_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Takes new ones, one after the other.
pub(crate) async fn keep_all(mut news: mpsc::Receiver<Bytes>, worker: Rc<Worker>) {
    let mut again = Instant::now() + TELL_AGAIN_AFTER;
    loop {
        tokio::select! {
            text = news.recv() => match text {
                None => return,
                Some(text) if worker.thread.takes_databases.get() => {
                    let reply = submit(DATABASE, keep(&text), &worker).await;
                    if !reply.as_deref().is_some_and(|reply| reply.starts_with(b"+")) {
                        tracing::debug!(?reply, "a script is not kept in the cluster");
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
