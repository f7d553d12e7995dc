//! Shell. Executes the steps of a RENAME; the `renaming` crate decides what each step does.
//!
//! A key's intents (its unfinished renames) are stored under its name in a reserved database. That
//! record is in the key's slot, so it is replicated, handed off and migrated with the key. All such
//! records have one reserved expiry time, so a shard that receives a range can find them in the
//! expiry index.

use commands::collection::{MAX_COPIED_BYTES, flatten, relocate, store_flat};
use commands::{CommandError, Entry, Growth, Keyspace as _, Session};
use renaming::{CurrentRecord, Effect, Intents, Request, Step, StepReply};
use resp::Command;
use resp::commands::check_key_length;
use ring::{HashTags, KeyHash};
use store::{Record, RecordKey, StoreError};

use crate::executor::keys::Guards;
use crate::executor::rename_index::INTENTS_DATABASE;
use crate::executor::{CommandOutcome, Executor, NotRun, Transaction};

/// The expiry time of intent records. It is never reached, and no client can set it.
pub(crate) const INTENTS_EXPIRY_MS: u64 = u64::MAX;
const MALFORMED: &str = "ERR RINGKV.RENAME takes two keys, an id and a step";

impl Executor {
    pub(super) fn rename(
        &mut self,
        session: &Session,
        database: u8,
        command: &Command,
    ) -> Result<CommandOutcome, NotRun> {
        let request = Request::parse(command, database).ok_or(MALFORMED)?;
        self.check_admission(session)?;
        request.keys().into_iter().try_for_each(check_key_length).map_err(CommandError::limit)?;
        let [name, other] = request.keys();
        let hash = self.range_table.key_hash(database);
        let key = RecordKey::of(hash, name);
        if request.step == Step::Try {
            return self.rename_locally(session, database, &key, &RecordKey::of(hash, other));
        }
        if hash.is_colocated() {
            // The attempt began before the database was colocated. The next one needs no intents.
            return Ok(CommandOutcome::Reply(StepReply::No.into_reply(), 0));
        }
        let record_key = RecordKey::of(KeyHash { database: INTENTS_DATABASE, ..hash }, name);
        // Ignore blocked ranges: the commands rejected there may need this step to unlock the key.
        let guards = Guards { blocked_ranges: None, ..self.guards(session, database) };
        guards.check_served(&key, true)?;
        guards.check_served(&record_key, true)?;
        self.check_capacity(if request.step.adds_data() {
            Growth::Incidental
        } else {
            Growth::None
        })?;

        let (now_ms, max_bytes) =
            (self.now_ms(), self.limits.max_value_bytes.min(MAX_COPIED_BYTES));
        let mut transaction = self.transaction(now_ms);
        let before = load_intents(&mut transaction, &record_key)?;
        let mut intents = before.clone();
        let needs_key = matches!(request.step, Step::Lock | Step::Delete);
        let header = if needs_key { transaction.load_header(&key)? } else { None };
        // The migration to hash tags changes versions, so use them only once it is complete.
        let is_stable = hash.hash_tags == HashTags::On;
        let version = header.filter(|_| is_stable).map_or(0, |header| header.version);
        let entry = if request.step == Step::Lock { transaction.load(&key)? } else { None };
        let entry =
            entry.map(|entry| flatten(&mut transaction, &key, entry, max_bytes)).transpose()?;
        let record = entry.map(encode);
        let reply = match intents.apply(&request, CurrentRecord { record, version }, now_ms) {
            Effect::Wait => return Err(self.guards(session, database).lock_refusal(key.point())),
            Effect::Reply(reply) => reply,
            Effect::Write(record) => {
                store_flat(&mut transaction, &key, decode(record).ok_or(MALFORMED)?)?;
                StepReply::Yes
            }
            Effect::Delete => {
                transaction.remove(&key);
                StepReply::Yes
            }
        };
        if intents != before {
            if intents.is_empty() {
                transaction.remove(&record_key);
            } else {
                transaction.put(&record_key, intents.encode().into(), Some(INTENTS_EXPIRY_MS));
            }
            self.renames.set(&record_key, intents);
        }
        Ok(CommandOutcome::ReplyWhenDurable(reply.into_reply(), self.data.writer.last_batch()))
    }

    /// Renames in one step if both keys are on this shard.
    fn rename_locally(
        &mut self,
        session: &Session,
        database: u8,
        source: &RecordKey,
        target: &RecordKey,
    ) -> Result<CommandOutcome, NotRun> {
        let is_local = self.range_table.ranges.get(target.point()).is_some();
        self.guards(session, database).check(source, true)?;
        if is_local {
            self.guards(session, database).check(target, true)?;
        }
        self.check_capacity(Growth::Incidental)?;
        self.traffic.record(database, std::slice::from_ref(source));
        let now_ms = self.now_ms();
        let mut transaction = self.transaction(now_ms);
        let reply = match transaction.load(source)? {
            None => StepReply::Missing,
            Some(_) if !is_local => StepReply::No,
            Some(entry) => {
                relocate(&mut transaction, source, entry, target)?;
                StepReply::Yes
            }
        };
        Ok(CommandOutcome::Reply(reply.into_reply(), transaction.depends_on()))
    }

    /// Rebuilds the intent index after the owned ranges or the key placement have changed.
    pub(crate) fn load_renames(&mut self) {
        let indexed_keys = std::mem::take(&mut self.renames).into_record_keys();
        let stored = self.data.writer.store().indexed_from(INTENTS_EXPIRY_MS);
        // The expiry index may contain entries for deleted records.
        self.renames.has_removed = true;
        let unreadable = |error: StoreError| {
            let error = error.or_fatal();
            tracing::error!(%error, "cannot read unfinished renames; their keys are not locked");
        };
        let stored = stored.map_while(|record_key| record_key.map_err(unreadable).ok());
        for record_key in indexed_keys.chain(stored) {
            self.load_rename(&record_key).unwrap_or_else(unreadable);
        }
    }

    fn load_rename(&mut self, record_key: &RecordKey) -> Result<(), StoreError> {
        if self.range_table.ranges.get(record_key.point()).is_some() {
            let intents = load_intents(&mut self.transaction(0), record_key)?;
            self.renames.set(record_key, intents);
        }
        Ok(())
    }

    /// Publishes the abandoned renames for routers to finish. Returns whether the expiry index may
    /// contain entries for deleted intents.
    pub(crate) fn report_renames(&mut self) -> bool {
        let now_ms = self.now_ms();
        let reported = self.renames.next_report(now_ms);
        if reported != self.data.stats.abandoned_renames {
            self.data.stats.abandoned_renames = reported;
            self.publish_view();
        }
        std::mem::take(&mut self.renames.has_removed)
    }
}

fn load_intents(transaction: &mut Transaction<'_>, key: &RecordKey) -> Result<Intents, StoreError> {
    let Some(entry) = transaction.load(key)? else { return Ok(Intents::default()) };
    let damaged = || StoreError::Corrupt(format!("the renames of {key:?} are damaged"));
    Intents::decode(&entry.value).ok_or_else(damaged)
}

/// Encodes an entry for transfer from the source shard to the target shard.
fn encode(Entry { kind, value, expiry_ms, version }: Entry) -> bytes::Bytes {
    Record { version, expiry_ms, kind, value: Some(value) }.encode()
}

fn decode(record: bytes::Bytes) -> Option<Entry> {
    let Record { version, expiry_ms, kind, value } = Record::decode(record).ok()?;
    Some(Entry { kind, value: value?, expiry_ms, version })
}
