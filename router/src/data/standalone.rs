//! Shell. The databases that refuse CLUSTER, so that a client which probes with it stays in the
//! database that it has selected (ADR 50).

use std::rc::Rc;

use resp::Command;
use resp::commands::Id;
use resp::redis::{Discovery, DiscoveryMode, RESTORING};

use crate::data::client::DeferredReply;
use crate::data::settings;
use crate::data::worker::Worker;

/// The reply to CLUSTER in a listed database. To JuiceFS, an error with the words "cluster mode"
/// would mean a cluster.
const STANDALONE_REFUSAL: &str = "ERR This instance has cluster support disabled: this \
    database is in standalone-databases; change that list with CONFIG SET";

/// Plans a CLUSTER command. Returns `None` if its reply does not depend on the list.
pub(super) fn plan_cluster(
    command: &Command,
    discovery: &Discovery,
    database: u8,
    worker: &Rc<Worker>,
) -> Option<DeferredReply> {
    let config = &worker.thread.config.discovery;
    let known = &worker.thread.router.settings;
    // The hidden key cannot list database 0, so cluster clients never wait for its shard.
    let is_answered =
        database == 0 && known.is_known() && known.standalone().is_none_or(|it| !it.contains(0));
    if is_answered || config.mode != DiscoveryMode::Auto || is_older_cluster(worker) {
        return None;
    }
    let answer = discovery.execute(Id::Cluster, command, config);
    let worker = Rc::clone(worker);
    Some(Box::pin(async move {
        match settings::standalone(&worker).await?.contains(database) {
            false => answer,
            // The restore may yet take the database off the list.
            true if worker.thread.is_restoring.get() => Err(RESTORING.into()),
            true => Err(STANDALONE_REFUSAL.into()),
        }
    }))
}

fn is_older_cluster(worker: &Worker) -> bool {
    worker.table().document.as_ref().is_some_and(|it| !it.has_standalone_databases())
}
