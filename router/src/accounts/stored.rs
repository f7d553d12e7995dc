//! Shell. A router's copy of the users of ACL SETUSER, and the signals that keep it current.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::{ClusterVersion, Feature, NeedsVersion};
use shard_api::{Users, UsersRecord};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Directory;
use super::lease::Lease;

/// How long a login waits for the record to be read. Afterwards, the copy decides.
const MAX_REFRESH_WAIT: Duration = Duration::from_secs(1);

/// The copy. One task of the router reads the record, whenever that is asked for.
#[derive(Debug, Default)]
pub(crate) struct StoredUsers {
    known: Mutex<Known>,
    empty: Arc<UsersRecord>,
    /// `None` until the router has the ring.
    version: watch::Sender<Option<ClusterVersion>>,
    /// The number of reads that have been asked for.
    wanted: watch::Sender<u64>,
    /// How many of those a later read has answered.
    answered: watch::Sender<u64>,
    /// Held while this router changes the record.
    pub(crate) changing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Known {
    /// `None` until the record has been read.
    record: Option<Arc<UsersRecord>>,
    lease: Lease,
    /// The start of the latest read which found that no user had ever been stored.
    unwritten_at: Option<Instant>,
    /// As in [`Directory::replaced`].
    replaced: Arc<BTreeSet<String>>,
}

impl StoredUsers {
    /// `file` has the users of the file at the start.
    pub(super) fn new(file: Option<&Users>) -> Self {
        let stored = Self::default();
        file.inspect(|file| stored.replace(&Users::default(), file));
        stored
    }

    /// The latest record that the router knows.
    pub(crate) fn record(&self) -> Arc<UsersRecord> {
        Arc::clone(self.known.lock().record.as_ref().unwrap_or(&self.empty))
    }

    /// A directory with only the stored users.
    pub(super) fn directory(&self) -> Directory {
        let known = self.known.lock();
        Directory {
            file: self.none(),
            stored: Arc::clone(&known.record.as_ref().unwrap_or(&self.empty).users),
            replaced: Arc::clone(&known.replaced),
            lease: known.lease.at(Instant::now()),
            builtin_default: None,
        }
    }

    /// An empty list, which is always the same one.
    pub(super) fn none(&self) -> Arc<Users> {
        Arc::clone(&self.empty.users)
    }

    /// Whether there may be users that the router has not been able to read.
    pub(crate) fn are_unknown(&self) -> bool {
        self.known.lock().record.is_none()
    }

    /// Whether there are users that the router may not serve.
    pub(crate) fn lack_lease(&self) -> bool {
        let directory = self.directory();
        directory.lease.is_none() && directory.stored.count() > 0
    }

    /// Records that a read of the record, which started at `read_at`, has found this revision.
    /// `at_relay` is when the router was last known to be at the relay.
    pub(crate) fn confirm(&self, revision: u64, read_at: Instant, at_relay: Option<Instant>) {
        let mut known = self.known.lock();
        if revision == 0 {
            known.unwritten_at = known.unwritten_at.max(Some(read_at));
        } else if let Some(at_relay) = at_relay {
            known.lease.renew(read_at.min(at_relay), Instant::now());
        }
    }

    /// Extends a running lease, because no change can have been missed before this time.
    pub(crate) fn extend_lease(&self, confirmed_at: Instant) {
        self.known.lock().lease.extend(confirmed_at, Instant::now());
    }

    /// Whether some router may have got a lease before this time.
    pub(crate) fn may_be_leased_before(&self, time: Instant) -> bool {
        let known = self.known.lock();
        known.record.as_ref().is_some_and(|it| it.revision > 0) && known.unwritten_at < Some(time)
    }

    /// Stops serving the users whose names have got a line in the file, until they are deleted.
    pub(crate) fn replace(&self, old_file: &Users, new_file: &Users) {
        let added = new_file.iter().filter(|(name, _)| old_file.get(name).is_none());
        Arc::make_mut(&mut self.known.lock().replaced).extend(added.map(|it| it.0.to_owned()));
    }

    /// Records that the record has no user of these names.
    pub(crate) fn finish_replacing<'a>(&self, names: impl Iterator<Item = &'a String>) {
        let replaced = &mut self.known.lock().replaced;
        for name in names {
            Arc::make_mut(replaced).remove(name);
        }
    }

    pub(crate) fn set_version(&self, version: ClusterVersion) {
        self.version.send_if_modified(|known| {
            let previous = *known;
            *known = previous.max(Some(version));
            *known != previous
        });
    }

    /// Fails unless the cluster may have ACL rules and stored users.
    pub(crate) fn require_version(&self) -> Result<(), NeedsVersion> {
        self.version.borrow().unwrap_or(ClusterVersion::BASELINE).require(Feature::AclRules)
    }

    /// Waits until the router knows the cluster version.
    pub(crate) async fn wait_for_version(&self) {
        drop(self.version.subscribe().wait_for(Option::is_some).await);
    }

    /// Adopts a record if it is newer than the copy, or was read after the copy `replaces` had been
    /// adopted. Only an accepted loss of data makes the revision fall.
    pub(crate) fn install(&self, record: Arc<UsersRecord>, replaces: Option<&UsersRecord>) {
        let copy = &mut self.known.lock().record;
        let known = copy.as_ref().map(|known| known.revision);
        if known < Some(record.revision) || known == replaces.map(|it| it.revision) {
            *copy = Some(record);
        }
    }

    /// Has the record read, and waits a short time for that. Returns whether the copy is current.
    pub(crate) async fn refresh(&self) -> bool {
        let mut ticket = 0;
        self.wanted.send_modify(|wanted| {
            *wanted += 1;
            ticket = *wanted;
        });
        let mut answered = self.answered.subscribe();
        timeout(MAX_REFRESH_WAIT, answered.wait_for(|it| *it >= ticket)).await.is_ok()
    }

    /// For the reading task, waits until a read is asked for.
    pub(crate) async fn wait_until_wanted(&self) {
        let answered = *self.answered.borrow();
        drop(self.wanted.subscribe().wait_for(|wanted| *wanted > answered).await);
    }

    /// For the reading task, returns what to call if the read that starts now succeeds.
    pub(crate) fn start_read(&self) -> impl FnOnce() {
        let wanted = *self.wanted.borrow();
        move || {
            self.answered.send_replace(wanted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(number: u64) -> Arc<UsersRecord> {
        let encoded = UsersRecord::default().encode_with(&[], number).unwrap();
        Arc::new(UsersRecord::default().decode_next(encoded.as_bytes()).unwrap())
    }

    #[test]
    fn a_slow_read_does_not_undo_a_change_that_another_router_has_announced() {
        let stored = StoredUsers::default();
        assert!(stored.are_unknown());
        stored.install(revision(5), None);
        let before_read = stored.record();
        stored.install(revision(7), None);
        stored.install(revision(6), Some(&before_read));
        stored.install(revision(6), None);
        assert_eq!(stored.record().revision, 7);
        stored.install(Arc::default(), Some(&stored.record()));
        assert_eq!(stored.record().revision, 0);
    }
}
