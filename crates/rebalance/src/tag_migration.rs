//! Shell. Migrates keys to the slots of their hash tags. No shard serves a key while it is being
//! migrated, so its value cannot change and an interrupted step can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use handoff::{Epoch, Server};
use ring::{Point, RangeMap, RingDocument};
use shard_api::{TagAnswer, TagRequest, TagStep, TaggedRecord};

use crate::driver::Driver;
use crate::store::RingStore;
use crate::view::View;

/// The owner of each range, and the epoch at which it became the owner.
type Owners = RangeMap<(Epoch, Server)>;

impl<S: RingStore> Driver<S> {
    /// Migrates all keys in the current part, then commits `next`, which makes them available
    /// again. On failure, returns the error messages; the caller retries.
    pub(crate) async fn migrate_tags(&mut self, next: RingDocument) -> Result<(), Vec<String>> {
        let owners = self.owners();
        let sources: BTreeSet<&str> = owners.iter().map(|(_, (_, owner))| &*owner.name).collect();
        let sources = sources.into_iter();
        let moved = join_all(sources.map(|source| self.move_from(source, &owners))).await;
        let problems: Vec<String> = moved.into_iter().filter_map(Result::err).collect();
        if !problems.is_empty() {
            return Err(problems);
        }
        // A concurrent handoff could have moved keys to a shard that was already scanned.
        self.look().await;
        if self.owners() != owners {
            return Err(vec![
                "range ownership changed during the hash tag migration; retrying".to_owned(),
            ]);
        }
        self.commit(next).await
    }

    /// Returns an empty map while any handoff is in progress.
    fn owners(&self) -> Owners {
        let Some(document) = &self.document else { return Owners::default() };
        let view = View::new(document, &self.facts.observed);
        if !view.open.is_empty() {
            return Owners::default();
        }
        view.claims.iter().map(|(range, (epoch, one))| (range, (*epoch, (*one).clone()))).collect()
    }

    /// Moves one shard's tagged keys to their new owners.
    async fn move_from(&self, source: &str, owners: &Owners) -> Result<(), String> {
        let mut from = Some(Point::MIN);
        while let Some(start) = from {
            let taken = self.ask_for_tags(source, TagStep::Take { from: start }).await?;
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
                puts.map(|(target, records)| self.ask_for_tags(target, TagStep::Put(records)));
            try_join_all(puts).await?;
            let bare = |record| TaggedRecord { content: Default::default(), ..record };
            let removed = taken.records.into_iter().map(bare).collect();
            self.ask_for_tags(source, TagStep::Remove(removed)).await?;
        }
        Ok(())
    }

    async fn ask_for_tags(&self, server: &str, step: TagStep) -> Result<TagAnswer, String> {
        let address = self.facts.addresses.get(server).map_or("", |addresses| &addresses.http);
        let ring_epoch = self.document.as_ref().map_or(0, |document| document.epoch);
        let answer =
            self.shared.client.migrate_tags(address, &TagRequest { ring_epoch, step }).await;
        answer.map_err(|error| {
            format!("{server}: cannot migrate keys to their hash tag slots: {error}")
        })
    }
}
