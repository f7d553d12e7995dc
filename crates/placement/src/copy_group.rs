//! Pure. Decides which hosts should hold one shard's replicas, and plans the next step.
//!
//! The caller passes the replicas' reports to a [`CopyGroup`] and executes the steps that it
//! returns. Raft elects the leader independently, so a group keeps working without a planner.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use rebalance::{Copies, LastCopy};
use shard_api::{CopyState, Roster, Standing};

/// How long a host is avoided after its replica was given up. When the host is tried again, the
/// substitute stays until the new replica is in sync.
const RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// The number of consecutive hosts among which a shard's replicas are placed. Without this limit,
/// the only host in a zone would get a replica of every shard.
const MAX_REACH: usize = 6;

/// The failure domains of a host, if known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The name of the host's node.
    pub machine: Option<String>,
    /// The name of that node's zone.
    pub zone: Option<String>,
}

impl Site {
    /// Returns whether the two sites are known to be on the same node, and in the same zone.
    #[must_use]
    pub fn shares(&self, other: &Self) -> (bool, bool) {
        let is_same = |own: &Option<String>, other| own.is_some() && own == other;
        (is_same(&self.machine, &other.machine), is_same(&self.zone, &other.zone))
    }
}

/// The placement inputs that all shards share.
#[derive(Clone, Copy, Debug)]
pub struct CopyPolicy<'a> {
    /// The desired hosts, in placement order. Each is named after its own shard.
    pub hosts: &'a [String],
    /// The site of each host, by host name.
    pub sites: &'a BTreeMap<String, Site>,
    /// The replication factor.
    pub copies: usize,
    /// How long a replica may be unreachable, unhealthy or lagging before it is replaced.
    pub replace_after: Duration,
    /// A host that is about to lose its volume. Its replicas move to other hosts first.
    pub vacating: Option<&'a str>,
}

/// The next action to take for a replica group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyStep {
    /// Start an empty replica on this host.
    Add(String),
    /// Stop and delete the replica on this host. All remaining replicas know that it does not vote.
    Remove(String),
    /// Convert the last replica, which is on the shard's own host, to an unreplicated shard.
    Dissolve,
}

/// The observed and desired replicas of one shard.
#[derive(Debug)]
pub struct CopyGroup {
    server: String,
    /// The existing replicas, by host.
    copies: BTreeMap<String, Known>,
    /// Hosts whose replica was given up, each with the time until which other hosts are preferred.
    avoided: BTreeMap<String, Duration>,
    wanted: Vec<String>,
    version: u64,
}

#[derive(Debug, Default)]
struct Known {
    /// The latest report, or `None` while the replica is unreachable.
    said: Option<CopyState>,
    missing_since: Option<Duration>,
}

impl CopyGroup {
    /// Creates the group of a shard that has replicas on `hosts`.
    pub fn new(server: &str, hosts: impl IntoIterator<Item = String>) -> Self {
        let copies = hosts.into_iter().map(|host| (host, Known::default())).collect();
        let (server, avoided) = (server.to_owned(), BTreeMap::new());
        Self { server, copies, avoided, wanted: Vec::new(), version: 0 }
    }

    /// Records the state of the replica on `host`; `None` means that it is unreachable.
    pub fn learn(&mut self, host: &str, said: Option<CopyState>) {
        if let Some(known) = self.copies.get_mut(host) {
            known.said = said;
        }
    }

    /// Records that [`CopyStep::Add`] has been executed.
    pub fn added(&mut self, host: &str) {
        self.copies.entry(host.to_owned()).or_default();
    }

    /// Records that `host` is reachable again, so that it is no longer avoided.
    pub fn welcome(&mut self, host: &str) {
        self.avoided.remove(host);
        if let Some(known) = self.copies.get_mut(host) {
            known.missing_since = None;
        }
    }

    /// Records the desired membership that a replica holds, which an earlier planner may have sent.
    /// A new planner adopts the first one that it sees, so that a restart changes nothing. After
    /// that, it supersedes a newer or conflicting membership by moving to a higher version.
    pub fn outrank(&mut self, version: u64, wanted: &[String]) {
        if self.version == 0 {
            (self.version, self.wanted) = (version, wanted.to_vec());
        } else if version > self.version || version == self.version && wanted != self.wanted {
            self.version = version.saturating_add(1);
        }
    }

