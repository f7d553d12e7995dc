//! Shell. Executes the actions of a plan concurrently.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use handoff::Shard;
use shard_api::{Change, Request, ShardAddresses, ShardClient};

use crate::action::Action;

/// Sends change requests to shards in the coordinator's term.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) client: &'a ShardClient,
    pub(crate) term: u64,
    pub(crate) addresses: &'a BTreeMap<String, ShardAddresses>,
}

impl Requester<'_> {
    /// Executes all actions and returns their error messages, sorted.
    pub(crate) async fn execute_all(self, actions: &[Action]) -> Vec<String> {
        let outcomes = join_all(actions.iter().map(|action| self.execute(action))).await;
        let mut errors: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
        errors.sort_unstable();
        errors
    }

    async fn execute(self, action: &Action) -> Result<(), String> {
        self.send(action.request()).await?;
        // A source may start a handoff only after the target has accepted it.
        match action {
            Action::Start(handoff) => self.send(handoff.give()).await,
            Action::Send(..) | Action::Give(_) => Ok(()),
        }
    }

    /// Sends one request. The error is a message for users.
    pub(crate) async fn send(self, (shard, change): (Shard, Change)) -> Result<(), String> {
        let address = self.addresses.get(&shard.name).map_or("", |addresses| &addresses.http);
        let what = describe(&change);
        let request = Request { term: self.term, incarnation: shard.incarnation, change };
        let response = self.client.change(address, &request).await;
        response.map_err(|error| format!("{}: cannot {what}: {error}", shard.name))
    }
}

/// Describes a request as a verb phrase for error messages.
fn describe(change: &Change) -> String {
    match change {
        Change::Term => "record the coordinator's term".to_owned(),
        Change::Ring(_) => "record the ring document".to_owned(),
        Change::Peers(_) => "update the peer addresses".to_owned(),
        Change::Grant { .. } => "accept a grant of ranges".to_owned(),
        Change::Fence { .. } => "record a fence".to_owned(),
        Change::Receive { terms, .. } => format!("receive ranges from {}", terms.peer.name),
        Change::Give { terms, .. } => format!("hand off ranges to {}", terms.peer.name),
        Change::Cancel { .. } => "cancel a handoff".to_owned(),
        Change::Retire { .. } => "retire yet".to_owned(),
    }
}
