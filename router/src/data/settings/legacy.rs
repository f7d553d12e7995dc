//! Shell. Changes the settings of a cluster that release 0.5.0 must still be able to run, and moves
//! `standalone-databases` from its hidden key into the record once the upgrade is finalized.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use resp::redis::{CommandResult, Reply};
use resp::{Command, Value};
use ring::{DatabaseSet, Feature, NeedsVersion};
use router_protocol::MARKER_DATABASE;
use router_protocol::settings::legacy::{STANDALONE_KEY, may_have_key, standalone_record};
use router_protocol::settings::{DOCUMENTS, NOTIFICATIONS, SLOW_THRESHOLD, STANDALONE, Target};
use tokio::time::sleep;

use super::store;
use crate::data::worker::Worker;
use crate::peers::message::Request;

const UNREADABLE: &str = "ERR standalone-databases is unreadable; replace it with CONFIG SET";
/// How often a router checks whether it can migrate the hidden key.
const MIGRATION_INTERVAL: Duration = Duration::from_millis(250);

/// Changes a setting in the way of release 0.5.0, or refuses what needs the record.
pub(super) async fn set(
    target: Target,
    value: i64,
    needs_version: NeedsVersion,
    worker: &Rc<Worker>,
) -> CommandResult {
    let is = |setting| target == Target::from(setting);
    if is(&DOCUMENTS) || is(&NOTIFICATIONS) {
        return store(target, value, worker).await;
    }
    let text = (target.setting.format)(value);
    if is(&SLOW_THRESHOLD) && value != SLOW_THRESHOLD.off {
        worker.thread.request(Request::SetSlowThreshold(value)).await;
    } else if is(&STANDALONE) && !DatabaseSet::from_bits(value as u16).contains(0) {
        let write = Command::new(&["SET", STANDALONE_KEY, &format!("[{text}]")]);
        (worker.call_in)(MARKER_DATABASE, write, worker).await?;
        // The upgrade may have been finalized, and the key migrated, during that write.
        if is_finalized(worker) {
            import_standalone(worker).await?;
        }
    } else {
        return Err(format!("ERR CONFIG SET {target} '{text}' is {needs_version}").into());
    }
    Ok(Reply::Ok)
}

/// Reads the hidden key, and the Unix time in milliseconds at which it was written.
pub(super) async fn read_standalone(
    worker: &Rc<Worker>,
) -> Result<(DatabaseSet, u64), Cow<'static, str>> {
    read_key(worker).await?.ok_or(UNREADABLE.into())
}

/// Merges the hidden key into the record. An unreadable one stays in effect until it is replaced.
pub(super) async fn import_standalone(worker: &Rc<Worker>) -> Result<(), String> {
    if let Some((list, written_ms)) = read_key(worker).await? {
        let imported = standalone_record(list, written_ms);
        worker.thread.router.settings.update(|record| record.merge(&imported));
        worker.messaging.spread_settings();
    }
    Ok(())
}

/// Imports the hidden key once the upgrade is finalized. Every router does, even if the record has
/// the setting, because this router may have written the key after another has imported it.
pub(in crate::data) async fn migrate(worker: Rc<Worker>) {
    while worker.table().document.as_deref().is_none_or(may_have_key) {
        if is_finalized(&worker) && import_standalone(&worker).await.is_ok() {
            return;
        }
        sleep(MIGRATION_INTERVAL).await;
    }
}

fn is_finalized(worker: &Worker) -> bool {
    worker.table().document.as_ref().is_some_and(|it| it.allows(Feature::SettingsRecord))
}

/// Returns `None` if the key is malformed.
async fn read_key(worker: &Rc<Worker>) -> Result<Option<(DatabaseSet, u64)>, String> {
    let read = Command::new(&["RINGKV.GET", STANDALONE_KEY]);
    let reply = (worker.call_in)(MARKER_DATABASE, read, worker).await?;
    Ok(match reply.as_slice() {
        Some([Value::Bulk(Some(json)), Value::Integer(version), _]) => {
            let written_ms = store::unix_ms_of(version.unsigned_abs());
            serde_json::from_slice(json).ok().map(|list| (list, written_ms))
        }
        _ => reply.is_null().then_some((DatabaseSet::NONZERO, 0)),
    })
}
