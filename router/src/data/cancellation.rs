//! Shell. Stops scripts, and the queued requests of clients, wherever they run (ADR 64).

use futures_util::future::join_all;
use ring::Feature;
use router_protocol::workload::Cancellation;
use shard_api::ShardClient;
use tokio::task::spawn_local;

use crate::Config;
use crate::data::thread::Thread;
use crate::peers::message::{Request, Response};
use crate::routing::table::Table;

/// Tells every shard, and counts the scripts that they have aborted.
pub(super) fn cancel_on_shards(
    work: Cancellation,
    table: &Table,
    config: &Config,
) -> impl Future<Output = Response> + use<> {
    let client = ShardClient::new(config.peer_timeout())
        .with_token(config.access.token.as_ref())
        .with_tls(config.access.tls.clone());
    let addresses = Vec::from_iter(table.admin_addresses.values().cloned());
    async move {
        let results = join_all(addresses.iter().map(|address| client.cancel(address, &work))).await;
        let count = results.iter().flatten().fold(0, |sum: usize, n| sum.saturating_add(*n));
        Response { is_partial: results.iter().any(Result::is_err), ..Response::count(count) }
    }
}

/// Keeps the requests of this router's clients from starting, as far as it is not too late.
pub(super) fn cancel_clients(clients: Vec<u64>, table: &Table, thread: &Thread) {
    if !clients.is_empty() {
        if thread.allows(Feature::RequestContext) {
            // Their requests may have been forwarded.
            spawn_local(thread.request(Request::CancelClients(clients.clone())));
        }
        let work = Cancellation::Clients(clients.clone());
        thread.router.supervisor.cancel(&work);
        if shell::busy::is_in_shard_command() {
            // A task of this thread would wait for the command that it should stop.
            let cancelled = &thread.router.cancelled_while_stalled;
            cancelled.clients.lock().extend(clients);
            cancelled.has_clients.notify_one();
        } else {
            spawn_local(cancel_on_shards(work, table, &thread.config));
        }
    }
}
