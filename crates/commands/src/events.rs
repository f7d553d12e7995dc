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
use store::RecordKey;

use crate::{CommandResult, Context, Keyspace};
use naming::Outcome;
use observer::{Effect, Observer};

/// The class and the name of an event.
pub type EventName = (EventClasses, &'static str);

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
    for key in ctx.keys.iter().filter(|_| writes) {
        existing.extend(ctx.replaced_version(key)?.map(|_| key.clone()));
    }
    let mut observer = Observer::new(ctx.keyspace);
    let work = std::mem::take(&mut ctx.work);
    let reply = execute(id, &mut Context { keyspace: &mut observer, work, ..*ctx })?;
    let Observer { mut effects, misses, events, .. } = observer;

    if !writes {
        misses
            .iter()
            .for_each(|key| notify(ctx.keyspace, (EventClasses::KEY_MISS, "keymiss"), key));
        effects.clear();
    }
    let now_ms = ctx.keyspace.now_ms();
    let outcome = Outcome { id, command: ctx.command, keys: ctx.keys, reply: &reply, now_ms };
    outcome.add_implied_effects(&mut effects, &existing);
    for (key, effect) in &effects {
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
