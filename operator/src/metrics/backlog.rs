//! Pure. The clusters that have not been reconciled since their last change, or since this operator
//! became the leader. The list comes from the watch, so it includes clusters whose reconcile never
//! starts.

use std::collections::BTreeMap;
use std::time::Duration;

use crd::api::ClusterName;

/// The operator reports itself as not ready once a cluster has waited this long.
const MAX_WAIT: Duration = Duration::from_secs(120);
/// Maximum number of clusters that the readiness message names.
const MAX_NAMED: usize = 10;

/// The UID and generation of a KvCluster.
pub(crate) type Revision = (Option<String>, Option<i64>);

/// How long each cluster has waited for a reconcile.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    clusters: BTreeMap<ClusterName, Entry>,
    /// The time of the last observation, by a monotonic clock.
    now: Duration,
}

#[derive(Debug, Default)]
struct Entry {
    reconciled: Option<Revision>,
    waiting_since: Option<Duration>,
}

impl Backlog {
    /// Records the clusters that currently exist, and drops all others.
    pub(crate) fn observe(
        &mut self,
        clusters: impl IntoIterator<Item = (ClusterName, Revision)>,
        now: Duration,
    ) {
        let entries = clusters.into_iter().map(|(name, revision)| {
            let mut entry = self.clusters.remove(&name).unwrap_or_default();
            let is_waiting = entry.reconciled != Some(revision);
            entry.waiting_since = entry.waiting_since.or(Some(now)).filter(|_| is_waiting);
            (name, entry)
        });
        (self.clusters, self.now) = (entries.collect(), now);
    }

    /// Records that the status of a cluster describes this revision.
    pub(crate) fn reconciled(&mut self, name: ClusterName, revision: Revision) {
        self.clusters.insert(name, Entry { reconciled: Some(revision), waiting_since: None });
    }

    /// How long each cluster has waited; zero if it is reconciled.
    pub(crate) fn waits(&self) -> impl Iterator<Item = (&ClusterName, Duration)> {
        let wait = |entry: &Entry| self.now.saturating_sub(entry.waiting_since.unwrap_or(self.now));
        self.clusters.iter().map(move |(name, entry)| (name, wait(entry)))
    }

    /// Returns a message that names the clusters that have waited too long, if there are any.
    pub(crate) fn readiness_error(&self) -> Option<String> {
        let late = self.waits().filter(|(_, wait)| *wait > MAX_WAIT).take(MAX_NAMED);
        let names: Vec<String> = late.map(|(name, _)| name.to_string()).collect();
        let (names, seconds) = (names.join(", "), MAX_WAIT.as_secs());
        (!names.is_empty()).then(|| {
            format!("KvClusters have waited over {seconds} s for a reconcile: {names}; see the log")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(name: &str, generation: i64) -> (ClusterName, Revision) {
        (format!("shop/{name}").parse().unwrap(), (Some("uid".to_owned()), Some(generation)))
    }

    #[test]
    fn a_cluster_waits_from_its_first_unreconciled_change() {
        let mut backlog = Backlog::default();
        let waits = |backlog: &Backlog| -> Vec<u64> {
            backlog.waits().map(|(_, wait)| wait.as_secs()).collect()
        };
        backlog.observe([cluster("a", 1), cluster("b", 1)], Duration::ZERO);
        let (name, revision) = cluster("a", 1);
        backlog.reconciled(name, revision);
        backlog.observe([cluster("a", 1), cluster("b", 2)], MAX_WAIT);
        assert_eq!((waits(&backlog), backlog.readiness_error()), (vec![0, 120], None));

        backlog.observe([cluster("a", 2), cluster("b", 2)], MAX_WAIT * 2);
        assert!(backlog.readiness_error().unwrap().contains(": shop/b;"));
        backlog.observe([cluster("a", 2)], MAX_WAIT * 3);
        assert_eq!((waits(&backlog), backlog.readiness_error()), (vec![120], None));
    }

    #[test]
    fn the_readiness_error_names_a_limited_number_of_clusters() {
        let mut backlog = Backlog::default();
        for now in [Duration::ZERO, MAX_WAIT * 2] {
            backlog.observe((0..100).map(|number| cluster(&format!("c{number}"), 1)), now);
        }
        assert_eq!(backlog.readiness_error().unwrap().matches("shop/").count(), MAX_NAMED);
    }
}
