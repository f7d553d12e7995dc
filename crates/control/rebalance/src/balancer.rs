//! Shell. Measures the shards, and commits the tokens that [`crate::balance`] chooses.

use std::sync::Arc;

use ring::RingDocument;
use shell::clock::Clock as _;

use crate::balance::{self, CANCEL_BALANCE, Due, Measurement, Schedule, Shares};
use crate::driver::Driver;
use crate::profiles::ownership;
use crate::store::RingStore;
use crate::view::View;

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
        let Some(measured) = self.measure(true).await? else { return Ok((next, None)) };
        if let Some(name) = measured.uncounted_shard() {
            return match balance::needs_counts(&next, &measured) {
                true => Err(format!("waiting for {name} to count its data")),
                false => Ok((next, None)),
            };
        }
        let measured = Arc::new(self.shared.counter.history.borrow().filled_in(measured));
        if balance::check_supported(&next).is_err() {
            return Ok((next, Some(measured)));
        }
        let space = self.shared.counter.space(&self.observation, &next);
        let planned = shell::blocking::run(move || {
            (balance::for_new_members(next, &measured, &space), Some(measured))
        });
        planned.await.map_err(|error| error.to_string())
    }

    /// Balances a converged cluster if that has been requested or is due. Returns whether to start
    /// the next round at once. An error holds the reasons to wait.
    pub(crate) async fn balance(&mut self) -> Result<bool, Vec<String>> {
        let is_requested = self.desired.balance_request.is_some();
        if !is_requested && !self.check_balance().await {
            return Ok(false);
        }
        let measured = self.measure(true).await.map_err(|message| vec![message])?;
        let Some(measured) = measured.filter(Measurement::is_complete) else { return Ok(false) };
        let history = &self.shared.counter.history;
        history.send_modify(|history| history.record(&measured, self.shared.clock.monotonic()));
        let (measured, shares) = match is_requested {
            true => (history.borrow().filled_in(measured), Shares::Any),
            false => (history.borrow().averaged(measured), Shares::Even),
        };
        let next = self.improve(measured, shares).await;
        self.complete_request(next).await
    }

    /// Whether a request asks to stop the balance in progress.
    pub(crate) fn is_cancel_requested(&self) -> bool {
        self.desired.balance_request.as_ref().is_some_and(|id| id.starts_with(CANCEL_BALANCE))
    }

    /// Leaves every range with its present owner, if a balance is moving any. Scaling continues.
    pub(crate) async fn cancel_balance(&mut self) -> Result<bool, Vec<String>> {
        let document = self.document.as_ref().filter(|document| {
            let is_scaling = !document.leaving.is_empty()
                || self.progress.has_settled_with_other_than(document.members.len());
            document.has_chosen_tokens() && !is_scaling
        });
        let next = document.and_then(|document| {
            let present = ownership(document, &View::new(document, &self.observation.observed));
            // This fails only if a member owns nothing yet, which also means that it is joining.
            document.with_assignment(&present).ok().filter(|_| present != self.assignment)
        });
        self.complete_request(next).await
    }

    async fn complete_request(&mut self, next: Option<RingDocument>) -> Result<bool, Vec<String>> {
        if let Some(next) = next {
            self.check_desired_is_current()?;
            self.commit(next).await?;
        }
        self.schedule = Schedule::starting_at(self.shared.clock.monotonic());
        let request = self.desired.balance_request.as_ref();
        self.shared.desired.send_modify(|desired| {
            if let Some(id) = desired.balance_request.take_if(|id| Some(&*id) == request) {
                desired.completed_balance = Some(id);
            }
        });
        Ok(true)
    }

    async fn improve(&self, measured: Measurement, shares: Shares) -> Option<RingDocument> {
        let document = self.document.clone()?;
        let space = self.shared.counter.space(&self.observation, &document);
        let improve = move || balance::improve(&document, &measured, &space, shares);
        shell::blocking::run(improve).await.ok()?
    }

    /// Measures the shards if it is time to, and returns whether an automatic balance is due.
    async fn check_balance(&mut self) -> bool {
        let now = self.shared.clock.monotonic();
        if !self.schedule.is_check_due(now) {
            return false;
        }
        let counter = &self.shared.counter;
        let measured = self.measure(false).await.ok().flatten().filter(Measurement::is_complete);
        let measured = measured.map(|measured| {
            counter.history.send_modify(|history| history.sample(&measured, now));
            counter.history.borrow().averaged(measured)
        });
        let document = self.document.as_ref().filter(|it| balance::check_supported(it).is_ok());
        let imbalance = measured.as_ref().zip(document).map(|(measured, document)| {
            balance::unevenness(document, measured, &counter.space(&self.observation, document))
        });
        let due = self.schedule.record_check(now, imbalance, self.shared.config.auto_balance);
        if let Some(measured) = measured.filter(|_| due == Due::Review) {
            self.schedule.is_balance_advised = self.improve(measured, Shares::Even).await.is_some();
        }
        due == Due::Balance
    }
}
