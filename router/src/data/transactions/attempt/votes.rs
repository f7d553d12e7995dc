//! Shell. Commits an attempt that writes to several shards by their votes, which takes one commit
//! instead of two (ADR 81).

use std::collections::BTreeMap;

use transactions::forwarding::Receipt;
use transactions::units::{Ballot, MAX_MEMBERS, Roster, Step};
use transactions::{Origins, PubSubCommand, write_bytes};

use super::Attempt;
use crate::data::transactions::commit::Commit;
use crate::data::transactions::routes::Peer;
use crate::data::transactions::unit::{Unit, roster};
use crate::routing::table::ShardIndex;

/// A home stores its own writes only once, so it decides an attempt that writes more bytes.
const MAX_VOTED_BYTES: usize = 1 << 20;
/// The votes may take this many times the patience for a lock, because they wait for the disk.
const VOTING_FACTOR: u32 = 2;

pub(super) type Parts = BTreeMap<ShardIndex, transactions::Part<Option<Peer>>>;

/// What a rehearsed attempt has to commit.
pub(in crate::data::transactions) struct Effects {
    /// One for each shard that has granted a ticket.
    pub(super) parts: Parts,
    /// The shard that must publish the messages, if a plain PUBLISH is among them.
    pub(super) publisher: Option<ShardIndex>,
    pub(super) messages: Vec<PubSubCommand>,
    pub(super) origins: Origins,
}

impl Effects {
    /// The steps by which a home decides.
    pub(in crate::data::transactions) fn into_commit(mut self) -> Commit {
        let home = self.publisher.and_then(|shard| self.parts.remove(&shard));
        Commit::with_home(home, self.parts.into_values().collect(), self.messages, self.origins)
    }

    /// Takes the steps that confirm the locks of the shards without writes.
    pub(in crate::data::transactions) fn take_readers(&mut self) -> Commit {
        let readers = self.parts.extract_if(.., |_, part| part.writes.is_empty());
        Commit::new(readers.map(|(_, part)| part).collect(), Vec::new(), Origins::default())
    }
}

impl<'a> Attempt<'a, '_> {
    /// Returns the shards that should vote, unless a home must decide. A home publishes messages
    /// with its decision, whereas votes would need a second commit for that.
    pub(in crate::data::transactions) fn voters(&self, effects: &Effects) -> Option<Roster> {
        let writers = || effects.parts.iter().filter(|(_, part)| !part.writes.is_empty());
        let n_bytes =
            || writers().flat_map(|(_, part)| &part.writes).map(write_bytes).sum::<usize>();
        let may_vote = (2..=MAX_MEMBERS).contains(&writers().count())
            && effects.messages.is_empty()
            && effects.origins.0.is_empty()
            && self.service.tries_units()
            && self.jobs().all(|job| job.may_vote)
            && n_bytes() <= MAX_VOTED_BYTES;
        let shards = may_vote.then(|| writers().map(|(shard, _)| *shard))?;
        roster(&self.routes, shards, self.service).ok()
    }

    /// Sends the ballots, once the [readers](Effects::take_readers) have confirmed their locks.
    pub(in crate::data::transactions) async fn vote(
        &self,
        roster: Roster,
        effects: Effects,
        mut receipts: Vec<Receipt>,
    ) -> Box<Unit<'a>> {
        let ballot = |(shard, part): (_, transactions::Part<_>)| {
            let transactions::Part { ticket, writes, growth, .. } = part;
            let (roster, receipts) = (roster.clone(), std::mem::take(&mut receipts));
            (shard, Step::Vote(Ballot { roster, ticket, writes, growth, flush: None, receipts }))
        };
        let steps = effects.parts.into_iter().map(ballot).collect();
        let timeout = self.patience().saturating_mul(VOTING_FACTOR);
        Unit::vote(self.service, self.id, &self.routes, roster, steps, timeout).await
    }
}
