//! Shell. What a router knows about the setting `json-documents` (ADR 67).

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use parking_lot::Mutex;
use router_protocol::settings::DocumentSetting;
use tokio::sync::Notify;

use crate::routing::table::{Owner, Table};

/// The setting, shared by all threads so that a change is in effect for the client's next
/// connection.
#[derive(Default)]
pub(crate) struct Documents {
    /// The greatest setting that any thread has seen.
    setting: Mutex<DocumentSetting>,
    is_on: AtomicBool,
    is_known: AtomicBool,
    became_known: Notify,
}

impl Documents {
    /// Whether the JSON commands are on. Until that is known, this is the cluster's default.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Whether the JSON commands are on, or `None` if no shard has reported the setting yet.
    pub(crate) fn known(&self) -> Option<bool> {
        self.is_known.load(Acquire).then(|| self.is_on())
    }

    /// Waits until [`Self::known`] has a value.
    pub(crate) async fn wait(&self) -> bool {
        let notified = self.became_known.notified();
        if self.known().is_none() {
            notified.await;
        }
        self.is_on()
    }

    /// Follows a new table.
    pub(crate) fn install(&self, table: &Table) {
        let Some(document) = &table.document else { return };
        let mut setting = self.setting.lock();
        *setting = table.documents.max(*setting);
        let is_wanted =
            if setting.is_initial() { document.has_documents_by_default() } else { setting.value };
        self.is_on.store(is_wanted, Relaxed);
        // A shard that has just joined may not have been sent the setting yet.
        let is_claimed = |owner: &Owner| matches!(owner, Owner::Claimed { .. });
        let is_known = table.owners.iter().any(|(_, owner)| is_claimed(owner));
        if is_known && !self.is_known.swap(true, Release) {
            self.became_known.notify_waiters();
        }
    }

    /// Changes the setting at the Unix time `now_ms`, and returns what the shards must store.
    pub(crate) fn change(&self, is_on: bool, now_ms: u64) -> DocumentSetting {
        let mut setting = self.setting.lock();
        *setting = setting.changed_to(is_on, now_ms);
        self.is_on.store(is_on, Relaxed);
        *setting
    }
}
