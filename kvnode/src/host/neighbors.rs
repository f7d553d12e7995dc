//! Pure. Decides which other hosts a host polls.
//!
//! Its *neighbors* are the hosts that have, or should have, a replica of one of its shards. Their
//! number does not grow with the cluster. The host polls all others only while it *searches* for
//! a replica or a leader that may be anywhere.

use std::collections::BTreeSet;
use std::time::Duration;

use shard_api::{HostState, HostedReplica, Hosts, ReplicaState};

/// How long a group may be disturbed before a search starts. A failover needs only the neighbors,
/// and should not compete with the handshakes of hundreds of connections.
const SEARCH_DELAY: Duration = Duration::from_secs(3);
/// How long a search outlasts its reason, so that it spans a series of handoffs.
const SEARCH_LINGER: Duration = Duration::from_secs(3);

/// The hosts to poll. It starts with a search. Times count from the start of the host.
#[derive(Debug)]
pub(super) struct PollScope {
    neighbors: BTreeSet<String>,
    disturbed_since: Option<Duration>,
    search_until: Option<Duration>,
}

/// The condition of a replica's group, by increasing need for a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    /// It has a leader, and the last reports of all voters agree on who they are.
    Settled,
    /// Most likely a replica has failed, but the group may also have moved to other hosts.
    Disturbed,
    /// The replica has yet to find its group, or the group needs the leader of another shard.
    NeedsSearch,
}

impl Default for PollScope {
    fn default() -> Self {
        Self {
            neighbors: BTreeSet::new(),
            disturbed_since: None,
            search_until: Some(SEARCH_LINGER),
        }
    }
}

impl PollScope {
    pub(super) fn includes(&self, host: &str) -> bool {
        self.search_until.is_some() || self.neighbors.contains(host)
    }

    /// Adapts the scope to the host's own state and the reports of the polled hosts.
    pub(super) fn observe(&mut self, own: &HostState, hosts: &Hosts, now: Duration) {
        let conditions = own.replicas.iter().map(|(shard, it)| condition(shard, it, hosts));
        let condition = conditions.max().unwrap_or(Condition::Settled);
        if condition == Condition::Settled {
            // At other times, a neighbor may lack a report because it is restarting.
            self.neighbors.clear();
            self.disturbed_since = None;
            self.search_until.take_if(|until| *until <= now);
        } else {
            let is_overdue = *self.disturbed_since.get_or_insert(now) + SEARCH_DELAY <= now;
            if condition == Condition::NeedsSearch || is_overdue || self.search_until.is_some() {
                self.search_until = Some(now + SEARCH_LINGER);
            }
        }
        self.neighbors.insert(own.name.clone());
        for (shard, replica) in &own.replicas {
            let others = hosts.replicas_of(shard);
            let named = others.flat_map(|(name, _, it)| it.desired.voters.iter().chain([name]));
            self.neighbors.extend(named.chain(&replica.desired.voters).cloned());
        }
    }
}

fn condition(shard: &str, own: &HostedReplica, hosts: &Hosts) -> Condition {
    let Some(state) = &own.state else { return Condition::Disturbed };
    let group: Vec<(bool, &ReplicaState)> = hosts
        .replicas_of(shard)
        .filter(|(.., replica)| replica.group == own.group)
        .filter_map(|(_, host, replica)| Some((host.is_reachable, replica.state.as_ref()?)))
        .chain([(true, state)])
        .collect();
    let reachable = || group.iter().filter_map(|(is_reachable, it)| is_reachable.then_some(it));
    let agrees =
        |id: &u64| group.iter().any(|(_, it)| it.replica_id == *id && it.voters == state.voters);
    // Followers search during a handoff too, so that a new leader can resolve it at once.
    if !state.has_data || reachable().any(|it| it.is_handing_off) {
        Condition::NeedsSearch
    } else if state.voters.contains(&state.replica_id)
        && state.voters.iter().all(agrees)
        && reachable().any(|it| it.is_leader)
    {
        Condition::Settled
    } else {
        Condition::Disturbed
    }
}

#[cfg(test)]
mod tests {
    use handoff::{ClusterId, Incarnation};
    use shard_api::{DesiredMembership, Host, ReplicaPorts};

    use super::*;

    const ALL: &str = "abcde";

    /// The hosts a, b and c have the replicas of a shard, and b leads. The scope is that of a.
    struct Cluster {
        hosts: Hosts,
        scope: PollScope,
        now: Duration,
    }

