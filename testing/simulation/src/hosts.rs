//! Shell. The programs that run on the simulated hosts.

pub(crate) mod backup;
mod cache;
pub(crate) mod client;
mod connection;
pub(crate) mod controller;
pub(crate) mod coordinator;
mod database;
pub(crate) mod directory;
mod discovery;
pub(crate) mod machine;
mod observers;
pub(crate) mod queues;
pub(crate) mod router;
mod session;
pub(crate) mod shard;
mod subscriber;
mod transactions;
pub(crate) mod types;
mod users;

use std::rc::Rc;

use shard_api::HostAddresses;

use crate::plan::{Host, MACHINES, Workload};
use crate::shared::Shared;
use crate::violation::ClientFailure;

/// The RESP port of shards and routers.
pub(crate) const RESP_PORT: u16 = 6379;
pub(crate) const HTTP_PORT: u16 = 5000;
/// The port for handoffs between shards.
pub(crate) const PEER_PORT: u16 = 6400;

/// The wildcard address on which a simulated host listens.
pub(crate) fn any(port: u16) -> std::net::SocketAddr {
    (std::net::Ipv4Addr::UNSPECIFIED, port).into()
}

/// Runs one client of the run's workload, and then idles. Fails if it finds a violation.
pub(crate) async fn run_client(shared: Rc<Shared>, number: usize) -> turmoil::Result {
    let outcome = match shared.workload {
        Workload::Strings => return client::run(shared, number).await,
        Workload::Queues => queues::run(&shared, number).await,
        Workload::Transactions | Workload::Pipelines => transactions::run(&shared, number).await,
        Workload::Types => types::run(&shared, number).await,
        Workload::Cache => cache::run(&shared, number).await,
        Workload::Users => users::run(&shared, number).await,
    };
    outcome.map_err(ClientFailure)?;
    shared.n_finished.set(shared.n_finished.get() + 1);
    std::future::pending().await
}

/// The addresses of the hosts of a replicated cluster.
fn host_addresses(shared: &Shared) -> HostAddresses {
    let names = (0..MACHINES).map(|number| Host::Shard(number).name());
    names
        .filter_map(|name| shared.address(&name).map(|ip| (name, (ip, HTTP_PORT).into())))
        .collect()
}

/// A random number in `0..limit`.
fn below(limit: usize) -> usize {
    shell::simulation::next_u64() as usize % limit
}
