//! Shell. Finds the leaders of replicated shards by long-polling their hosts, so that failover
//! needs neither the operator nor the API server.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use handoff::ClusterId;
use shard_api::{Access, HostWatch, Hosts};
use tokio::sync::watch;

/// A watch on all hosts. It starts lazily, so an unreplicated cluster is never polled.
pub(super) struct Leaders {
    access: Access,
    watch: Option<(HostWatch, watch::Receiver<Hosts>)>,
}

impl Leaders {
    pub(super) const fn new(access: Access) -> Self {
        Self { access, watch: None }
    }

    pub(super) fn follow(&mut self, cluster: ClusterId, hosts: &BTreeMap<String, SocketAddr>) {
        let (watch, _) = self.watch.get_or_insert_with(|| {
            let watch = HostWatch::new(cluster, self.access.token.as_ref())
                .with_tls(self.access.tls.clone())
                .for_router();
            let reports = watch.subscribe();
            (watch, reports)
        });
        watch.follow(hosts);
    }

    /// Waits for a new report from any host.
    pub(super) async fn next(&mut self) -> Option<Hosts> {
        let (_, reports) = self.watch.as_mut()?;
        reports.changed().await.ok()?;
        Some(reports.borrow_and_update().clone())
    }
}
