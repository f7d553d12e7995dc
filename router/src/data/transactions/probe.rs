//! Shell. Waits for a key that cannot be locked, so that the requests for it need not hold their
//! other keys meanwhile.

use std::rc::Rc;
use std::time::Duration;

use shell::backoff::Backoff;
use store::RecordKey;
use tokio::time::sleep;
use transactions::{Extent, Failure, Lock, LockMode, Priority, Request, Response, TransactionId};

use super::Transactions;
use super::cause::Cause;
use super::commit::{Commit, Committer};
use super::link::Fault;
use super::routes::empty_lock;
use super::scheduler::{HolderId, PATIENCE};

/// The delay after a refusal.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));

/// Holds back the requests for `key` until it can be locked in this mode, or until none is left.
pub(super) fn start(service: &Rc<Transactions>, key: RecordKey, mode: LockMode, cause: Cause) {
    let holder = service.scheduler.borrow_mut().obstruct(key.point(), cause, service.thread.now());
    if let Some(holder) = holder {
        service.tasks.spawn_local(run(Rc::clone(service), holder, key, mode));
    }
}

async fn run(service: Rc<Transactions>, holder: HolderId, key: RecordKey, mode: LockMode) {
    let hash = service.thread.key_hash.get();
    let probe = Probe { service: &service, holder, key, mode, priority: service.new_priority() };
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
        let lock = Lock { keys: Vec::from_iter(keys), ..empty_lock(self.priority, self.mode) };
        let unneeded = async {
            while self.is_awaited() {
                sleep(PATIENCE).await;
                service.scheduler.borrow_mut().set_cause(self.holder, peer.delay_of(id).0);
            }
        };
        let result = tokio::select! {
            biased;
            answer = peer.send(id, &Request::Lock(lock)) => answer.result,
            () = unneeded => Ok(Response::Revoked),
        };
        Committer::new(service, id, Commit::abort(vec![Some(peer)])).clean_up().await;
        match result {
            Ok(Response::Granted(_)) => Ok(()),
            Ok(_) => Err(Cause::Locked),
            Err(Failure::Refused(fault) | Failure::Unknown(fault)) => match fault {
                Fault::Transient(cause, _) => Err(cause),
                // The requests will get this error themselves.
                Fault::Permanent(_) => Ok(()),
            },
        }
    }
}
