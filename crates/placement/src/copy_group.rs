//! Pure. On which hosts the copies of one server shall be, and the next step there.
//!
//! Whoever starts the processes of copies tells a [`CopyGroup`] what they say, and does what it
//! answers. None of that decides who leads: without it a group only stays where it is.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use rebalance::{Copies, LastCopy};
use shard_api::{CopyState, Roster, Standing};

/// After so long a host whose copy was replaced is tried again. The substitute stays until the new
/// copy there is complete.
const RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// Copies are on so many hosts in a row at most. Else the only host of a zone would get them all.
const MAX_REACH: usize = 6;

/// What fails together with a host, as far as that is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The name of its machine.
    pub machine: Option<String>,
    /// The name of that machine's zone.
    pub zone: Option<String>,
}

impl Site {
    /// Whether both are known to share their machine, and their zone.
    #[must_use]
    pub fn shares(&self, other: &Self) -> (bool, bool) {
        let is_same = |own: &Option<String>, other| own.is_some() && own == other;
        (is_same(&self.machine, &other.machine), is_same(&self.zone, &other.zone))
    }
}

/// What holds for all servers.
#[derive(Clone, Copy, Debug)]
pub struct CopyPolicy<'a> {
    /// The hosts that stay, in order. Each is called as the server whose own host it is.
    pub hosts: &'a [String],
    /// Of hosts, by name.
    pub sites: &'a BTreeMap<String, Site>,
    /// Of each server.
    pub copies: usize,
    /// For so long a copy may be missing before another host gets one.
    pub replace_after: Duration,
    /// A host that is about to lose its volume. Its replicas move to other hosts first.
    pub vacating: Option<&'a str>,
}

/// One thing to do for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyStep {
    /// Start an empty copy on this host.
    Add(String),
    /// End the copy on this host, and delete it: nobody counts on it.
    Remove(String),
    /// Only the copy on the server's own host is left, as wanted: start it without a group.
    Dissolve,
}

/// What is known of the copies of one server.
#[derive(Debug)]
pub struct CopyGroup {
    server: String,
    /// Those that there are, by their hosts.
    copies: BTreeMap<String, Known>,
    /// Until when hosts get no copy while there are others.
    avoided: BTreeMap<String, Duration>,
    wanted: Vec<String>,
    version: u64,
}

#[derive(Debug, Default)]
struct Known {
    /// `None` while it does not answer.
    said: Option<CopyState>,
    missing_since: Option<Duration>,
}

impl CopyGroup {
    /// Of a server that has copies on these hosts.
    pub fn new(server: &str, hosts: impl IntoIterator<Item = String>) -> Self {
        let copies = hosts.into_iter().map(|host| (host, Known::default())).collect();
        let (server, avoided) = (server.to_owned(), BTreeMap::new());
        Self { server, copies, avoided, wanted: Vec::new(), version: 0 }
    }

    /// The copy on this host says this; `None` where it does not answer.
    pub fn learn(&mut self, host: &str, said: Option<CopyState>) {
        if let Some(known) = self.copies.get_mut(host) {
            known.said = said;
        }
    }

    /// [`CopyStep::Add`] is done.
    pub fn added(&mut self, host: &str) {
        self.copies.entry(host.to_owned()).or_default();
    }

    /// This host is back, and may have a copy again.
    pub fn welcome(&mut self, host: &str) {
        self.avoided.remove(host);
        if let Some(known) = self.copies.get_mut(host) {
            known.missing_since = None;
        }
    }

    /// A copy goes by a roster of this version and with these wanted, which an earlier planner may
    /// have made. A new planner adopts the first one that it sees, so that a restart changes
    /// nothing. Any other is outranked.
    pub fn outrank(&mut self, version: u64, wanted: &[String]) {
        if self.version == 0 {
            (self.version, self.wanted) = (version, wanted.to_vec());
        } else if version > self.version || version == self.version && wanted != self.wanted {
            self.version = version.saturating_add(1);
        }
    }

    /// The hosts that have a copy.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.copies.keys()
    }

    /// [`CopyStep::Remove`] is done.
    pub fn removed(&mut self, host: &str) {
        self.copies.remove(host);
    }

    /// What the copies are told, but for their addresses and the rate.
    #[must_use]
    pub fn roster(&self) -> Roster {
        Roster { version: self.version, wanted: self.wanted.clone(), ..Roster::default() }
    }

    /// The host whose copy acts as the server.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        self.leading().map(|(host, _)| host.as_str())
    }

    /// How many copies vote, by that one; none while that changes.
    #[must_use]
    pub fn n_voters(&self) -> usize {
        self.leading().map_or(0, |(_, said)| said.voters.len())
    }

    /// Decides where copies shall be at this time of a monotonic clock, and what to do next.
    pub fn plan(&mut self, policy: CopyPolicy<'_>, now: Duration) -> Option<CopyStep> {
        self.note_missing(policy.replace_after, now);
        let wanted = self.placement(policy);
        if wanted != self.wanted {
            (self.wanted, self.version) = (wanted, self.version.saturating_add(1));
        }
        // Without one only a person goes on: empty directories may be disks that are not mounted.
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

    /// How the copies stand.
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

    /// What a person should know, with the remedy.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let server = &self.server;
        let of_copies = self.copies.iter().filter_map(|(host, known)| {
            let what = match (&known.said, self.standing(host)) {
                (Some(CopyState { trouble: Some(trouble), .. }), _) => {
                    format!("is not well: {trouble}")
                }
                (_, Standing::Away) => "does not answer; its log may say why".to_owned(),
                (_, Standing::Different) => "has other records than the leader; check memory and \
                    disks of both, and remove the directory `store` of the wrong one"
                    .to_owned(),
                _ => return None,
            };
            Some(format!("the copy of {server} on {host} {what}"))
        });
        let loss = self.last_copy().map(|LastCopy { host, has_data, .. }| {
            let but = if has_data { format!(" but that on {host}") } else { String::new() };
            format!(
                "{server} has no copy left{but}: bring others back, or see what it costs to go on \
                 without: ringkv accept-loss {server}"
            )
        });
        loss.into_iter().chain(of_copies).collect()
    }

    /// The only copy with data that answers, where it cannot lead by itself; or any, where all
    /// answer and none has data.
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

    /// The server's own host and the next ones, on other machines and in other zones first: few
    /// fixed groups lose data far less often than random ones. The copies of a server that leaves
    /// stay where they are.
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
            // Waiting for a missing replica is safer than a quorum on one machine.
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

    /// Without a leader no copy is complete, and none is to blame.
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

    /// Each of them has to know it: one that does not would ask a deleted copy for its vote.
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
