//! Shell. Reads the records of waiting commands on other threads, so that the data thread does not
//! wait for the disk (ADR 34). This only fills caches: the commands then run as usual.

use std::rc::Rc;

use futures_util::future::join_all;
use resp::Command;
use tokio::task::spawn_local;
use tokio_util::task::AbortOnDropHandle;

use super::data_thread::DataThread;
use crate::executor::Rehearsal;

/// Maximum number of times that one command is rehearsed. Each round reaches one level deeper into
/// a collection, or one call further into a script.
pub(super) const MAX_ROUNDS: usize = 16;

/// A task that ends when a command's records have been read.
pub(super) type PrefetchTask = AbortOnDropHandle<()>;

/// Starts to read the records that a command needs, unless they are in memory.
pub(super) fn start(
    thread: &Rc<DataThread>,
    database: u8,
    command: &Command,
) -> Option<PrefetchTask> {
    let rehearsal = thread.executor.borrow_mut().rehearse(database, command);
    (!rehearsal.cold_keys.is_empty()).then(|| spawn(thread, database, command, rehearsal))
}

/// Like [`start`], for a command that has just been abandoned at a cold record.
pub(super) fn start_after_miss(
    thread: &Rc<DataThread>,
    database: u8,
    command: &Command,
) -> PrefetchTask {
    let mut cold_keys = Vec::new();
    if thread.executor.borrow().list_records(database, command, &mut cold_keys)
        && cold_keys.len() == 1
    {
        return spawn(thread, database, command, Rehearsal { cold_keys, may_need_more: false });
    }
    start(thread, database, command).unwrap_or_else(|| PrefetchTask::new(spawn_local(async {})))
}

fn spawn(
    thread: &Rc<DataThread>,
    database: u8,
    command: &Command,
    first: Rehearsal,
) -> PrefetchTask {
    thread.metrics.cold_commands.inc();
    let (thread, command, mut rehearsal) = (Rc::clone(thread), command.clone(), first);
    PrefetchTask::new(spawn_local(async move {
        for round in 1..=MAX_ROUNDS {
            join_all(rehearsal.cold_keys.iter().map(|key| thread.readers.read(key.clone()))).await;
            if !rehearsal.may_need_more || round == MAX_ROUNDS {
                return;
            }
            let next = thread.executor.borrow_mut().rehearse(database, &command);
            // The same keys come up again if they cannot be cached, or cannot be read.
            if next.cold_keys.is_empty() || next.cold_keys == rehearsal.cold_keys {
                return;
            }
            rehearsal = next;
        }
    }))
}
