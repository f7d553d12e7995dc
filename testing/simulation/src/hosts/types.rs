//! Shell. A simulated client that changes values of every type in a database of its own, and
//! compares them with a model. Every other client has a colocated database, in which it also
//! changes several keys in one transaction.

use ring::DatabaseSet;

use super::below;
use super::database::{
    DatabaseClient, colocated_databases, new_value, strings_of, wait_for_colocation,
};
use super::session::Outcome;
use crate::collection::{Collection, Type, Words};
use crate::coverage::Situation;
use crate::shared::Shared;
use crate::violation::require;

/// Maximum think time between operations.
const MAX_THINK_US: u64 = 30_000;
/// Maximum number of elements that one change adds or removes.
const MAX_BATCH: usize = 8;
/// A hash with this many fields has pages. The other types get them after a few changes.
const PAGED_HASH_FIELDS: usize = 32;
/// The distance between the databases of one client. There are no more clients than this.
const DATABASE_STRIDE: u8 = 4;

/// Runs the workload and the final reads. Fails if it finds a violation.
pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let mut client = Client {
        shared,
        session: DatabaseClient::new(shared, number, 1 + u8::try_from(number)?),
        values: Type::ALL.map(|kind| new_value(shared, kind)),
        uncertain: Vec::new(),
    };
    client.run().await
}

struct Client<'a> {
    shared: &'a Shared,
    session: DatabaseClient<'a>,
    values: [Collection; Type::ALL.len()],
    /// The values before and after each change whose outcome is unknown. Such a change may still
    /// take effect, so its keys are not written again.
    uncertain: Vec<[Vec<Collection>; 2]>,
}

impl Client<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        wait_for_colocation(self.shared).await?;
        while self.session.think(MAX_THINK_US).await {
            let index = below(self.values.len());
            match below(100) {
                0 if self.session.database() + DATABASE_STRIDE < DatabaseSet::CAPACITY => {
                    self.flush().await?;
                }
                0..25 => self.verify(&[vec![self.values[index].clone()]]).await?,
                25..45 if colocated_databases().contains(self.session.database()) => {
                    self.change(&[index, (index + 1) % self.values.len()]).await?;
                }
                _ => self.change(&[index]).await?,
            }
        }
        self.verify_all().await
    }

    /// Changes these values atomically.
    async fn change(&mut self, indexes: &[usize]) -> anyhow::Result<()> {
        let before: Vec<_> = indexes.iter().map(|index| self.values[*index].clone()).collect();
        let mut after = before.clone();
        let commands: Vec<_> = after.iter_mut().flat_map(|value| self.some_change(value)).collect();
        let next = match self.session.call(&commands).await? {
            Outcome::Done(_) => {
                if indexes.len() > 1 {
                    self.shared.coverage.count(Situation::ColocatedTransaction);
                }
                after
            }
            Outcome::Refused => before,
            Outcome::Unknown => {
                let fresh = before.iter().map(|it| new_value(self.shared, it.kind)).collect();
                self.uncertain.push([before, after]);
                fresh
            }
        };
        for (index, value) in indexes.iter().zip(next) {
            self.values[*index] = value;
        }
        Ok(())
    }

    fn some_change(&self, value: &mut Collection) -> Vec<Words> {
        let count = 1 + below(MAX_BATCH);
        match below(20) {
            0 => vec![value.remove(usize::MAX)],
            1..6 => vec![value.remove(count)],
            choice => {
                let starts_large =
                    value.ids.is_empty() && choice % 2 == 0 && value.kind == Type::Hash;
                let count = if starts_large { PAGED_HASH_FIELDS } else { count };
                let mut history = self.shared.history.borrow_mut();
                value.add(&(0..count).map(|_| history.new_value()).collect::<Vec<_>>())
            }
        }
    }

    /// A flush that fails may be partial, or take effect later. The client then moves on to its
    /// next database.
    async fn flush(&mut self) -> anyhow::Result<()> {
        self.verify_all().await?;
        if let Outcome::Done(_) = self.session.call(&[vec!["FLUSHDB".to_owned()]]).await? {
            self.shared.coverage.count(Situation::Flush);
        } else {
            self.session.select(self.session.database() + DATABASE_STRIDE);
        }
        self.values.iter_mut().for_each(|value| value.ids.clear());
        Ok(())
    }

    async fn verify_all(&mut self) -> anyhow::Result<()> {
        for value in self.values.clone() {
            self.verify(&[vec![value]]).await?;
        }
        for states in std::mem::take(&mut self.uncertain) {
            self.verify(&states).await?;
        }
        Ok(())
    }

    /// Reads some keys atomically, and checks that they are in one of these states.
    async fn verify(&mut self, states: &[Vec<Collection>]) -> anyhow::Result<()> {
        let reads: Vec<_> = states[0].iter().map(Collection::read).collect();
        let reply = self.session.read(&reads).await?;
        let found: Vec<Words> = match reply.as_slice() {
            Some(replies) if reads.len() > 1 => replies.iter().map(strings_of).collect(),
            _ => vec![strings_of(&reply)],
        };
        let is_found = |state: &Vec<Collection>| {
            state.len() == found.len()
                && state.iter().zip(&found).all(|(value, strings)| value.matches(strings))
        };
        require!(
            states.iter().any(is_found),
            NoLostAck,
            "database {} has {}, not one of {states:?}",
            self.session.database(),
            format!("{found:?}").replace('x', "")
        );
        Ok(())
    }
}
