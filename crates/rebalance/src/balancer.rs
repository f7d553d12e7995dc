//! Shell. Measures the shards, and commits the tokens that [`crate::balance`] chooses.

use std::sync::Arc;

use ring::RingDocument;
use shell::clock::Clock as _;

use crate::balance::{self, Measurement, Schedule};
use crate::driver::Driver;
use crate::profiles::room;
use crate::store::RingStore;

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
        if let Some(name) = measured.uncounted_shard() {
            return match balance::needs_counts(&next, &measured) {
                true => Err(format!("waiting for {name} to count its data")),
                false => Ok((next, None)),
            };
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
