//! Shell. The shard's copy of the cluster settings (ADR 72).

use resp::redis::EventClasses;
use ring::DatabaseSet;
use router_protocol::settings::legacy::Envelope;
use router_protocol::settings::{DOCUMENTS, NOTIFICATIONS};
use store::{MetaKey, Store, StoreError};

use super::broker::Broker;
use crate::executor::{ExecutorLimits, ShardState};

/// Where the parts of an [`Envelope`] are stored.
const KEYS: [MetaKey; 3] = [MetaKey::Settings, MetaKey::Notifications, MetaKey::Documents];

/// Reads the stored settings. If they are unreadable, the routers bring them back.
pub(crate) fn load(store: &Store) -> Envelope {
    Envelope::from_stored(KEYS.map(|key| {
        store.get_meta(key).unwrap_or_else(|error| {
            tracing::warn!(%error, ?key, "cannot read the cluster settings");
            None
        })
    }))
}

/// Puts the settings into effect. Returns whether any of the keyspace events may be new.
pub(crate) fn configure(
    broker: &mut Broker,
    limits: &mut ExecutorLimits,
    settings: &Envelope,
) -> bool {
    let record = settings.record();
    let is_on =
        |database: &u8| record.get(&DOCUMENTS, *database).is_some_and(|it| it != DOCUMENTS.off);
    let documents = DatabaseSet::ALL.iter().filter(is_on).collect();
    limits.documents =
        Some(documents).filter(|it| ![DatabaseSet::EMPTY, DatabaseSet::ALL].contains(it));
    limits.closed = record.closed();
    broker.set_notified_classes(|database| {
        EventClasses(record.get(&NOTIFICATIONS, database).unwrap_or(NOTIFICATIONS.off) as u16)
    })
}

impl ShardState {
    /// Returns a blocking function that stores what is new in `sent`, or `None` if nothing is.
    pub(crate) fn settings_to_store(
        &self,
        sent: &Envelope,
    ) -> Option<impl FnOnce() -> Result<(), StoreError> + use<>> {
        let merged = self.merged_settings(sent)?;
        let parts = merged.to_stored().into_iter().zip(self.data.stats.settings.to_stored());
        let store = self.store().clone();
        Some(move || {
            let changed = parts.map(|(new, old)| new.filter(|new| Some(new) != old.as_ref()));
            let mut changed = KEYS.into_iter().zip(changed);
            changed.try_for_each(|(key, value)| value.map_or(Ok(()), |it| store.put_meta(key, it)))
        })
    }

    /// Applies the settings that a feed has sent, once they have been stored.
    pub(super) fn adopt_settings(&mut self, feed: u64, sent: &Envelope) {
        let Some(merged) = self.merged_settings(sent) else { return };
        let broker = &mut self.data.broker;
        let has_new_events = configure(broker, &mut self.limits, &merged);
        // A feed that has not started may tell of a change that was made before the shard joined.
        if has_new_events && !broker.is_started(feed) && self.data.has_written {
            broker.drop_backlog();
        }
        self.data.stats.settings = merged;
        self.suspend_quotas();
        self.stop_serving_if_unheard();
        self.publish_view();
    }

    /// The shard's settings with those that it was sent, or `None` if that changes nothing.
    fn merged_settings(&self, sent: &Envelope) -> Option<Envelope> {
        let mut merged = self.data.stats.settings.clone();
        merged.merge(sent);
        (merged != self.data.stats.settings).then_some(merged)
    }
}
