//! Shell. CONFIG GET and CONFIG SET of the cluster settings (ADR 72).

use std::borrow::Cow;
use std::rc::Rc;

use resp::Command;
use resp::redis::{CommandResult, Reply};
use ring::{DatabaseSet, Feature};
use router_protocol::settings::{LISTING, Record, SLOW_THRESHOLD, STANDALONE, Setting, Target};
use tokio::time::timeout;

use crate::data::client::DeferredReply;
use crate::data::worker::Worker;
use crate::peers::message::Request;

pub(super) mod legacy;

const UNKNOWN: &str = "TRYAGAIN the router has not reached a shard yet, so it does not know the \
    cluster's settings";
const OLDER_CLUSTER: &str = "ERR standalone-databases needs a cluster that was created with \
    version 0.4; run the router with --discovery off, or restore a backup into a new cluster";

/// Plans a CONFIG GET or CONFIG SET of cluster settings, from a client that has selected
/// `database`. Returns `None` for any other CONFIG command.
pub(super) fn plan(
    command: &Command,
    database: u8,
    worker: &Rc<Worker>,
) -> Option<Result<DeferredReply, Cow<'static, str>>> {
    let worker = Rc::clone(worker);
    let target = || Some(Target::parse(command.arg(2)?)?.map_err(Cow::from));
    match command.len() {
        3 if command.arg_is(1, "GET") && command.arg_is(2, LISTING) => {
            Some(Ok(Box::pin(async move { list(&worker).await })))
        }
        // The threshold in effect may be the router's option, which it reports like its others.
        3 if command.arg_is(1, "GET") && !command.arg_is(2, SLOW_THRESHOLD.name) => {
            Some(target()?.map(|target| -> DeferredReply {
                Box::pin(async move { get(target, database, &worker).await })
            }))
        }
        4 if command.arg_is(1, "SET") => Some(target()?.and_then(|target| {
            let value = (target.setting.parse)(command.arg(3).unwrap_or_default())?;
            Ok(Box::pin(async move { set(target, value, &worker).await }) as DeferredReply)
        })),
        _ if command.arg_is(1, "SET") => {
            let Setting { name, .. } = command.args().skip(2).find_map(Setting::named_by)?;
            Some(Err(
                format!("ERR {name} is a cluster setting; send it alone, with its value").into()
            ))
        }
        _ => None,
    }
}

/// The databases that refuse CLUSTER, unless `--discovery` decides that.
pub(super) async fn standalone(worker: &Rc<Worker>) -> Result<DatabaseSet, Cow<'static, str>> {
    wait_until_known(worker).await?;
    match worker.thread.router.settings.standalone() {
        Some(list) => Ok(list),
        None => Ok(legacy::read_standalone(worker).await?.0),
    }
}

async fn get(target: Target, selected: u8, worker: &Rc<Worker>) -> CommandResult {
    let Target { setting, databases } = target;
    wait_until_known(worker).await?;
    let pair =
        |name: Target, value| (Reply::text(name.to_string()), Reply::text((setting.format)(value)));
    let value_in = |database| worker.thread.router.settings.get(setting, database);
    Ok(Reply::Map(match databases {
        Some(set) => set.iter().map(|it| pair(Target::of(setting, it), value_in(it))).collect(),
        None if *setting == STANDALONE => {
            vec![pair(target, standalone(worker).await?.bits().into())]
        }
        None => vec![pair(target, value_in(selected))],
    }))
}

async fn list(worker: &Rc<Worker>) -> CommandResult {
    let standalone = standalone(worker).await?;
    let mut values = worker.thread.router.settings.values();
    values.insert(&STANDALONE, standalone.bits().into());
    let pairs = values.0.into_iter().map(|(name, value)| (Reply::text(name), Reply::text(value)));
    Ok(Reply::Map(pairs.collect()))
}

/// Replies once every shard has stored the change, and the routers that respond have applied it.
pub(super) async fn set(target: Target, value: i64, worker: &Rc<Worker>) -> CommandResult {
    wait_until_known(worker).await?;
    // Another thread may have had its first table earlier.
    let document = worker.table().document.clone().ok_or(UNKNOWN)?;
    if *target.setting == STANDALONE && !document.has_standalone_databases() {
        return Err(OLDER_CLUSTER.into());
    }
    if let Err(needs_version) = document.version().require(Feature::SettingsRecord) {
        return legacy::set(target, value, needs_version, worker).await;
    }
    // The change must be ordered after the one in the hidden key.
    if *target.setting == STANDALONE && worker.thread.router.settings.standalone().is_none() {
        legacy::import_standalone(worker).await?;
    }
    if target.databases.is_some() {
        // Shards know no defaults, but need the values of the other databases too.
        let mut default = Record::default();
        default.set(target.setting.into(), target.setting.default_in(&document), 0);
        worker.thread.router.settings.update(|record| record.merge(&default));
    }
    let stored = store(target, value, worker).await;
    // The other routers would otherwise give the old answer until their next view of a shard.
    worker.thread.request(Request::Settings(worker.thread.router.settings.record())).await;
    stored
}

/// Changes the router's record, and waits until every shard has stored it.
async fn store(target: Target, value: i64, worker: &Worker) -> CommandResult {
    let now_ms = worker.thread.clock.unix_ms();
    worker.thread.router.settings.update(|record| record.set(target, value, now_ms));
    worker.messaging.spread_settings();
    if worker.messaging.synced().await {
        return Ok(Reply::Ok);
    }
    Err("TRYAGAIN some shard has not stored the setting; it will once it can be reached".into())
}

async fn wait_until_known(worker: &Worker) -> Result<(), &'static str> {
    let thread = &worker.thread;
    timeout(thread.retry_timeout(), thread.router.settings.wait()).await.map_err(|_| UNKNOWN)
}
