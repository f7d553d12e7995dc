//! Shell. A router's copy of the cluster settings (ADR 72).

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32};

use parking_lot::Mutex;
use resp::redis::DATABASES;
use ring::{DatabaseSet, RingDocument};
use router_protocol::settings::legacy::may_have_key;
use router_protocol::settings::{
    Closed, DOCUMENTS, Record, SLOW_THRESHOLD, STANDALONE, Setting, Values,
};
use tokio::sync::Notify;

use crate::routing::table::{Owner, Table};

/// The settings, shared by all threads so that a change is in effect for the client's next
/// connection. Those that each request needs are also kept in atomics.
pub(crate) struct Settings {
    state: Mutex<State>,
    /// The bits of the databases that have the JSON commands.
    documents: AtomicU16,
    /// The bits of the databases that are closed to reads, above those that are closed to writes.
    closed: AtomicU32,
    slow_threshold_micros: AtomicI64,
    /// The router's option, which applies while the cluster has no threshold.
    own_slow_threshold_micros: i64,
    is_known: AtomicBool,
    became_known: Notify,
}

#[derive(Default)]
struct State {
    /// All changes that any thread has seen.
    record: Record,
    /// Decides the defaults.
    document: Option<Arc<RingDocument>>,
}

impl State {
    fn get(&self, setting: &Setting, database: u8) -> i64 {
        let default = || self.document.as_ref().map_or(setting.off, |it| setting.default_in(it));
        self.record.get(setting, database).unwrap_or_else(default)
    }
}

impl Settings {
    pub(crate) fn new(own_slow_threshold_micros: i64) -> Self {
        Self {
            state: Mutex::default(),
            documents: AtomicU16::new(0),
            closed: AtomicU32::new(0),
            slow_threshold_micros: own_slow_threshold_micros.into(),
            own_slow_threshold_micros,
            is_known: AtomicBool::new(false),
            became_known: Notify::new(),
        }
    }

    /// A setting's value in a database. Until [`Self::is_known`], it may be only the default.
    pub(crate) fn get(&self, setting: &Setting, database: u8) -> i64 {
        self.state.lock().get(setting, database)
    }

    pub(crate) fn values(&self) -> Values {
        let state = self.state.lock();
        Values::list(|setting, database| state.get(setting, database))
    }

    pub(crate) fn record(&self) -> Record {
        self.state.lock().record.clone()
    }

    /// The databases that have the JSON commands.
    #[inline]
    pub(crate) fn documents(&self) -> DatabaseSet {
        DatabaseSet::from_bits(self.documents.load(Relaxed))
    }

    /// The databases that a restore or an import is filling.
    #[inline]
    pub(crate) fn closed(&self) -> Closed {
        let bits = self.closed.load(Relaxed);
        let [to_writes, to_reads] = [bits, bits >> 16].map(|it| DatabaseSet::from_bits(it as u16));
        Closed { to_writes, to_reads }
    }

    #[inline]
    pub(crate) fn slow_threshold_micros(&self) -> i64 {
        self.slow_threshold_micros.load(Relaxed)
    }

    /// The setting `standalone-databases`, or `None` while its hidden key may still hold it.
    pub(crate) fn standalone(&self) -> Option<DatabaseSet> {
        let state = self.state.lock();
        let has_key = may_have_key(state.document.as_ref()?);
        (!has_key || state.record.get(&STANDALONE, 0).is_some())
            .then(|| DatabaseSet::from_bits(state.get(&STANDALONE, 0) as u16))
    }

    /// Whether a shard that owns a range has reported the settings.
    pub(crate) fn is_known(&self) -> bool {
        self.is_known.load(Acquire)
    }

    /// Waits until [`Self::is_known`].
    pub(crate) async fn wait(&self) {
        let notified = self.became_known.notified();
        if !self.is_known() {
            notified.await;
        }
    }

    /// Follows a new table.
    pub(crate) fn install(&self, table: &Table) {
        let Some(document) = &table.document else { return };
        self.state.lock().document = Some(Arc::clone(document));
        self.update(|record| record.merge(&table.settings));
        // A shard that has just joined may not have been sent the settings yet.
        let is_known = table.owners.iter().any(|(_, it)| matches!(it, Owner::Claimed { .. }));
        if is_known && !self.is_known.swap(true, Release) {
            self.became_known.notify_waiters();
        }
    }

    /// Changes the record, with effect on this router only.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Record)) {
        let mut state = self.state.lock();
        change(&mut state.record);
        let documents = (0..DATABASES).filter(|it| state.get(&DOCUMENTS, *it) != DOCUMENTS.off);
        self.documents.store(DatabaseSet::from_iter(documents).bits(), Relaxed);
        let Closed { to_writes, to_reads } = state.record.closed();
        self.closed.store(u32::from(to_reads.bits()) << 16 | u32::from(to_writes.bits()), Relaxed);
        let micros = Some(state.get(&SLOW_THRESHOLD, 0)).filter(|it| *it != SLOW_THRESHOLD.off);
        self.slow_threshold_micros.store(micros.unwrap_or(self.own_slow_threshold_micros), Relaxed);
    }
}
