//! Shell. Executes the steps of a RENAME; the `renaming` crate decides what each step does.
//!
//! A key's intents (its unfinished renames) are stored under its name in a reserved database. That
//! record is in the key's slot, so it is replicated, handed off and migrated with the key. All such
//! records have one reserved expiry time, so a shard that receives a range can find them in the
//! expiry index.

use commands::collection::{
    MAX_COPIED_BYTES, append_part, flatten, read_part, relocate, store_flat,
};
use commands::{CommandError, Entry, EventName, Growth, Keyspace as _, ShardSession, notify};
use renaming::{Content, CurrentRecord, Effect, Intents, Part, Request, Step, StepReply};
use resp::Command;
use resp::commands::check_key_length;
use resp::redis::EventClasses;
use ring::{KeyHash, PageRange, RangeSet};
use shell::clock::since_boot;
use store::{Record, RecordKey, Scope, StoreError};

use crate::executor::keys::Guards;
use crate::executor::rename_index::INTENTS_DATABASE;
use crate::executor::{CommandOutcome, NotRun, ShardState, Transaction};

/// The expiry time of intent records. It is never reached, and no client can set it.
pub(crate) const INTENTS_EXPIRY_MS: u64 = u64::MAX;
/// The size of the parts of a large collection. Other commands run between two parts.
const PART_BYTES: usize = 512 << 10;
/// A hidden copy expires this long after its latest part, in case no abort deletes it.
const STAGING_TTL_MS: u64 = 10 * 60 * 1_000;
const RENAME_FROM: EventName = (EventClasses::GENERIC, "rename_from");
const RENAME_TO: EventName = (EventClasses::GENERIC, "rename_to");
const MALFORMED: &str = "ERR RINGKV.RENAME takes two keys, an id and a step";

pub(super) fn rename(
    state: &mut ShardState,
    session: &ShardSession,
    database: u8,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let request = Request::parse(command, database).ok_or(MALFORMED)?;
    state.check_admission(session)?;
    request.keys().into_iter().try_for_each(check_key_length).map_err(CommandError::limit)?;
    let [name, other] = request.keys();
    let hash = state.range_table.key_hash(database);
    let key = RecordKey::of(hash, name);
    if request.step == Step::Try {
        return rename_locally(state, session, database, &key, &RecordKey::of(hash, other));
    }
    if hash.is_colocated() {
        // The attempt began before the database was colocated. The next one needs no intents.
        return Ok(CommandOutcome::Reply(StepReply::No.into_reply(), 0));
    }
    let record_key = RecordKey::of(KeyHash { database: INTENTS_DATABASE, ..hash }, name);
    admit_step(state, session, database, &request.step, [&key, &record_key])?;

    let now_ms = state.now_ms();
    let max_bytes = state.limits.max_value_bytes;
    let mut transaction = state.transaction(now_ms);
    let before = load_intents(&mut transaction, &record_key)?;
    let mut intents = before.clone();
    let current = current_record(&mut transaction, &key, &request.step, max_bytes)?;
    let staging = RecordKey::page(PageRange::new(key.point(), request.rename.id), u64::MAX);
    if request.step == Step::Resolve && transaction.load(&staging)?.is_some() {
        transaction.remove(&staging);
    }
    let effect = intents.apply(&request, current, now_ms);
    let event = event_of(&effect);
    let reply = match effect {
        Effect::Wait => return Err(state.guards(session, database).lock_refusal(key.point())),
        Effect::Reply(reply) => reply,
        Effect::Write(record) => {
            store_flat(&mut transaction, &key, decode(record).ok_or(MALFORMED)?)?;
            StepReply::Yes
        }
        Effect::Read(offset) => {
            let entry = transaction.load(&key)?.ok_or(MALFORMED)?;
            let part =
                read_part(&mut transaction, &key, &entry, offset, max_bytes.min(PART_BYTES))?;
            StepReply::Part { record: encode(part.entry), next: part.next }
        }
        Effect::Stage(part) => stage(&mut transaction, &staging, part, None)?,
        Effect::Install(part) => stage(&mut transaction, &staging, part, Some(&key))?,
        Effect::Delete => {
            transaction.remove(&key);
            StepReply::Yes
        }
    };
    event.into_iter().for_each(|event| notify(&mut transaction, event, &key));
    if intents != before {
        store_intents(&mut transaction, &record_key, &intents);
        state.renames.set(&record_key, intents);
    }
    Ok(CommandOutcome::ReplyWhenDurable(reply.into_reply(), state.data.writer.last_batch()))
}