    fn host(replica_id: u64) -> Host {
        let state = ReplicaState {
            replica_id,
            is_leader: replica_id == 2,
            has_data: true,
            voters: vec![1, 2, 3],
            ..ReplicaState::default()
        };
        let replica = HostedReplica {
            incarnation: Incarnation(1),
            group: Some(1),
            ports: ReplicaPorts::default(),
            desired: DesiredMembership::default(),
            exited_leader: None,
            state: Some(state),
        };
        Host {
            address: ([127, 0, 0, 1], 0).into(),
            is_reachable: true,
            refusal: None,
            volume: None,
            replicas: [(if replica_id <= 3 { "kv" } else { "other" }.into(), replica)].into(),
        }
    }

    fn healthy_hosts() -> Hosts {
        Hosts(ALL.chars().map(String::from).zip((1..).map(host)).collect())
    }

    impl Cluster {
        fn settled() -> Self {
            let mut cluster =
                Self { hosts: healthy_hosts(), scope: PollScope::default(), now: Duration::ZERO };
            assert_eq!(cluster.polled_after(Duration::ZERO), ALL);
            assert_eq!(cluster.polled_after(SEARCH_LINGER), "abc");
            cluster
        }

        fn replica(&mut self, host: &str) -> &mut HostedReplica {
            self.hosts.0.get_mut(host).unwrap().replicas.get_mut("kv").unwrap()
        }

        fn state(&mut self, host: &str) -> &mut ReplicaState {
            self.replica(host).state.as_mut().unwrap()
        }

        fn polled_after(&mut self, time: Duration) -> String {
            let own = HostState {
                generation: 0,
                cluster: ClusterId(1),
                name: "a".into(),
                replicas: self.hosts.0["a"].replicas.clone(),
                volume: None,
            };
            let mut reports = self.hosts.clone();
            reports.0.retain(|name, _| self.scope.includes(name));
            self.now += time;
            self.scope.observe(&own, &reports, self.now);
            ALL.chars().filter(|name| self.scope.includes(&name.to_string())).collect()
        }
    }

    #[test]
    fn a_lasting_disturbance_causes_a_search_until_it_is_over() {
        let disturbances: [fn(&mut Cluster); 7] = [
            |it| it.state("b").is_leader = false,
            |it| it.state("b").voters = vec![1, 2, 4],
            |it| it.state("a").voters.clear(),
            |it| it.replica("a").state = None,
            |it| it.replica("c").group = Some(2),
            |it| it.hosts.0.get_mut("b").unwrap().is_reachable = false,
            |it| drop(it.hosts.0.remove("c")),
        ];
        for disturb in disturbances {
            let mut cluster = Cluster::settled();
            disturb(&mut cluster);
            assert_eq!(cluster.polled_after(Duration::ZERO), "abc");
            assert_eq!(cluster.polled_after(SEARCH_DELAY), ALL);
            assert_eq!(cluster.polled_after(SEARCH_LINGER), ALL);
            cluster.hosts = healthy_hosts();
            assert_eq!(cluster.polled_after(Duration::ZERO), ALL);
            assert_eq!(cluster.polled_after(SEARCH_LINGER), "abc");
        }
    }

    #[test]
    fn an_unreachable_follower_causes_no_search() {
        let mut cluster = Cluster::settled();
        cluster.hosts.0.get_mut("c").unwrap().is_reachable = false;
        assert_eq!([Duration::ZERO, SEARCH_DELAY].map(|it| cluster.polled_after(it)), ["abc"; 2]);
    }

    #[test]
    fn a_new_replica_searches_at_once() {
        let mut cluster = Cluster::settled();
        cluster.state("a").has_data = false;
        assert_eq!(cluster.polled_after(Duration::ZERO), ALL);
    }

    #[test]
    fn a_follower_knows_all_leaders_during_a_handoff_and_the_failover_that_interrupts_it() {
        let mut cluster = Cluster::settled();
        cluster.state("b").is_handing_off = true;
        assert_eq!(cluster.polled_after(Duration::ZERO), ALL);
        cluster.replica("b").state = None;
        assert_eq!(cluster.polled_after(SEARCH_LINGER), ALL);
    }

    #[test]
    fn a_host_is_polled_while_any_replica_wants_it_as_a_voter() {
        let mut cluster = Cluster::settled();
        cluster.replica("b").desired.voters = vec!["e".into()];
        assert_eq!(cluster.polled_after(Duration::ZERO), "abce");
        cluster.replica("b").desired.voters.clear();
        assert_eq!(cluster.polled_after(Duration::ZERO), "abc");
    }
}
