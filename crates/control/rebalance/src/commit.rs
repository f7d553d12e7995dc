//! Shell. Commits ring documents. Every live member must record (persist) a document before the
//! coordinator writes it to the ring store, which is the commit point.

use std::time::Duration;

use futures_util::future::join_all;
use ring::RingDocument;
use shard_api::Change;
use shell::clock::Clock;

use crate::action::Plan;
use crate::balance::Measurement;
use crate::change::{check_space, moves_to, next_document, propose};
use crate::count::{Precision, count_moves};
use crate::driver::Driver;
use crate::observe::Observation;
use crate::space::Obstacles;
use crate::store::{RingStore, RingStoreError};
use crate::view::assignment_of;
use crate::wait::Wait;

/// How long the result of a failed free-space check is reused.
const RECOUNT_AFTER: Duration = Duration::from_secs(5);

impl<S: RingStore> Driver<S> {
    /// Commits the document that the plan or the desired state requires, and returns whether there
    /// was one.
    pub(crate) async fn commit_next(&mut self, plan: &Plan) -> Result<bool, Wait> {
        let Some(document) = &self.document else { return Ok(false) };
        let next = next_document(document, plan, &self.desired, &self.observation.observed);
        let Some(mut next) = next.map_err(Wait::Obstacle)? else {
            self.failed_space_check = None;
            return Ok(false);
        };
        if plan.commit.is_none() {
            // A new version moves no data, and must not hold up the change that would make room.
            if next.version() == document.version() {
                next = self.prepare(next).await?;
            }
            self.check_desired_is_current()?;
        }
        self.commit(next).await?;
        if let Some(document) = &self.document {
            self.shared.desired.send_if_modified(|desired| {
                let before = desired.accepted_losses.len();
                desired.accepted_losses.retain(|shard| !shard.is_dead_in(document));
                before != desired.accepted_losses.len()
            });
        }
        Ok(true)
    }

    /// Fails if a request has arrived since this round began.
    pub(crate) fn check_desired_is_current(&self) -> Result<(), Vec<String>> {
        if *self.shared.desired.borrow() == self.desired {
            return Ok(());
        }
        Err(vec!["the desired state has changed; replanning".to_owned()])
    }

    /// Chooses the tokens of a document that the desired state requires, and checks that every
    /// target has enough disk space for its incoming data.
    async fn prepare(&mut self, next: RingDocument) -> Result<RingDocument, Wait> {
        let members: Vec<String> = next.members.iter().map(|one| one.name.clone()).collect();
        let now = self.shared.clock.monotonic();
        if let Some((checked_members, since, obstacles)) = &self.failed_space_check
            && *checked_members == members
            && now.saturating_sub(*since) < RECOUNT_AFTER
        {
            return Err(Wait::Obstacle(obstacles.reasons()));
        }
        let committed = self.document.iter().flat_map(|document| &document.members);
        let is_scaling = !committed.map(|one| &one.name).eq(&members);
        // Recovery from a lost volume must not depend on a measurement.
        let (next, measured) = match is_scaling && self.desired.accepted_losses.is_empty() {
            true => self.place_members(next).await?,
            false => (next, None),
        };
        let obstacles = self.obstacles(&next, measured.as_deref()).await?;
        let reasons = obstacles.reasons();
        self.failed_space_check = (!reasons.is_empty()).then_some((members, now, obstacles));
        if reasons.is_empty() { Ok(next) } else { Err(Wait::Obstacle(reasons)) }
    }

    /// Counts the data that would move to `next`, and checks that the volumes have room for it.
    async fn obstacles(
        &self,
        next: &RingDocument,
        measured: Option<&Measurement>,
    ) -> Result<Obstacles, String> {
        let Observation { addresses, observed, .. } = &*self.observation;
        let moves = moves_to(next, observed).map_err(|error| error.to_string())?;
        let precision = Precision::Estimate(measured);
        let counted = count_moves(&self.shared.client, addresses, moves, precision).await?;
        let space = self.shared.counter.space(&self.observation, next);
        let n_shards = next.members.len();
        let needs_headroom = self.document.as_ref().is_some_and(|it| it.members.len() > n_shards)
            && self.desired.forced_shard_count != Some(n_shards)
            && self.desired.accepted_losses.is_empty();
        Ok(check_space(next, observed, &counted, measured, &space, needs_headroom))
    }

    /// Has every live member record the document, then replaces the stored one.
    pub(crate) async fn commit(&mut self, next: RingDocument) -> Result<(), Vec<String>> {
        let (committed, observed) = (self.document.as_ref(), &self.observation.observed);
        let (next, required_shards) = propose(committed, next, self.term, observed)?;
        let requester = self.requester();
        let requests = required_shards.into_iter();
        let requests = requests.map(|shard| requester.send((shard, Change::Ring(next.clone()))));
        let errors = join_all(requests).await.into_iter().filter_map(Result::err);
        let errors: Vec<String> = errors.collect();
        if !errors.is_empty() {
            return Err(errors);
        }
        let (epoch, members) = (next.epoch, next.members.len());
        self.store_document(next).await.map_err(|error| vec![error.to_string()])?;
        tracing::info!(epoch, members, "committed a ring document");
        Ok(())
    }

    pub(crate) async fn store_document(
        &mut self,
        next: RingDocument,
    ) -> Result<(), RingStoreError> {
        let swapped = self.store.compare_and_swap(self.document.as_ref(), &next).await;
        self.has_conflict |= matches!(swapped, Err(RingStoreError::Conflict));
        swapped?;
        let has_same_tokens =
            |old: &RingDocument| (old.format, &old.members) == (next.format, &next.members);
        if !self.document.as_ref().is_some_and(has_same_tokens) {
            self.assignment = assignment_of(Some(&next));
        }
        self.document = Some(next);
        Ok(())
    }
}
