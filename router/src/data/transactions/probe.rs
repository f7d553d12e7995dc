//! Shell. Waits for a key that cannot be locked, so that the requests for it need not hold their
//! other keys meanwhile.

use std::rc::Rc;
use std::time::Duration;

use shell::backoff::Backoff;
use store::RecordKey;
use tokio::time::sleep;
use transactions::{Candidate, Extent, Failure, Lock, LockMode, Priority, Response, TransactionId};

use super::Transactions;
use super::cause::Cause;
use super::commit::{Commit, Committer};
use super::link::{Fault, StepKind};
use super::routes::empty_lock;
use super::scheduler::{HolderId, PATIENCE};

/// The delay after a refusal.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));

/// Holds back the requests for `key` until it can be locked in this mode, or until none is left.
///
/// A probe that `yields` also ends once another worker is the key's nominee. Each probe in the
/// shard's queue takes the key for two round trips, so those of many workers would starve it.
pub(super) fn start(
    service: &Rc<Transactions>,
    key: RecordKey,
    mode: LockMode,
    cause: Cause,
    yields: bool,
) {
    let holder = service.scheduler.borrow_mut().obstruct(key.point(), cause, service.thread.now());
    if let Some(holder) = holder {
        service.tasks.spawn_local(run(Rc::clone(service), holder, key, mode, yields));
    }
}

async fn run(
    service: Rc<Transactions>,
    holder: HolderId,
    key: RecordKey,
    mode: LockMode,
    yields: bool,
) {
    let hash = service.thread.key_hash.get();
    let priority = service.new_priority();
    let probe = Probe { service: &service, holder, key, mode, priority, yields };
    let mut backoff = BACKOFF;
    while probe.is_awaited() && hash == service.thread.key_hash.get() {
        let Err(cause) = probe.lock().await else { break };
        service.scheduler.borrow_mut().set_cause(holder, cause);
        sleep(backoff.next_delay()).await;
    }
    service.scheduler.borrow_mut().finish(holder, Vec::new());
    service.start_waiting();
}

struct Probe<'a> {
    service: &'a Transactions,
    holder: HolderId,
    key: RecordKey,
    mode: LockMode,
    priority: Priority,
    yields: bool,
}

impl Probe<'_> {
    fn is_awaited(&self) -> bool {
        self.service.scheduler.borrow().is_awaited(self.holder, self.service.thread.now())
    }

    /// Locks the key, and releases it. For a page, any answer of its shard will do.
    async fn lock(&self) -> Result<(), Cause> {
        let service = self.service;
        let peer = service.routes().owner(self.key.point())?.clone();
        peer.check(PATIENCE, service.thread.now())?;
        let id = TransactionId(service.random());
        let keys = self.key.as_page().is_none().then(|| (self.key.clone(), Extent::Nothing));
        let mut lock = Lock { keys: Vec::from_iter(keys), ..empty_lock(self.priority, self.mode) };
        // Only a candidate hears of nominations.
        let candidate =
            Candidate { worker: service.thread.id, since_micros: None, is_willing: false };
        lock.options.candidate = self.yields.then_some(candidate);
        let kind = if self.yields { StepKind::YieldingLock } else { StepKind::Other };
        let unneeded = async {
            while self.is_awaited() {
                sleep(PATIENCE).await;
                service.scheduler.borrow_mut().set_cause(self.holder, peer.delay_of(id).0);
            }
        };
        let result = tokio::select! {
            biased;
            answer = peer.locks.send(id, lock.encode(id, peer.locks.version()), kind) => {
                service.learn(&answer.nominations);
                answer.result
            }
            () = unneeded => Ok(Response::Revoked),
        };
        Committer::new(service, id, Commit::abort(vec![Some(peer)])).clean_up().await;
        match result {
            Ok(Response::Granted(_) | Response::Awaited { .. }) => Ok(()),
            Ok(Response::Queued(_)) if service.directory.borrow().is_foreign(self.key.point()) => {
                Ok(())
            }
            Ok(_) => Err(Cause::Locked),
            Err(Failure::Refused(fault) | Failure::Unknown(fault)) => match fault {
                Fault::Transient(cause, _) => Err(cause),
                // The requests will get this error themselves.
                Fault::Permanent(_) => Ok(()),
            },
        }
    }
}
