//! Shell. Commits ring documents. Every live member must record a document before it is stored.

use std::time::Duration;

use futures_util::future::join_all;
use ring::RingDocument;
use shard_api::Change;
use shell::clock::Clock;

use crate::action::Plan;
use crate::change::{moves_to, next_document, propose, receivers_without_space};
use crate::count::{Precision, count_moves};
use crate::driver::{Driver, assignment_of};
use crate::store::{RingStore, RingStoreError};

/// How long the result of a failed free-space check is reused.
const RECOUNT_AFTER: Duration = Duration::from_secs(5);

impl<S: RingStore> Driver<S> {
    /// Commits the document that the plan or the desired state requires, and returns whether there
    /// was one. An error holds the reasons why the commit must wait.
    pub(crate) async fn commit_next(&mut self, plan: &Plan) -> Result<bool, Vec<String>> {
        let Some(document) = &self.document else { return Ok(false) };
        let next = next_document(document, plan, &self.wish, &self.facts.observed)?;
        let Some(next) = next else {
            self.refused = None;
            return Ok(false);
        };
        if plan.commit.is_none() {
            self.check_space(&next).await?;
            if *self.shared.wish.borrow() != self.wish {
                return Err(vec!["the desired state has changed; replanning".to_owned()]);
            }
        }
        self.commit(next).await?;
        if let Some(document) = &self.document {
            self.shared.wish.send_if_modified(|wish| {
                let before = wish.accepted.len();
                wish.accepted.retain(|server| !server.is_dead_in(document));
                before != wish.accepted.len()
            });
        }
        Ok(true)
    }

    /// Checks that every target has enough disk space for its incoming data.
    async fn check_space(&mut self, next: &RingDocument) -> Result<(), Vec<String>> {
        let members: Vec<String> = next.members.iter().map(|one| one.name.clone()).collect();
        let now = self.shared.clock.monotonic();
        if let Some((of, since, reasons)) = &self.refused
            && *of == members
            && now.saturating_sub(*since) < RECOUNT_AFTER
        {
            return Err(reasons.clone());
        }
        let facts = &self.facts;
        let moves = moves_to(next, &facts.observed).map_err(|error| vec![error.to_string()])?;
        let (client, precision) = (&self.shared.client, Precision::Estimate);
        let counted = count_moves(client, &facts.addresses, moves, precision).await;
        let counted = counted.map_err(|problem| vec![problem])?;
        let reasons = receivers_without_space(&counted, &facts.observed);
        if reasons.is_empty() {
            self.refused = None;
            return Ok(());
        }
        self.refused = Some((members, now, reasons.clone()));
        Err(reasons)
    }

    /// Has every live member record the document, then replaces the stored one.
    pub(crate) async fn commit(&mut self, next: RingDocument) -> Result<(), Vec<String>> {
        let (committed, observed) = (self.document.as_ref(), &self.facts.observed);
        let (next, recorders) = propose(committed, next, self.term, observed)?;
        let asker = self.asker();
        let records = recorders.into_iter();
        let records = records.map(|server| asker.ask((server, Change::Ring(next.clone()))));
        let missing = join_all(records).await.into_iter().filter_map(Result::err);
        let missing: Vec<String> = missing.collect();
        if !missing.is_empty() {
            return Err(missing);
        }
        let (epoch, members) = (next.epoch, next.members.len());
        self.swap(next).await.map_err(|error| vec![error.to_string()])?;
        tracing::info!(epoch, members, "committed a ring document");
        Ok(())
    }

    pub(crate) async fn swap(&mut self, next: RingDocument) -> Result<(), RingStoreError> {
        let swapped = self.store.compare_and_swap(self.document.as_ref(), &next).await;
        self.is_outrun |= matches!(swapped, Err(RingStoreError::Conflict));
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
