//! Pure. Applies the model of disk space to the shards' reports, for a ring with given members.

use std::collections::BTreeMap;

use capacity::{ALMOST_FULL, Account, Layout, Sites, Volume, Volumes, with_margin};
use ring::RingDocument;
use shard_api::Usage;

use crate::status::{PreviewVolume, VolumeStatus};
use crate::view::Observed;

const REPLICATION_FACTOR: usize = 3;
const MIB: u64 = 1 << 20;
/// The log that even a small, quiet replica retains besides its keys.
const QUIET_LOG_BYTES: u64 = 16 * MIB;

/// Bytes on disk, by shard.
type Sizes = BTreeMap<String, u64>;

/// The reasons for which the volumes hold up a change of the ring.
#[derive(Clone, Debug, Default)]
pub(crate) struct Obstacles {
    /// The volumes on which the data would not fit.
    pub(crate) shortages: Vec<String>,
    /// A volume that a scale-in would leave almost full, which a user may accept.
    pub(crate) almost_full: Option<String>,
}

impl Obstacles {
    /// The messages for the user.
    pub(crate) fn reasons(&self) -> Vec<String> {
        self.shortages.iter().chain(&self.almost_full).cloned().collect()
    }
}

/// The volumes now, and where the replicas belong once the ring has its members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Space {
    pub(crate) account: Account,
    pub(crate) layout: Layout,
    /// Whether every shard has reported its volumes. An older release reports only the free space
    /// of its leader, which says what fits now, but allows no forecast.
    pub(crate) is_measured: bool,
    pub(crate) is_replicated: bool,
}

impl Space {
    pub(crate) fn new(observed: &Observed, next: &RingDocument, sites: &Sites) -> Self {
        let members: Vec<String> = next.members.iter().map(|member| member.name.clone()).collect();
        let is_replicated = observed.states.values().any(|state| state.is_replicated);
        let factor = if is_replicated { REPLICATION_FACTOR } else { 1 };
        let mut volumes = reported_volumes(observed);
        let layout =
            Layout::new(&members, sites, factor, Account::new(volumes.clone()).max_replicas());
        for (shard, state) in &observed.states {
            let assumed = layout.hosts_of(shard).filter(|_| state.volumes.is_empty());
            for host in state.volumes.keys().chain(assumed) {
                let room = observed.states.get(host).unwrap_or(state).disk_free_bytes;
                let volume = volumes.entry(host.clone()).or_insert_with(|| Volume::with_room(room));
                volume.stores.entry(shard.clone()).or_default();
            }
        }
        let is_measured = observed.states.values().all(|state| !state.volumes.is_empty());
        Self { account: Account::new(volumes), layout, is_measured, is_replicated }
    }

    /// The bytes that a shard can receive, even if all others on its volumes receive as many.
    pub(crate) fn room(&self, shard: &str) -> f64 {
        let growth = self.account.volumes_of(shard).map(Volume::max_growth_bytes).min();
        growth.map_or(f64::INFINITY, |bytes| bytes as f64 * MIB as f64 / with_margin(MIB) as f64)
    }

    /// The size that each member can reach, if all others on its volumes reach it too.
    pub(crate) fn limits(&self) -> BTreeMap<String, f64> {
        let mut limits = BTreeMap::new();
        for volume in self.forecast(Sizes::new()).volumes().values() {
            let bytes = volume.max_growth_bytes() as f64;
            for shard in volume.stores.keys() {
                let limit = limits.entry(shard.clone()).or_insert(bytes);
                *limit = bytes.min(*limit);
            }
        }
        limits
    }

    /// The volumes once the members' keys have these sizes. There are none if that is unknown.
    pub(crate) fn forecast(&self, mut sizes: Sizes) -> Account {
        for size in sizes.values_mut().filter(|_| self.is_replicated) {
            *size = size.saturating_add(QUIET_LOG_BYTES.min(*size));
        }
        if self.is_measured {
            self.account.forecast(&self.layout, sizes)
        } else {
            Account::default()
        }
    }

    /// Returns a message for each volume on which the data that these shards receive would not fit.
    pub(crate) fn shortages(&self, incoming: &Sizes) -> Vec<String> {
        let after = self.account.clone().with_incoming(incoming);
        let volumes = after.volumes().iter().filter_map(|(host, volume)| {
            let received = volume.stores.keys().filter_map(|shard| incoming.get(shard).copied());
            let received = received.reduce(u64::saturating_add)?.div_ceil(MIB);
            // A shard with no free space rejects even an empty handoff.
            Some(format!("{host} would receive {received} MiB, {}", self.describe_lack(volume)?))
        });
        volumes.collect()
    }

    /// Returns a message for each volume that could not take over the replicas of leaving hosts.
    pub(crate) fn final_shortages(&self, sizes: Sizes) -> Vec<String> {
        let after = self.forecast(sizes);
        let volumes = after.volumes().iter().filter_map(|(host, volume)| {
            let before = &self.account.volumes().get(host)?.stores;
            let shard = volume.stores.keys().find(|shard| !before.contains_key(*shard))?;
            Some(format!("{host} would get a replica of {shard}, {}", self.describe_lack(volume)?))
        });
        volumes.collect()
    }

