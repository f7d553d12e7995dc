//! Shell. Reads the records of waiting commands on other threads, so that the data thread does not
//! wait for the disk (ADR 34). This only fills caches: the commands then run as usual.

use std::collections::BTreeSet;
use std::rc::Rc;

use resp::Command;
use router_protocol::Header;
use shell::task::spawn_local;
use tokio_util::task::AbortOnDropHandle;

use super::data_thread::DataThread;
use super::readers::ReadBudget;
use crate::executor::{MAX_COLD_READS, ReadPlan, ScanJob};

/// Maximum number of times that one command is rehearsed. Each round reaches one level deeper into
/// a collection, or one call further into a script.
pub(super) const MAX_ROUNDS: usize = 16;

/// A task that ends when a command's records have been read.
pub(super) type PrefetchTask = AbortOnDropHandle<()>;

/// Starts to read the records that a command needs, unless they are in memory.
pub(super) fn start(
    thread: &Rc<DataThread>,
    header: Header,
    command: &Command,
) -> Option<PrefetchTask> {
    let plan = thread.executor.borrow_mut().rehearse(&header, command);
    (!plan.cold_reads.is_empty())
        .then(|| spawn(thread, header, command, plan, ReadBudget::default()))
}

/// Like [`start`], for a command that has just been abandoned at a cold record.
pub(super) fn start_after_miss(
    thread: &Rc<DataThread>,
    header: Header,
    command: &Command,
    budget: ReadBudget,
) -> PrefetchTask {
    let job = thread.executor.borrow_mut().plan_listing(header.context.database, command);
    if let Some(job) = job {
        let thread = Rc::clone(thread);
        return PrefetchTask::new(spawn_local(async move { scan(&thread, job).await }));
    }
    if let Some(job) = thread.executor.borrow().plan_snapshot_listing(command) {
        let thread = Rc::clone(thread);
        return PrefetchTask::new(spawn_local(async move {
            if let Some(found) = thread.readers.run(|_| job.run()).await.flatten() {
                thread.executor.borrow_mut().listings.add_listed(found);
            }
        }));
    }
    let mut cold_reads = Vec::new();
    let is_listed =
        thread.executor.borrow().list_records(header.context.database, command, &mut cold_reads);
    let plan = if is_listed && cold_reads.len() == 1 {
        ReadPlan { cold_reads, may_need_more: false }
    } else {
        thread.executor.borrow_mut().rehearse(&header, command)
    };
    spawn(thread, header, command, plan, budget)
}

/// Runs chunks on another thread, and leaves their results with the executor.
async fn scan(thread: &DataThread, job: ScanJob) {
    let scanned = thread.readers.run(|store| job.run(store)).await;
    thread.executor.borrow_mut().listings.add_scanned(scanned.unwrap_or_default());
}

fn spawn(
    thread: &Rc<DataThread>,
    header: Header,
    command: &Command,
    first: ReadPlan,
    budget: ReadBudget,
) -> PrefetchTask {
    thread.metrics.cold_commands.inc();
    let (thread, command, mut plan) = (Rc::clone(thread), command.clone(), first);
    PrefetchTask::new(spawn_local(async move {
        let mut requested = BTreeSet::new();
        for round in 1..=MAX_ROUNDS {
            let mut reads = plan.cold_reads;
            // A record comes up again if it was evicted, cannot be cached, or cannot be read.
            reads.retain(|read| requested.len() < MAX_COLD_READS && requested.insert(read.clone()));
            if reads.is_empty() {
                return;
            }
            // Even GET needs more than its key if the string turns out to be paged.
            let has_pages = thread.readers.read(&reads, &budget).await;
            if !(plan.may_need_more || has_pages) || round == MAX_ROUNDS || budget.is_spent() {
                return;
            }
            plan = thread.executor.borrow_mut().rehearse(&header, &command);
        }
    }))
}
