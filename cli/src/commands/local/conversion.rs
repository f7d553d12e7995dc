//! Shell. Converts a replicated cluster of format 1 or 2, where cluster.json recorded the replica
//! groups, into one where each host's volume records its own replicas. No store is moved.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use handoff::{Incarnation, Shard};
use kvnode::{Config, HostEntry};
use ring::RingDocument;

use super::cluster_file::{ClusterFile, HostRecord};
use super::data_dir::{DataDir, GUEST_REPLICAS_DIR};

/// No group has this ID, so discarding a replica with it sets the data aside without deleting it.
const NO_GROUP: u64 = 0;

/// The steps of a conversion.
#[derive(Debug, Default, PartialEq)]
struct Plan {
    /// The content of each host file (host.json): the replicas by host, then by shard.
    hosts: BTreeMap<String, BTreeMap<String, HostEntry>>,
    /// The stores to discard because their shards are not in the ring, as (host, shard, group ID).
    discarded: Vec<(String, String, u64)>,
}

/// Converts the directory if `cluster` has groups of format 1 or 2. No host may be running.
///
/// First, cluster.json is stored with the new format version, which locks earlier releases out. The
/// old groups are removed from it last, so the next start repeats an interrupted conversion.
pub(super) fn convert(
    data: &DataDir,
    cluster: &mut ClusterFile,
    document: Option<&RingDocument>,
) -> anyhow::Result<()> {
    let groups = || cluster.hosts.iter().flat_map(|host| &host.group);
    let Some(highest_group_id) = groups().map(|group| group.id).max() else { return Ok(()) };
    ensure!(
        document.is_some() || groups().all(|group| group.is_withheld),
        "{} is missing, and is needed to convert this directory; start the release that wrote the \
         directory once more, which rebuilds the file",
        data.ring_document().display()
    );
    let listed = document.iter().flat_map(|it| it.listed()).filter_map(Shard::of);
    let new_group = highest_group_id.saturating_add(1);
    let plan = plan(cluster, &listed.map(|it| (it.name, it.incarnation)).collect(), new_group);
    for (host, _) in plan.hosts.iter().filter(|(_, it)| it.values().any(|it| it.is_bootstrapped)) {
        // An empty directory may be a disk that is not mounted. If the conversion went ahead, that
        // disk would later turn up with replicas but no host file.
        let (volume, guests) = (data.host(host), data.host(host).join(GUEST_REPLICAS_DIR));
        ensure!(
            volume.join("store").exists() || guests.exists(),
            "{} should hold replicas, but is empty; mount its disk, or create the directory {} if \
             the disk is lost",
            volume.display(),
            guests.display()
        );
    }

    data.store(cluster)?;
    for (host, shard, group) in plan.discarded {
        let volume = data.host(&host);
        let dir = if shard == host { volume } else { volume.join(GUEST_REPLICAS_DIR).join(&shard) };
        kvnode::discard_replica(
            &Config::for_directory(shard, cluster.cluster_id, dir.clone()),
            group,
        )?;
        // This fails, as it should, if anything is left in the directory.
        let _ = std::fs::remove_dir(dir);
    }
    for (host, replicas) in plan.hosts {
        let config = Config::for_directory(host.clone(), cluster.cluster_id, data.host(&host));
        kvnode::create_host_file(&config, &replicas).with_context(|| format!("convert {host}"))?;
        // A host outlives its shard for as long as it holds replicas of other shards.
        cluster.host_mut(&host).removing &= replicas.is_empty();
        for shard in replicas.into_keys() {
            let group = cluster.host(&shard).and_then(|shard| shard.group.as_ref());
            let ports = group.and_then(|group| group.replicas.get(&host)).copied();
            cluster.host_mut(&host).replicas.insert(shard, ports.unwrap_or_default());
        }
    }
    cluster.hosts.iter_mut().for_each(|host| host.group = None);
    cluster.highest_group_id = Some(new_group);
    data.store(cluster)
}

