//! Shell. Writes more values of every type than the shards may keep, in a database of the client's
//! own. A value is either whole or gone, and may be gone only if its database's policy covers it.

use anyhow::{Context as _, ensure};
use kvnode::{InvalidPolicy, Policies};
use resp::Value;

use crate::collection::{Collection, Type, Words, words};
use crate::coverage::Situation;
use crate::hosts::below;
use crate::hosts::database::{DatabaseClient, new_value, strings_of};
use crate::hosts::session::Outcome;
use crate::plan::{DISTANT_EXPIRY_MS, Plan};
use crate::shared::Shared;
use crate::violation::require;

/// The database of each client, and whether it evicts only keys with a TTL. Each kind of policy
/// has an ordinary and a colocated database.
const DATABASES: [(u8, bool); 4] = [(2, true), (3, false), (5, true), (4, false)];
const MAX_THINK_US: u64 = 80_000;
/// Maximum number of elements that one change adds.
const MAX_BATCH: usize = 12;
/// A value with more elements is deleted, so that protected keys do not grow without bound.
const MAX_ELEMENTS: usize = 32;

/// The eviction policies of the clients' databases.
pub(crate) fn policies(plan: &Plan) -> Result<Policies, InvalidPolicy> {
    let settings = DATABASES.map(|(database, is_volatile)| {
        let policy = if is_volatile { plan.volatile_policy } else { plan.allkeys_policy };
        format!("{database}={policy}")
    });
    Policies::try_from(Vec::from(settings))
}

/// What a key holds unless it has been evicted.
#[derive(Clone)]
struct Entry {
    value: Collection,
    has_ttl: bool,
}

struct Client<'a> {
    shared: &'a Shared,
    session: DatabaseClient<'a>,
    is_volatile: bool,
    entries: [Entry; Type::ALL.len()],
}

pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let (database, is_volatile) = DATABASES[number];
    let entries = Type::ALL.map(|kind| Entry { value: new_value(shared, kind), has_ttl: false });
    let session = DatabaseClient::new(shared, number, database);
    let mut client = Client { shared, session, is_volatile, entries };
    while client.session.think(MAX_THINK_US).await {
        let index = below(Type::ALL.len());
        match below(4) {
            0 => client.verify(index).await?,
            // Across shards, the transaction's locks must keep eviction away from both keys.
            1 => client.change(&[index, (index + 1) % Type::ALL.len()]).await?,
            _ => client.change(&[index]).await?,
        }
    }
    for index in 0..Type::ALL.len() {
        client.verify(index).await?;
    }
    Ok(())
}

impl Client<'_> {
    async fn verify(&mut self, index: usize) -> anyhow::Result<()> {
        let reply = self.session.read(&[self.entries[index].value.read()]).await?;
        self.observe(index, &reply)
    }

    /// Changes entries in a transaction that first reads them, to learn what it has changed.
    async fn change(&mut self, indexes: &[usize]) -> anyhow::Result<()> {
        let mut changed = Vec::from_iter(indexes.iter().map(|index| self.entries[*index].clone()));
        let mut commands = Vec::from_iter(changed.iter().map(|entry| entry.value.read()));
        commands.extend(changed.iter_mut().flat_map(|entry| entry.change(self.shared)));
        match self.session.call(&commands).await? {
            Outcome::Done(reply) => {
                let replies = reply.as_slice().context("EXEC has returned no array")?;
                ensure!(replies.len() == commands.len(), "EXEC has returned {replies:?}");
                for ((&index, mut entry), reply) in indexes.iter().zip(changed).zip(replies) {
                    let earlier = self.entries[index].value.ids.clone();
                    self.observe(index, reply)?;
                    if self.entries[index].value.ids.is_empty() {
                        entry.value.ids.retain(|id| !earlier.contains(id));
                    }
                    self.entries[index] = entry;
                }
            }
            Outcome::Refused => {}
            // The change may still take effect, so its keys are not used again.
            Outcome::Unknown => {
                for &index in indexes {
                    self.entries[index].value = new_value(self.shared, Type::ALL[index]);
                }
            }
        }
        Ok(())
    }

    /// Checks the reply to a read, and empties the entry if it has been evicted.
    fn observe(&mut self, index: usize, reply: &Value) -> anyhow::Result<()> {
        let Entry { value, has_ttl } = &mut self.entries[index];
        let found = strings_of(reply);
        if value.matches(&found) {
            return Ok(());
        }
        let shown = format!("{found:?}").replace('x', "");
        require!(!value.ids.is_empty(), NoResurrection, "{} is back as {shown}", value.key);
        require!(found.is_empty(), NoLostAck, "found {shown}, not {value:?}");
        require!(*has_ttl || !self.is_volatile, EvictionByPolicy, "{value:?} had no TTL");
        self.shared.coverage.count(Situation::KeyEvicted);
        value.ids.clear();
        Ok(())
    }
}

impl Entry {
    /// Adds elements and sets or removes the TTL, or deletes the key. Returns the commands.
    fn change(&mut self, shared: &Shared) -> Vec<Words> {
        if self.value.ids.len() > MAX_ELEMENTS {
            return vec![self.value.remove(usize::MAX)];
        }
        let ids = (0..=below(MAX_BATCH)).map(|_| shared.history.borrow_mut().new_value());
        let mut commands = self.value.add(&Vec::from_iter(ids));
        let key = &self.value.key;
        self.has_ttl = below(3) > 0;
        commands.push(if self.has_ttl {
            words(&format!("PEXPIREAT {key} {DISTANT_EXPIRY_MS}"))
        } else {
            words(&format!("PERSIST {key}"))
        });
        commands
    }
}
