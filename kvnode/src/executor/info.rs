//! Shell. Adds the executor's state and statistics to INFO.

use handoff::Server;
use resp::redis::Facts;

use super::segments::Stats;
use super::{Admission, Executor};

impl Executor {
    pub(super) fn with_own_facts(&self, mut facts: Facts) -> Facts {
        let Server { name, incarnation } = &self.identity.server;
        let ranges = &self.segments.ranges;
        let server = vec![("server_name", name.clone()), ("run_id", incarnation.to_string())];
        let cluster = vec![
            ("ringkv_arcs", ranges.len().to_string()),
            ("ringkv_ring_share", format!("{:.6}", ranges.ranges().share())),
        ];
        facts.unix_micros = self.data.clock.expiry_now().saturating_mul(1_000);
        let Stats { stored, lookups, replication, sampler, .. } = &self.data.stats;
        facts.keyspace = stored.databases.clone();
        facts.stored_bytes = stored.bytes;
        facts.keyspace_hits = lookups.hits;
        facts.keyspace_misses = lookups.misses;
        facts.expired_keys = lookups.expired;
        facts.followers = replication.followers;
        facts.quorum_followers = replication.quorum_followers;
        facts.sampler = *sampler;
        facts.rejected_connections = self.metrics.refused_connections.get();
        facts.evicted_clients = self.metrics.disconnected.get();
        facts.process_usage = Some(shard_api::process_usage);
        facts.is_loading = self.segments.admission != Admission::Admitted;
        let stats = vec![("total_error_replies", self.metrics.errors.get().to_string())];
        facts.own = vec![("server", server), ("stats", stats), ("cluster", cluster)];
        facts
    }
}