    /// Describes the fullest volume that a scale-in to shards of these sizes would leave almost
    /// full. A volume that is fuller already does not count.
    pub(crate) fn almost_full(&self, n_shards: usize, sizes: Sizes) -> Option<String> {
        let after = self.forecast(sizes);
        let fills = after.volumes().iter().filter_map(|(host, volume)| {
            let before = self.account.volumes().get(host)?.fill();
            (volume.fill() > before.max(ALMOST_FULL)).then(|| (host, volume.fill()))
        });
        let (host, fill) = fills.max_by(|one, other| one.1.total_cmp(&other.1))?;
        let mut reason = format!(
            "scaling to {n_shards} shards would leave the volume of {host} {:.0}% full; expand the \
             volumes or scale back",
            100.0 * fill
        );
        if fill <= 1.0 {
            reason += &format!(
                ", or accept that with the annotation ringkv.dev/force-scale-in={n_shards} \
                 (locally, `ringkv scale {n_shards} --force`)"
            );
        }
        Some(reason)
    }

    fn describe_lack(&self, volume: &Volume) -> Option<String> {
        let lacking = volume.needed_bytes().checked_sub(volume.usable_bytes)? / MIB + 1;
        let other_size =
            self.layout.next_even_size().map(|size| format!(", or scale to {size} shards"));
        Some(format!(
            "and needs {lacking} MiB more for that; expand its volume or free up space{}",
            other_size.unwrap_or_default()
        ))
    }

    /// Compares each volume now, and once the members have these sizes.
    pub(crate) fn compare(&self, observed: &Observed, sizes: Sizes) -> Vec<PreviewVolume> {
        let before = reported_volumes(observed);
        let after = self.forecast(sizes);
        let known = before.iter().filter(|_| self.is_measured).chain(after.volumes());
        let volumes = BTreeMap::from_iter(known).into_iter().map(|(host, volume)| {
            let both = [before.get(host), after.volumes().get(host)];
            let replicas = both.map(|volume| volume.map_or(0, |volume| volume.stores.len()));
            let used = both.map(|volume| volume.map_or(0, Volume::needed_bytes));
            PreviewVolume {
                host: host.clone(),
                usable_bytes: volume.usable_bytes,
                replicas_before: replicas[0],
                replicas_after: replicas[1],
                used_bytes_before: used[0],
                used_bytes_after: used[1],
            }
        });
        volumes.collect()
    }
}

/// The status of every volume that has a replica of a reachable shard. A cache's garbage counts as
/// free, because it is left in place only until the space is needed.
pub(crate) fn volume_statuses(observed: &Observed) -> Vec<VolumeStatus> {
    let statuses = reported_volumes(observed).into_iter().map(|(host, mut volume)| {
        let data_bytes = volume.data_bytes();
        for (shard, n_bytes) in &mut volume.stores {
            let eviction = observed.states.get(shard).and_then(|state| state.eviction);
            *n_bytes = eviction.map_or(*n_bytes, |eviction| eviction.data_bytes.min(*n_bytes));
        }
        let usage = Usage {
            disk_bytes: volume.total_bytes,
            disk_free_bytes: volume.left_bytes(),
            disk_full: volume.left_bytes() == 0,
            memory: volume.memory,
            restorable_ms: None,
            storage: None,
        };
        VolumeStatus { host, replicas: volume.stores.len(), data_bytes, usage }
    });
    statuses.collect()
}

fn reported_volumes(observed: &Observed) -> Volumes {
    observed.states.values().flat_map(|state| state.volumes.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on scaling from three volumes of 1,000 bytes to two.
    fn almost_full(before: u64, after: u64) -> Option<String> {
        let names = ["a", "b", "c"].map(String::from);
        let volumes = names.iter().map(|name| {
            let stores = [(name.clone(), before)].into();
            (name.clone(), Volume { stores, ..Volume::with_room(1_000) })
        });
        let space = Space {
            account: Account::new(volumes.collect()),
            layout: Layout::new(&names[..2], &Sites::new(), 1, 1),
            is_measured: true,
            is_replicated: false,
        };
        space.almost_full(2, [("a".to_owned(), after), ("b".to_owned(), 1)].into())
    }

    #[test]
    fn a_scale_in_is_held_if_it_makes_a_volume_almost_full() {
        assert_eq!(almost_full(600, 850), None);
        assert_eq!(almost_full(900, 880), None);
        assert!(almost_full(600, 1_010).unwrap().ends_with("scale back"), "forcing cannot help");
        let reason = almost_full(600, 860).unwrap();
        assert!(reason.contains("a 86% full") && reason.contains("force-scale-in=2"), "{reason}");
    }
}
