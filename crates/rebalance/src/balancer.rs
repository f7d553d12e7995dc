//! Shell. Measures the shards, and commits the tokens that [`crate::balance`] chooses.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use ring::RingDocument;
use shard_api::ShardClient;
use shell::clock::Clock as _;

use crate::balance::{self, Measurement, Room, Schedule};
use crate::change::FREE_SPACE_PERCENT;
use crate::driver::{Driver, assignment_of};
use crate::observe::Observation;
use crate::store::RingStore;
use crate::view::{Observed, View};

/// Fetches the profile of every shard that owns a range. Returns `None` if the shards are too old
/// to have one, or if some range has no reachable owner.
///
/// # Errors
/// Returns a message if a shard does not respond.
pub(crate) async fn measure(
    client: &ShardClient,
    observation: &Arc<Observation>,
    min_bytes: u64,
    is_fresh: bool,
) -> Result<Option<Measurement>, String> {
    let Observation { document: Some(document), addresses, observed } = &**observation else {
        return Ok(None);
    };
    let view = View::new(document, observed);
    if !document.supports_chosen_tokens() || !view.unowned().is_empty() {
        return Ok(None);
    }
    let owners = view.shards.iter().filter(|state| !state.owned.is_empty());
    let profiles = owners.map(|state| async {
        let name = &state.shard.name;
        let address = addresses.get(name).map_or("", |addresses| &addresses.http);
        let profile = client.profile(address, is_fresh).await;
        profile
            .map(|it| (name.clone(), it))
            .map_err(|error| format!("cannot measure {name}: {error}"))
    });
    let profiles: BTreeMap<_, _> = try_join_all(profiles).await?.into_iter().collect();
    let mut ownership = view.ownership();
    // A range whose handoff was decided between the polls of its two shards has no claim.
    let unclaimed = ownership.ranges().complement();
    if !unclaimed.is_empty() {
        for (range, owner) in assignment_of(Some(document)).restrict(&unclaimed).iter() {
            ownership.insert(range, owner.clone());
        }
    }
    Ok(Some(Measurement::new(ownership, profiles, min_bytes)))
}

/// The bytes that each shard has the disk space to receive.
pub(crate) fn room(observed: &Observed) -> Room {
    let free_bytes = observed.states.iter().map(|(name, state)| (name, state.disk_free_bytes));
    free_bytes
        .map(|(name, free)| (name.clone(), (free / FREE_SPACE_PERCENT * 100) as f64))
        .collect()
}

impl<S: RingStore> Driver<S> {
    async fn measure(&self, is_fresh: bool) -> Result<Option<Measurement>, String> {
        self.shared.counter.measure(&self.observation, is_fresh).await
    }

    /// Takes a document in which shards have joined or left, and chooses its tokens if the data or
    /// the load is uneven. Returns it with the measurement. An error holds the reason to wait.
    pub(crate) async fn place_members(
        &self,
        next: RingDocument,
    ) -> Result<(RingDocument, Option<Arc<Measurement>>), String> {
        let Some(measured) = self.measure(true).await?.map(Arc::new) else {
            return Ok((next, None));
        };
        // Hashed tokens would undo the balance of a ring that is known to be uneven.
        if let Some(name) = measured.uncounted_shard().filter(|_| next.has_chosen_tokens()) {
            return Err(format!("waiting for {name} to count its data"));
        }
        if balance::check_supported(&next).is_err() {
            return Ok((next, Some(measured)));
        }
        let room = room(&self.observation.observed);
        let planned = shell::blocking::run(move || {
            (balance::for_new_members(next, &measured, &room), Some(measured))
        });
        planned.await.map_err(|error| error.to_string())
    }

    /// Balances a converged cluster if that has been requested or is due. Returns whether to start
    /// the next round at once. An error holds the reasons to wait.
    pub(crate) async fn balance(&mut self) -> Result<bool, Vec<String>> {
        let request = self.desired.balance_request.clone();
        if request.is_none() && !self.check_balance().await {
            return Ok(false);
        }
        let measured = self.measure(true).await.map_err(|message| vec![message])?;
        let Some((document, measured)) = self.document.clone().zip(measured) else {
            return Ok(false);
        };
        if !measured.is_complete() {
            return Ok(false);
        }
        let room = room(&self.observation.observed);
        let planned = shell::blocking::run(move || balance::improve(&document, &measured, &room));
        if let Some(next) = planned.await.map_err(|error| vec![error.to_string()])? {
            self.check_desired_is_current()?;
            self.commit(next).await?;
        }
        self.schedule = Schedule::starting_at(self.shared.clock.monotonic());
        self.shared.desired.send_modify(|desired| {
            if let Some(id) = desired.balance_request.take_if(|id| Some(&*id) == request.as_ref()) {
                desired.completed_balance = Some(id);
            }
        });
        Ok(true)
    }

    /// Measures the shards if it is time to, and returns whether an automatic balance is due.
    async fn check_balance(&mut self) -> bool {
        let now = self.shared.clock.monotonic();
        if !self.schedule.is_check_due(now) {
            return false;
        }
        let measured = self.measure(false).await.ok().flatten().filter(Measurement::is_complete);
        let document = self.document.as_ref().filter(|it| balance::check_supported(it).is_ok());
        let imbalance = measured
            .zip(document)
            .map(|(measured, it)| measured.imbalance(measured.ownership(), it.members.len()));
        self.schedule.record_check(now, imbalance, self.shared.config.auto_balance)
    }
}