/// Checks that a step may run now on a key, whose intents are stored under `record_key`.
fn admit_step(
    state: &mut ShardState,
    session: &ShardSession,
    database: u8,
    step: &Step,
    [key, record_key]: [&RecordKey; 2],
) -> Result<(), NotRun> {
    // Ignore blocked ranges: the commands rejected there may need this step to unlock the key.
    let guards = Guards { blocked_ranges: None, ..state.guards(session, database) };
    guards.check_served(key, true)?;
    guards.check_served(record_key, true)?;
    guards.check_unlocked(key, true)?;
    // A reader that still saw this key could otherwise find the value under both names.
    state.locks.participant.note_written(key.point(), None);
    state.check_capacity(if step.adds_data() { Growth::Incidental } else { Growth::None })?;
    let commits = matches!(step, Step::Commit(_) | Step::Install(_));
    if commits && since_boot() < state.barrier.renames_paused_until {
        return Err(state.guards(session, database).lock_refusal(key.point()));
    }
    Ok(())
}

/// Aborts the renames to keys that are being flushed. Their routers may already hold the
/// values, which would reappear after the flush.
pub(super) fn abort_renames(state: &mut ShardState, scope: Scope, ranges: &RangeSet) {
    let mut changed = Vec::new();
    for (key, before) in state.renames.iter().filter(|(key, _)| ranges.contains(key.point())) {
        let mut intents = before.clone();
        intents.abort(|rename| scope.includes(rename.database, &rename.target));
        if intents != *before {
            changed.push((key.clone(), intents));
        }
    }
    for (key, intents) in changed {
        store_intents(&mut state.transaction(0), &key, &intents);
        state.renames.set(&key, intents);
    }
}

/// Renames in one step if both keys are on this shard, and there is not too much to copy.
fn rename_locally(
    state: &mut ShardState,
    session: &ShardSession,
    database: u8,
    source: &RecordKey,
    target: &RecordKey,
) -> Result<CommandOutcome, NotRun> {
    let is_local = state.range_table.ranges.get(target.point()).is_some();
    state.guards(session, database).check(source, true)?;
    if is_local {
        state.guards(session, database).check(target, true)?;
    }
    state.check_capacity(Growth::Incidental)?;
    state.traffic.record(database, std::slice::from_ref(source));
    let now_ms = state.now_ms();
    let mut transaction = state.transaction(now_ms);
    let reply = match transaction.load(source)? {
        None => StepReply::Missing,
        Some(_) if !is_local => StepReply::No,
        Some(entry) if source.point().slot() == target.point().slot() => {
            relocate(&mut transaction, source, entry, target)?;
            StepReply::Yes
        }
        Some(entry) => match flatten(&mut transaction, source, entry, MAX_COPIED_BYTES)? {
            Some(entry) => {
                store_flat(&mut transaction, target, entry)?;
                transaction.remove(source);
                StepReply::Yes
            }
            None => StepReply::No,
        },
    };
    if matches!(reply, StepReply::Yes) {
        notify(&mut transaction, RENAME_FROM, source);
        notify(&mut transaction, RENAME_TO, target);
    }
    Ok(CommandOutcome::Reply(reply.into_reply(), transaction.depends_on()))
}

/// Rebuilds the intent index after the owned ranges or the key placement have changed.
pub(in crate::executor) fn load_renames(state: &mut ShardState) {
    let indexed_keys = std::mem::take(&mut state.renames).into_record_keys();
    let stored = state.data.writer.store().indexed_from(INTENTS_EXPIRY_MS);
    // The expiry index may contain entries for deleted records.
    state.renames.has_removed = true;
    let unreadable = |error: StoreError| {
        let error = error.or_fatal();
        tracing::error!(%error, "cannot read unfinished renames; their keys are not locked");
    };
    let stored = stored.map_while(|record_key| record_key.map_err(unreadable).ok());
    for record_key in indexed_keys.chain(stored) {
        load_rename(state, &record_key).unwrap_or_else(unreadable);
    }
}

