//! Pure. Derives keyspace notifications from what a command has written.
//!
//! While notifications are on, a command runs on an [`Observer`], which lists its writes. The
//! commands themselves thus need not know about events, and cost nothing more while they are off.

mod naming;
mod observer;

use std::collections::BTreeSet;

use bytes::Bytes;
use resp::commands::{COMMANDS, Id, Kind};
use resp::redis::{DATABASES, EventClasses, KeyEvent};
use store::{FieldExpiry, RecordKey};

use crate::{CommandError, CommandResult, Context, Keyspace};
use naming::Outcome;
pub(crate) use naming::json_event;
use observer::{Effect, Observer};

/// The class and the name of an event.
pub type EventName = (EventClasses, &'static str);

pub(crate) const FIELDS_EXPIRED: EventName = (EventClasses::HASH, "hexpired");

/// Announces an event, unless its class is off or the key is not a client's.
pub fn notify(keyspace: &mut dyn Keyspace, (class, name): EventName, key: &RecordKey) {
    if keyspace.notified_classes().publishes(class)
        && let Some(database) = client_database(key)
    {
        // A slice of the key could keep a whole request in memory.
        let key = Bytes::copy_from_slice(key.key());
        keyspace.emit(KeyEvent { class, name: name.into(), database, key });
    }
}

/// The database of a client's key. Returns `None` for pages and the cluster's own records.
pub fn client_database(key: &RecordKey) -> Option<u8> {
    key.database().filter(|database| *database < DATABASES)
}

/// Runs a command with `execute`, and emits its events if it succeeds.
#[cold]
pub(crate) fn run_observed(
    id: Id,
    ctx: &mut Context<'_>,
    execute: fn(Id, &mut Context<'_>) -> CommandResult,
) -> CommandResult {
    let writes = COMMANDS.get(id as usize).is_some_and(|spec| spec.kind == Kind::Write);
    // This also expires the keys that the command would overwrite without reading them.
    let mut existing = BTreeSet::new();
    let mut with_expired_fields = BTreeSet::new();
    for key in ctx.keys.iter().filter(|_| writes) {
        let has_expired = match has_expired_fields(ctx, key) {
            // Overwriting or deleting a damaged record is the remedy, so it must not fail here.
            Err(CommandError::Store(error)) if error.is_damage() => Some(false),
            found => found?,
        };
        existing.extend(has_expired.map(|_| key.clone()));
        with_expired_fields.extend((has_expired == Some(true)).then_some(key));
    }
    let mut observer = Observer::new(ctx.keyspace);
    let work = std::mem::take(&mut ctx.work);
    let reply = execute(id, &mut Context { keyspace: &mut observer, work, ..*ctx })?;
    let Observer { mut effects, misses, mut events, .. } = observer;

    if !writes {
        misses
            .iter()
            .for_each(|key| notify(ctx.keyspace, (EventClasses::KEY_MISS, "keymiss"), key));
        effects.clear();
    }
    let now_ms = ctx.keyspace.now_ms();
    let outcome = Outcome { id, command: ctx.command, keys: ctx.keys, reply: &reply, now_ms };
    outcome.add_implied_effects(&mut effects, &existing);
    // A hash command itself announces only expired fields, which precede its write.
    for event in events.extract_if(.., |event| event.class == EventClasses::HASH) {
        ctx.keyspace.emit(event);
    }
    for (key, effect) in &effects {
        if with_expired_fields.remove(key) && outcome.discards_value(key, *effect) {
            notify(ctx.keyspace, FIELDS_EXPIRED, key);
        }
        let existed = match effect {
            Effect::Put { .. } => !existing.insert(key.clone()),
            Effect::SetExpiry(_) => true,
            Effect::Remove => existing.remove(key),
        };
        if !existed && *effect != Effect::Remove {
            notify(ctx.keyspace, (EventClasses::NEW, "new"), key);
        }
        if existed || *effect != Effect::Remove {
            outcome.events(key, *effect).for_each(|name| notify(ctx.keyspace, name, key));
        }
    }
    events.into_iter().for_each(|event| ctx.keyspace.emit(event));
    Ok(reply)
}

/// Whether a key has expired fields that have yet to be announced, or `None` if it is missing.
fn has_expired_fields(
    ctx: &mut Context<'_>,
    key: &RecordKey,
) -> Result<Option<bool>, CommandError> {
    let Some(header) = ctx.keyspace.header(key)? else { return Ok(None) };
    if header.kind != store::Kind::ExpiringHash {
        return Ok(Some(false));
    }
    let entry = ctx.keyspace.get(key)?;
    let expiry = entry.and_then(|entry| FieldExpiry::of(key, entry.kind, &entry.value));
    Ok(Some(ctx.is_past(expiry.map(|expiry| expiry.first_ms))))
}
