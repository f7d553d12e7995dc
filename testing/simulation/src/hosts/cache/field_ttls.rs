//! Shell. Sets, changes and removes the TTLs of hash fields, and checks FieldsExpireOnTime: a field
//! exists until its expiry time and not afterwards, give or take the offset of a shard's clock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context as _, bail};
use resp::Value;
use shell::clock::{Clock as _, SystemClock};
use shell::simulation::next_u64;

use crate::collection::{Words, element, words};
use crate::coverage::Situation;
use crate::hosts::below;
use crate::hosts::database::{DatabaseClient, strings_of};
use crate::hosts::session::Outcome;
use crate::shared::Shared;
use crate::violation::require;

const HASHES: usize = 6;
const MAX_THINK_US: u64 = 80_000;
/// Long enough for many fields to outlast a failover or a handoff.
const MAX_TTL_MS: u64 = 2_500;
/// Maximum number of fields that one command adds.
const MAX_BATCH: usize = 6;
/// The expiry time of a field without a TTL.
const NEVER: u64 = u64::MAX;
/// The reply of HPEXPIREAT and HPERSIST for a field that does not exist.
const NO_SUCH_FIELD: i64 = -2;

/// The bounds of an instant, in Unix milliseconds.
type Interval = RangeInclusive<u64>;

struct Hash<'a> {
    shared: &'a Shared,
    key: String,
    /// The expiry time of each field, by its ID. A write with an unknown outcome makes it inexact.
    fields: BTreeMap<u64, Interval>,
}

pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let mut session = DatabaseClient::new(shared, number, 0);
    let mut hashes: [Hash<'_>; HASHES] = std::array::from_fn(|index| Hash {
        shared,
        key: format!("fields-{number}-{index}"),
        fields: BTreeMap::new(),
    });
    while session.think(MAX_THINK_US).await {
        let hash = &mut hashes[below(HASHES)];
        let expiry_ms = now_ms() + 1 + next_u64() % MAX_TTL_MS;
        match below(20) {
            0..6 => hash.add(&mut session, expiry_ms).await?,
            6..9 => hash.change_ttl(&mut session, expiry_ms).await?,
            9 => hash.change_ttl(&mut session, NEVER).await?,
            _ => hash.verify(&mut session).await?,
        }
    }
    for hash in &mut hashes {
        hash.verify(&mut session).await?;
    }
    Ok(())
}

impl Hash<'_> {
    async fn add(
        &mut self,
        session: &mut DatabaseClient<'_>,
        expiry_ms: u64,
    ) -> anyhow::Result<()> {
        let ids = (0..=below(MAX_BATCH)).map(|_| self.shared.history.borrow_mut().new_value());
        let ids = Vec::from_iter(ids);
        let mut command = self.command("HSETEX", &format!("PXAT {expiry_ms} FIELDS {}", ids.len()));
        command.extend(ids.iter().flat_map(|id| [id.to_string(), element(*id)]));
        let earliest_ms = match session.call(&[command]).await? {
            Outcome::Done(_) => expiry_ms,
            Outcome::Unknown => 0,
            Outcome::Refused => return Ok(()),
        };
        self.fields.extend(ids.into_iter().map(|id| (id, earliest_ms..=expiry_ms)));
        Ok(())
    }

    async fn change_ttl(
        &mut self,
        session: &mut DatabaseClient<'_>,
        new_ms: u64,
    ) -> anyhow::Result<()> {
        // A write with an unknown outcome could still undo the change.
        let exact = self.fields.iter().filter(|(_, expiry)| expiry.start() == expiry.end());
        let Some((&id, expiry)) = exact.rev().nth(below(MAX_BATCH)) else { return Ok(()) };
        let old_ms = *expiry.start();
        let command = match new_ms {
            NEVER => self.command("HPERSIST", &format!("FIELDS 1 {id}")),
            _ => self.command("HPEXPIREAT", &format!("{new_ms} FIELDS 1 {id}")),
        };
        let called_ms = now_ms();
        match session.call(&[command]).await? {
            Outcome::Done(reply) => {
                let Some([Value::Integer(code)]) = reply.as_slice() else { bail!("{reply:?}") };
                let exists = *code != NO_SUCH_FIELD;
                self.check(id, exists, &self.shard_time_since(called_ms))?;
                self.fields.extend(exists.then_some((id, new_ms..=new_ms)));
            }
            Outcome::Unknown => {
                self.fields.insert(id, old_ms.min(new_ms)..=old_ms.max(new_ms));
            }
            Outcome::Refused => {}
        }
        Ok(())
    }

    /// Reads all fields, and forgets those that have expired by every clock.
    async fn verify(&mut self, session: &mut DatabaseClient<'_>) -> anyhow::Result<()> {
        let called_ms = now_ms();
        let reply = session.read(&[self.command("HGETALL", ""), self.command("HLEN", "")]).await?;
        let time = self.shard_time_since(called_ms);
        let Some([fields, Value::Integer(length)]) = reply.as_slice() else { bail!("{reply:?}") };
        let key = &self.key;
        let mut found = Vec::new();
        for [name, value] in strings_of(fields).as_chunks().0 {
            let id = name.parse().with_context(|| format!("{key} has the field {name}"))?;
            require!(*value == element(id), NoLostAck, "field {id} of {key} is {value}");
            require!(self.fields.contains_key(&id), NoResurrection, "{key} has the field {id}");
            found.push(id);
        }
        let is_counted = usize::try_from(*length) == Ok(found.len());
        require!(is_counted, FieldsExpireOnTime, "{key} has {found:?}, but HLEN is {length}");
        for id in self.fields.keys() {
            self.check(*id, found.contains(id), &time)?;
        }
        for _ in self.fields.extract_if(.., |_, expiry| expiry.end() < time.start()) {
            self.shared.coverage.count(Situation::FieldExpired);
        }
        Ok(())
    }

    /// Checks what a command has seen of a field at some instant within `time`.
    fn check(&self, id: u64, exists: bool, time: &Interval) -> anyhow::Result<()> {
        let expiry = &self.fields[&id];
        require!(
            if exists { time.start() <= expiry.end() } else { expiry.start() <= time.end() },
            FieldsExpireOnTime,
            "field {id} of {} expires in {expiry:?}, but is {} in {time:?}",
            self.key,
            if exists { "present" } else { "missing" }
        );
        Ok(())
    }

    /// What a shard's clock may have shown since `called_ms`. Hosts run each tick in turn.
    fn shard_time_since(&self, called_ms: u64) -> Interval {
        let margin_ms = u64::from(self.shared.plan.max_clock_offset_ms) + self.shared.plan.tick_ms;
        called_ms.saturating_sub(margin_ms)..=now_ms() + margin_ms
    }

    fn command(&self, name: &str, arguments: &str) -> Words {
        words(&format!("{name} {} {arguments}", self.key))
    }
}

/// The true time, since a client's clock has no offset.
fn now_ms() -> u64 {
    SystemClock::new().unix_ms()
}