fn load_rename(state: &mut ShardState, record_key: &RecordKey) -> Result<(), StoreError> {
    if state.range_table.ranges.get(record_key.point()).is_some() {
        let intents = load_intents(&mut state.transaction(0), record_key)?;
        state.renames.set(record_key, intents);
    }
    Ok(())
}

/// Publishes the abandoned renames for routers to finish. Returns whether the expiry index may
/// contain entries for deleted intents.
pub(in crate::executor) fn report_renames(state: &mut ShardState) -> bool {
    let now_ms = state.now_ms();
    let reported = state.renames.next_report(now_ms);
    if reported != state.data.stats.abandoned_renames {
        state.data.stats.abandoned_renames = reported;
        state.publish_view();
    }
    std::mem::take(&mut state.renames.has_removed)
}

/// The keyspace event of a step's effect.
fn event_of(effect: &Effect) -> Option<EventName> {
    match effect {
        Effect::Write(_) | Effect::Install(_) => Some(RENAME_TO),
        Effect::Delete => Some(RENAME_FROM),
        _ => None,
    }
}

/// Reads as much of a key as `step` needs. A request can carry a value of `max_bytes`.
fn current_record(
    transaction: &mut Transaction<'_>,
    key: &RecordKey,
    step: &Step,
    max_bytes: usize,
) -> Result<CurrentRecord, CommandError> {
    let needs_key = matches!(step, Step::Lock | Step::Read(_) | Step::Delete);
    let header = if needs_key { transaction.load_header(key)? } else { None };
    let version = header.map_or(0, |header| header.version);
    let entry = if *step == Step::Lock { transaction.load(key)? } else { None };
    let record = match entry {
        None => None,
        Some(entry) if entry.kind.is_tree() && entry.value.len() > max_bytes => {
            Some(Content::Large)
        }
        Some(entry) => {
            let flat = flatten(transaction, key, entry, max_bytes.min(MAX_COPIED_BYTES))?;
            Some(flat.map(encode).map_or(Content::Large, Content::Whole))
        }
    };
    Ok(CurrentRecord { record, version })
}

/// Adds a part to the hidden copy at `staging`. The last part moves the copy to its `target`.
fn stage(
    transaction: &mut Transaction<'_>,
    staging: &RecordKey,
    part: Part,
    target: Option<&RecordKey>,
) -> Result<StepReply, CommandError> {
    let mut entry = decode(part.record).ok_or(MALFORMED)?;
    let expiry_ms = entry.expiry_ms.replace(transaction.now_ms() + STAGING_TTL_MS);
    append_part(transaction, staging, part.offset, &entry)?;
    if let Some(target) = target {
        let whole = transaction.load(staging)?.ok_or(MALFORMED)?;
        relocate(transaction, staging, Entry { expiry_ms, ..whole }, target)?;
    }
    Ok(StepReply::Yes)
}

fn load_intents(transaction: &mut Transaction<'_>, key: &RecordKey) -> Result<Intents, StoreError> {
    let Some(entry) = transaction.load(key)? else { return Ok(Intents::default()) };
    let damaged = || StoreError::Corrupt(format!("the renames of {key:?} are damaged"));
    Intents::decode(&entry.value).ok_or_else(damaged)
}

fn store_intents(transaction: &mut Transaction<'_>, key: &RecordKey, intents: &Intents) {
    if intents.is_empty() {
        transaction.remove(key);
    } else {
        transaction.put(key, intents.encode().into(), Some(INTENTS_EXPIRY_MS));
    }
}

/// Encodes an entry for transfer from the source shard to the target shard.
fn encode(Entry { kind, value, expiry_ms, version }: Entry) -> bytes::Bytes {
    Record { version, expiry_ms, kind, value: Some(value) }.encode()
}

fn decode(record: bytes::Bytes) -> Option<Entry> {
    let Record { version, expiry_ms, kind, value } = Record::decode(record).ok()?;
    Some(Entry { kind, value: value?, expiry_ms, version })
}
