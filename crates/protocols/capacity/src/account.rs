//! Pure. The space on all volumes of a cluster, including the data that is on its way to them.

use std::collections::BTreeMap;

use crate::layout::Layout;
use crate::volume::{MAX_REPLICAS, Volume, Volumes};

/// Incoming data needs this fraction of its size in addition, for errors of measurement and for
/// the writes that arrive meanwhile.
const MARGIN_DIVISOR: u64 = 5;

/// The space that a handoff of `n_bytes` needs on each of its target's volumes.
#[must_use]
pub const fn with_margin(n_bytes: u64) -> u64 {
    n_bytes.saturating_add(n_bytes / MARGIN_DIVISOR)
}

/// The volumes as they will be once every replica is as large as the largest of its shard.
#[derive(Clone, Debug, Default)]
pub struct Account {
    volumes: Volumes,
    /// The size of each shard's replicas, in bytes.
    sizes: BTreeMap<String, u64>,
}

impl Account {
    /// Starts from the hosts' reports.
    #[must_use]
    pub fn new(volumes: Volumes) -> Self {
        let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
        for (shard, n_bytes) in volumes.values().flat_map(|volume| &volume.stores) {
            let size = sizes.entry(shard.clone()).or_default();
            *size = (*size).max(*n_bytes);
        }
        Self::with_sizes(volumes, sizes)
    }

    fn with_sizes(mut volumes: Volumes, sizes: BTreeMap<String, u64>) -> Self {
        for (shard, n_bytes) in volumes.values_mut().flat_map(|volume| &mut volume.stores) {
            *n_bytes = sizes.get(shard).copied().unwrap_or(0);
        }
        Self { volumes, sizes }
    }

    /// All known volumes.
    #[must_use]
    pub const fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// The volumes that have a replica of the shard.
    pub fn volumes_of(&self, shard: &str) -> impl Iterator<Item = &Volume> {
        self.volumes.values().filter(move |volume| volume.stores.contains_key(shard))
    }

    /// The highest [`Volume::fill`].
    #[must_use]
    pub fn max_fill(&self) -> f64 {
        self.volumes.values().map(Volume::fill).fold(0.0, f64::max)
    }

    /// The number of replicas for which every host has the memory.
    #[must_use]
    pub fn max_replicas(&self) -> usize {
        self.volumes.values().map(Volume::max_replicas).min().unwrap_or(MAX_REPLICAS)
    }

    pub(crate) fn size(&self, shard: &str) -> u64 {
        self.sizes.get(shard).copied().unwrap_or(0)
    }

    pub(crate) fn add_replica(&mut self, host: &str, shard: &str) {
        let size = self.size(shard);
        if let Some(volume) = self.volumes.get_mut(host) {
            volume.stores.insert(shard.to_owned(), size);
        }
    }

    /// The account once these shards have received these bytes. What a shard hands off frees no
    /// space, because it is deleted only afterwards.
    #[must_use]
    pub fn with_incoming(mut self, incoming: &BTreeMap<String, u64>) -> Self {
        for (shard, n_bytes) in incoming {
            let size = self.sizes.entry(shard.clone()).or_default();
            *size = size.saturating_add(with_margin(*n_bytes));
        }
        Self::with_sizes(self.volumes, self.sizes)
    }

    /// The size of a shard in bytes, if all data were divided evenly among this many.
    #[must_use]
    pub fn mean_size(&self, n_shards: usize) -> u64 {
        self.sizes.values().copied().fold(0, u64::saturating_add) / n_shards.max(1) as u64
    }

    /// The account during a rebalance that gives each of `members` an even share of the data.
    #[must_use]
    pub fn rebalancing_to(self, members: &[String]) -> Self {
        let mean = self.mean_size(members.len());
        let lacking = |shard: &String| (shard.clone(), mean.saturating_sub(self.size(shard)));
        let incoming = members.iter().map(lacking).collect();
        self.with_incoming(&incoming)
    }

    /// The account once the replicas follow `layout`, and the shards have these sizes in bytes. A
    /// host that does not exist yet is assumed to get a volume like the largest.
    #[must_use]
    pub fn forecast(&self, layout: &Layout, sizes: BTreeMap<String, u64>) -> Self {
        let largest = self.volumes.values().max_by_key(|volume| volume.usable_bytes);
        let mut volumes = Volumes::new();
        for (shard, host) in layout.replicas() {
            let Some(known) = self.volumes.get(host).or(largest) else { continue };
            let empty = || Volume { stores: BTreeMap::new(), ..*known };
            volumes.entry(host.clone()).or_insert_with(empty).stores.insert(shard.clone(), 0);
        }
        Self::with_sizes(volumes, sizes)
    }
}
