//! Shell. Migrates keys to the slots of their hash tags. No shard serves a key while it is being
//! migrated, so its value cannot change and an interrupted step can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use handoff::{Epoch, Shard};
use ring::{Point, RangeMap, RingDocument};
use shard_api::{TagRequest, TagResponse, TagStep, TaggedRecord};

use crate::driver::Driver;
use crate::store::RingStore;
use crate::view::View;

/// The owner of each range, and the epoch at which it became the owner.
type Owners = RangeMap<(Epoch, Shard)>;

impl<S: RingStore> Driver<S> {
    /// Migrates the tagged keys in the current part of the ring, then commits `next`, which lets
    /// the shards serve them again. On failure, returns the error messages; the caller retries.
    pub(crate) async fn migrate_tags(&mut self, next: RingDocument) -> Result<(), Vec<String>> {
        let owners = self.owners();
        let sources: BTreeSet<&str> = owners.iter().map(|(_, (_, owner))| &*owner.name).collect();
        let sources = sources.into_iter();
        let moved = join_all(sources.map(|source| self.move_from(source, &owners))).await;
        let errors: Vec<String> = moved.into_iter().filter_map(Result::err).collect();
        if !errors.is_empty() {
            return Err(errors);
        }
        // A concurrent handoff could have moved keys to a shard that was already scanned.
        self.poll().await;
        if self.owners() != owners {
            return Err(vec![
                "range ownership changed during the hash tag migration; retrying".to_owned(),
            ]);
        }
        self.commit(next).await
    }

    /// Returns the current owners, or an empty map while any handoff is in progress.
    pub(crate) fn owners(&self) -> Owners {
        let Some(document) = &self.document else { return Owners::default() };
        let view = View::new(document, &self.observation.observed);
        if !view.open_handoffs.is_empty() {
            return Owners::default();
        }
        view.claims.iter().map(|(range, (epoch, one))| (range, (*epoch, (*one).clone()))).collect()
    }

    /// Moves one shard's tagged keys to their new owners.
    async fn move_from(&self, source: &str, owners: &Owners) -> Result<(), String> {
        let mut from = Some(Point::MIN);
        while let Some(start) = from {
            let taken = self.send_tag_step(source, TagStep::Take { from: start }).await?;
            from = taken.next;
            if taken.records.is_empty() {
                continue;
            }
            let mut by_target: BTreeMap<&str, Vec<TaggedRecord>> = BTreeMap::new();
            for record in &taken.records {
                let (_, target) = owners.get(record.point).ok_or("a range has no owner")?;
                by_target.entry(&target.name).or_default().push(record.clone());
            }
            let puts = by_target.into_iter();
            let puts =
                puts.map(|(target, records)| self.send_tag_step(target, TagStep::Put(records)));
            try_join_all(puts).await?;
            let without_content = |record| TaggedRecord { content: Default::default(), ..record };
            let removed = taken.records.into_iter().map(without_content).collect();
            self.send_tag_step(source, TagStep::Remove(removed)).await?;
        }
        Ok(())
    }

    pub(crate) async fn send_tag_step(
        &self,
        shard: &str,
        step: TagStep,
    ) -> Result<TagResponse, String> {
        let address = self.observation.addresses.get(shard).map_or("", |addresses| &addresses.http);
        let action = match step {
            TagStep::Probe { .. } => "search for keys",
            _ => "migrate keys to their hash tag slots",
        };
        let ring_epoch = self.document.as_ref().map_or(0, |document| document.epoch);
        let response =
            self.shared.client.migrate_tags(address, &TagRequest { ring_epoch, step }).await;
        response.map_err(|error| format!("{shard}: cannot {action}: {error}"))
    }
}
