//! Shell. Runs a real shard on a simulated host.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvnode::simulated::Environment;
use kvnode::{Addresses, Config, Durability, HandoffLimits, RingSource, StoreConfig};

use super::{HTTP_PORT, PEER_PORT, RESP_PORT, any, cache};
use crate::clock::HostClock;
use crate::plan::Workload;
use crate::shared::{CLUSTER, Shared};

/// Runs the shard until the simulation crashes the host. A host without a disk idles.
pub(crate) async fn run(shared: Rc<Shared>, name: String) -> turmoil::Result {
    let Some(disk) = shared.disks.borrow().get(&name).cloned() else {
        return std::future::pending().await;
    };
    let config = config(&shared, &name, disk.dir.clone())?;
    let host = shared.address(&name).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let probes = Rc::clone(&shared);
    let environment = Environment {
        engine: disk.engine,
        wall: Arc::new(HostClock::new(host)),
        on_start: Box::new({
            let name = name.clone();
            move |probe| drop(probes.probes.borrow_mut().insert(name, probe))
        }),
    };
    shared.log(&format!("{name} starts"));
    kvnode::simulated::run(&config, environment, std::future::pending()).await?;
    Err(format!("{name} exited unexpectedly").into())
}

/// The configuration of a shard, or of a host of replicas.
pub(crate) fn config(shared: &Shared, name: &str, dir: PathBuf) -> anyhow::Result<Config> {
    let addresses = Addresses {
        resp: any(RESP_PORT),
        http: any(HTTP_PORT),
        peer: any(PEER_PORT),
        ring_source: RingSource::Coordinator(super::directory::URL.to_owned()),
    };
    let durability =
        if shared.plan.syncs_always { Durability::Always } else { Durability::EverySec };
    let mut config = Config::new(name.to_owned(), CLUSTER, dir, addresses);
    config.store = StoreConfig::small(durability);
    config.handoff = HandoffLimits {
        chunk_bytes: shared.plan.chunk_bytes,
        window_bytes: shared.plan.chunk_bytes as u64 * 4,
        capture_bytes: shared.plan.capture_bytes,
        trim_delay: Duration::ZERO,
        ..HandoffLimits::DEFAULT
    };
    if shared.workload == Workload::Cache {
        let policies = cache::policies(&shared.plan)?;
        config = config.with_eviction(policies, Some(shared.plan.eviction_bytes));
    }
    Ok(config)
}
