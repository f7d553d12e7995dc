//! Shell. Carries out the actions of a plan, all at once.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use handoff::Server;
use shard_api::{Change, NodeClient, Request, ServerAddresses};

use crate::action::Action;

/// What requests are made with.
#[derive(Clone, Copy)]
pub(crate) struct Asker<'a> {
    pub(crate) client: &'a NodeClient,
    pub(crate) term: u64,
    pub(crate) addresses: &'a BTreeMap<String, ServerAddresses>,
}

impl Asker<'_> {
    /// Carries out all; returns what went wrong.
    pub(crate) async fn act(self, actions: &[Action]) -> Vec<String> {
        let outcomes = join_all(actions.iter().map(|action| self.carry_out(action))).await;
        let mut problems: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
        problems.sort_unstable();
        problems
    }

    async fn carry_out(self, action: &Action) -> Result<(), String> {
        self.ask(action.request()).await?;
        // RECEIVE comes first: a source gives only what its target has accepted.
        match action {
            Action::Start(handoff) => self.ask(handoff.give()).await,
            Action::Ask(..) | Action::Give(_) => Ok(()),
        }
    }

    /// One request; the error is for people.
    pub(crate) async fn ask(self, (server, change): (Server, Change)) -> Result<(), String> {
        let address = self.addresses.get(&server.name).map_or("", |addresses| &addresses.http);
        let what = describe(&change);
        let request = Request { term: self.term, incarnation: server.incarnation, change };
        let answer = self.client.change(address, &request).await;
        answer.map_err(|error| format!("{}: cannot {what}: {error}", server.name))
    }
}

/// What a request is to people.
fn describe(change: &Change) -> String {
    match change {
        Change::Term => "record the coordinator's term".to_owned(),
        Change::Ring(_) => "record the ring document".to_owned(),
        Change::Peers(_) => "learn the other servers' addresses".to_owned(),
        Change::Grant { .. } => "take a grant".to_owned(),
        Change::Fence { .. } => "record a fence".to_owned(),
        Change::Receive { terms, .. } => format!("receive from {}", terms.peer.name),
        Change::Give { terms, .. } => format!("give to {}", terms.peer.name),
        Change::Cancel { .. } => "cancel a handoff".to_owned(),
        Change::Retire { .. } => "retire yet".to_owned(),
    }
}