fn plan(cluster: &ClusterFile, listed: &BTreeMap<String, Incarnation>, new_group: u64) -> Plan {
    let mut plan = Plan::default();
    for HostRecord { name, group, removing, .. } in &cluster.hosts {
        let Some(group) = group else { continue };
        plan.hosts.entry(name.clone()).or_default();
        for host in group.replicas.keys() {
            if let Some(&incarnation) = listed.get(name).filter(|_| !removing) {
                let entry = HostEntry {
                    incarnation,
                    group: group.id,
                    is_bootstrapped: group.is_bootstrapped,
                };
                plan.hosts.entry(host.clone()).or_default().insert(name.clone(), entry);
            } else {
                // The shard owns no keys. If it is desired, placement bootstraps it again.
                let id = if *removing || group.is_withheld { group.id } else { NO_GROUP };
                plan.discarded.push((host.clone(), name.clone(), id));
            }
        }
    }
    // A host cannot run an unreplicated shard next to replicas, so that shard becomes a group.
    for HostRecord { name, removing, .. } in cluster.hosts.iter().filter(|it| it.group.is_none()) {
        let Some(replicas) = plan.hosts.get_mut(name) else { continue };
        if let Some(&incarnation) = listed.get(name).filter(|_| !removing) {
            replicas.insert(
                name.clone(),
                HostEntry { incarnation, group: new_group, is_bootstrapped: false },
            );
        } else {
            plan.discarded.push((name.clone(), name.clone(), NO_GROUP));
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::local::cluster_file::LegacyGroup;

    fn group(id: u64, hosts: &str) -> LegacyGroup {
        let ports = hosts.chars().map(|host| (host.into(), shard_api::ReplicaPorts::default()));
        LegacyGroup { id, replicas: ports.collect(), is_bootstrapped: true, is_withheld: false }
    }

    /// Shards and hosts are letters. The host z belongs to a shard that was removed earlier.
    fn cluster() -> ClusterFile {
        let mut cluster = ClusterFile { hosts: Vec::new(), ..ClusterFile::example() };
        cluster.host_mut("a").group = Some(group(1, "abrz"));
        cluster.host_mut("b");
        cluster.host_mut("c").group = Some(LegacyGroup { is_bootstrapped: false, ..group(2, "a") });
        cluster.host_mut("d");
        cluster.host_mut("n").group = Some(LegacyGroup { is_withheld: true, ..group(3, "an") });
        cluster.host_mut("r").group = Some(group(4, "r"));
        cluster.host_mut("r").removing = true;
        cluster.host_mut("u").group = Some(group(5, "u"));
        cluster.with_oldest_safe_format()
    }

    fn document() -> RingDocument {
        let incarnation = Incarnation(1).to_string();
        let members = ["a", "b", "c", "d"].map(|name| (name, incarnation.as_str()));
        RingDocument::bootstrap(&"a".repeat(32), ring::Placement::Classic, 1, members)
            .expect("valid")
    }

    #[test]
    fn shards_in_the_ring_keep_their_replicas_in_every_intermediate_state() {
        let listed = ["a", "b", "c", "d"].map(|name| (name.to_owned(), Incarnation(1))).into();
        let Plan { hosts, discarded } = plan(&cluster(), &listed, 6);
        let replicas = hosts.iter().flat_map(|(host, replicas)| {
            let text = move |(shard, it): (_, &HostEntry)| {
                format!("{shard}@{host} {} {}", it.group, it.is_bootstrapped)
            };
            replicas.iter().map(text)
        });
        assert_eq!(
            replicas.collect::<Vec<_>>(),
            ["a@a 1 true", "c@a 2 false", "a@b 1 true", "b@b 6 false", "a@r 1 true", "a@z 1 true"]
        );
        assert!(hosts.keys().eq(["a", "b", "c", "n", "r", "u", "z"]), "d stays unreplicated");
        let discarded = discarded.iter().map(|(host, shard, id)| format!("{shard}@{host} {id}"));
        assert!(discarded.eq(["n@a 3", "n@n 3", "r@r 4", "u@u 0"]));
    }

    #[test]
    fn a_conversion_needs_all_disks_and_resumes_after_a_failure() {
        let directory = tempfile::tempdir().expect("a directory");
        let (data, document) = (DataDir::open(directory.path()).expect("free"), document());
        let error = |document| {
            format!("{:#}", convert(&data, &mut cluster(), document).expect_err("refused"))
        };
        assert!(error(None).contains("ring.json is missing"));
        assert!(error(Some(&document)).contains("mount its disk"));
        assert_eq!(data.load().expect("readable"), None, "a refusal must store nothing");

        for host in ["a", "b", "r", "z"] {
            std::fs::create_dir_all(data.host(host).join(GUEST_REPLICAS_DIR).join("a"))
                .expect("made");
        }
        let blocker = data.host("z").join("host.json");
        std::fs::create_dir(&blocker).expect("made");
        assert!(error(Some(&document)).contains("convert z"));
        std::fs::remove_dir(blocker).expect("removed");
        let mut stored = data.load().expect("readable").expect("stored");
        assert_eq!((stored.format, &stored), (3, &cluster()));
        convert(&data, &mut stored, Some(&document)).expect("converted");
        assert!(stored.hosts.iter().all(|host| host.group.is_none() && !host.removing));
        assert!(stored.host("z").is_some() && data.host("z").join("host.json").is_file());
        assert_eq!(data.load().expect("readable"), Some(stored));
    }
}