    /// The hosts that have a replica.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.copies.keys()
    }

    /// Records that [`CopyStep::Remove`] has been executed.
    pub fn removed(&mut self, host: &str) {
        self.copies.remove(host);
    }

    /// The desired membership, without addresses or a rate limit.
    #[must_use]
    pub fn roster(&self) -> Roster {
        Roster { version: self.version, wanted: self.wanted.clone(), ..Roster::default() }
    }

    /// The host of the current leader, if any.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        self.leading().map(|(host, _)| host.as_str())
    }

    /// The number of voters that the leader reports; 0 without a leader or while the voters change.
    #[must_use]
    pub fn n_voters(&self) -> usize {
        self.leading().map_or(0, |(_, said)| said.voters.len())
    }

    /// Updates the desired hosts and returns the next step. `now` is from a monotonic clock.
    pub fn plan(&mut self, policy: CopyPolicy<'_>, now: Duration) -> Option<CopyStep> {
        self.note_missing(policy.replace_after, now);
        let wanted = self.placement(policy);
        if wanted != self.wanted {
            (self.wanted, self.version) = (wanted, self.version.saturating_add(1));
        }
        // Only a user may recover a leaderless group: an empty directory may be an unmounted disk.
        self.leading()?;
        if let Some(new) = self.wanted.iter().find(|host| !self.copies.contains_key(*host)) {
            return Some(CopyStep::Add(new.clone()));
        }
        if !self.only_wanted_vote() {
            return None;
        }
        match self.copies.keys().find(|host| !self.wanted.contains(host)) {
            Some(unwanted) => Some(CopyStep::Remove(unwanted.clone())),
            None => (policy.copies == 1).then_some(CopyStep::Dissolve),
        }
    }

    /// Summarizes the state of the replicas.
    #[must_use]
    pub fn status(&self, policy: CopyPolicy<'_>) -> Copies {
        let hosts = self.copies.keys().map(|host| (host.clone(), self.standing(host)));
        let hosts: BTreeMap<_, _> = hosts.collect();
        let complete = hosts.values().filter(|it| **it == Standing::Complete).count();
        Copies {
            wanted: policy.copies,
            complete,
            leader: self.leader().map(ToOwned::to_owned),
            settled: self.is_placed(policy) && self.only_wanted_vote() && complete == policy.copies,
            hosts,
            last: self.last_copy(),
        }
    }

    /// Whether the replicas are on the hosts that the policy asks for, and all of them vote. A
    /// follower that is down or lags does not change that.
    #[must_use]
    pub fn is_placed(&self, policy: CopyPolicy<'_>) -> bool {
        let all_vote =
            |said: &CopyState| said.roster == self.version && said.voters.len() == policy.copies;
        policy.copies > 1
            && self.copies.len() == policy.copies
            && self.wanted == self.placement(policy)
            && self.leading().is_some_and(|(_, said)| all_vote(said))
    }

    /// Describes the problems that a user should know about, with their remedies.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let server = &self.server;
        let of_copies = self.copies.iter().filter_map(|(host, known)| {
            let what = match (&known.said, self.standing(host)) {
                (Some(CopyState { trouble: Some(trouble), .. }), _) => {
                    format!("is unhealthy: {trouble}")
                }
                (_, Standing::Away) => "is unreachable; check its log".to_owned(),
                (_, Standing::Different) => "has diverged from the leader; check the memory and \
                    disks of both, and delete the `store` directory of the faulty one"
                    .to_owned(),
                _ => return None,
            };
            Some(format!("the replica of {server} on {host} {what}"))
        });
        let loss = self.last_copy().map(|LastCopy { host, has_data, .. }| {
            let but = if has_data { format!(" except on {host}") } else { String::new() };
            format!(
                "{server} has no replica left{but}; bring the others back, or review the cost of \
                 continuing without them: ringkv accept-loss {server}"
            )
        });
        loss.into_iter().chain(of_copies).collect()
    }

    /// The replica from which a group that has lost its quorum can be recovered: the only reachable
    /// one with data, unless it can lead by itself. If all are reachable and empty, any of them.
    #[must_use]
    pub fn last_copy(&self) -> Option<LastCopy> {
        let (with_data, empty): (Vec<_>, Vec<_>) =
            self.answering().partition(|(_, it)| it.has_data);
        let (host, said) = match with_data[..] {
            [(host, said)] if !said.leads && said.voters != [said.copy] => (host, said),
            [] if empty.len() == self.copies.len() => *empty.first()?,
            _ => return None,
        };
        let CopyState { has_data, leaderless_since_ms, .. } = *said;
        Some(LastCopy { host: host.clone(), has_data, leaderless_since_ms })
    }

    /// Chooses the desired hosts: the shard's own host and those that follow it, preferring other
    /// nodes and zones. A few fixed combinations lose data far less often than random ones. The
    /// replicas of a shard that is being removed stay where they are.
    fn placement(&self, policy: CopyPolicy<'_>) -> Vec<String> {
        if policy.copies == 1 {
            return vec![self.server.clone()];
        }
        let mut hosts: Vec<&String> = policy.hosts.iter().collect();
        if let Some(own) = hosts.iter().position(|host| **host == self.server) {
            hosts.rotate_left(own);
        } else {
            hosts.retain(|host| !self.copies.contains_key(*host));
            hosts.splice(..0, self.copies.keys());
            hosts.sort_by_key(|host| **host != self.server);
        }
        if hosts.len() > policy.copies {
            hosts.retain(|host| policy.vacating != Some(host));
        }
        let (mut hosts, avoided): (Vec<_>, Vec<_>) =
            hosts.into_iter().partition(|host| !self.avoided.contains_key(*host));
        hosts.truncate(if policy.hosts.contains(&self.server) { MAX_REACH } else { policy.copies });
        hosts.extend(avoided);
        let mut chosen: Vec<String> = Vec::new();
        for _ in 0..policy.copies {
            let shares = |a, b| Some(policy.sites.get(a)?.shares(policy.sites.get(b)?));
            // Waiting for a missing replica is safer than putting a quorum on one node.
            let cost = |host| {
                let nearness = chosen.iter().filter_map(|other| shares(host, other)).max();
                let (shares_machine, shares_zone) = nearness.unwrap_or_default();
                (shares_machine, self.avoided.contains_key(host), shares_zone)
            };
            let left = hosts.iter().copied().filter(|host| !chosen.contains(host));
            let next = left.min_by_key(|host| cost(*host)).cloned();
            chosen.extend(next);
        }
        chosen
    }

    /// Starts avoiding hosts whose replica has been missing for `replace_after`. Without a leader
    /// no replica can be in sync, so none is marked as missing.
    fn note_missing(&mut self, replace_after: Duration, now: Duration) {
        self.avoided.retain(|_, until| now < *until);
        let Some((leader, said)) = self.leading() else { return };
        let (leader, followers) = (leader.clone(), said.followers.clone());
        for (host, known) in &mut self.copies {
            let is_well = known.said.as_ref().is_some_and(|said| said.trouble.is_none());
            let lags = matches!(followers.get(host), None | Some(Standing::Behind));
            if *host == leader || is_well && !lags {
                known.missing_since = None;
                self.avoided.remove(host);
            } else if now.saturating_sub(*known.missing_since.get_or_insert(now)) >= replace_after {
                self.avoided.insert(host.clone(), now + RETRY_AFTER);
            }
        }
    }

    fn standing(&self, host: &str) -> Standing {
        let Some(said) = self.said(host) else { return Standing::Away };
        let Some((leader, leading)) = self.leading() else {
            return if said.has_data { Standing::Behind } else { Standing::Empty };
        };
        let votes = said.voters == leading.voters && said.voters.contains(&said.copy);
        match leading.followers.get(host) {
            _ if host == leader => Standing::Complete,
            Some(Standing::Complete) if !votes => Standing::Behind,
            Some(standing) => *standing,
            None if !leading.voters.contains(&said.copy) => Standing::Behind,
            None => Standing::Away,
        }
    }

    /// Whether every desired replica reports exactly the desired replicas as voters, and one leads.
    /// A replica with an outdated set of voters could wait for the vote of a deleted replica.
    fn only_wanted_vote(&self) -> bool {
        let said: Option<Vec<_>> = self.wanted.iter().map(|host| self.said(host)).collect();
        said.is_some_and(|said| {
            let mut ids: Vec<_> = said.iter().map(|it| it.copy).collect();
            ids.sort_unstable();
            said.iter().all(|it| it.roster == self.version && it.voters == ids)
                && said.iter().any(|it| it.leads)
        })
    }

    fn leading(&self) -> Option<(&String, &CopyState)> {
        self.answering().filter(|(_, said)| said.leads).max_by_key(|(_, said)| said.term)
    }

    fn said(&self, host: &str) -> Option<&CopyState> {
        self.copies.get(host)?.said.as_ref()
    }

    fn answering(&self) -> impl Iterator<Item = (&String, &CopyState)> {
        self.copies.iter().filter_map(|(host, known)| Some((host, known.said.as_ref()?)))
    }
}
