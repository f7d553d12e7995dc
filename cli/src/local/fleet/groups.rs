//! Shell. What the fleet knows of servers with several copies. Each copy is told its roster all
//! the time, and answers at once when something has changed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use placement::CopyPolicy;
use rebalance::{Copies, ServerRole, ServerStatus, Status};
use shard_api::{CopyState, MAX_UNRESPONSIVE, NodeClient, Roster, Standing, Watchdog};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::Fleet;
use crate::figures;
use crate::local::cluster_file::{ClusterFile, Copy};

/// How long a copy may be silent. Without news it answers after a second.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// Before the next question to one that does not answer.
const PAUSE: Duration = Duration::from_millis(30);

impl Fleet {
    pub(super) fn policy<'a>(&self, cluster: &'a ClusterFile) -> CopyPolicy<'a> {
        let (replace_after, sites) = (self.replace_after, const { &BTreeMap::new() });
        let (hosts, copies) = (&cluster.wanted, cluster.copies.into());
        CopyPolicy { hosts, sites, copies, replace_after, vacating: None }
    }

    /// Asks a copy how it stands, as long as it is one of several. Has it killed if it hangs.
    pub(super) async fn ask(self: Arc<Self>, copy: Copy, kill: Arc<Notify>) {
        let client = NodeClient::new(MAX_SILENCE).with_token(self.meeting.secrets.token());
        let mut rosters = self.rosters.subscribe();
        let (mut known, mut watchdog) = (None, Watchdog::default());
        while let Some(question) = self.question(&copy) {
            let outdated = async {
                while rosters.changed().await.is_ok()
                    && self.question(&copy).as_ref() == Some(&question)
                {}
            };
            let said = tokio::select! {
                said = client.copy(&question.0, &question.1, known) => said,
                () = outdated => continue,
            };
            if watchdog.observe(said.as_ref().err()) {
                let silence = figures::duration(MAX_UNRESPONSIVE);
                self.console.say(&format!("{copy} has not answered for {silence}; killing it"));
                // Stores no permit, which would kill the next process.
                kill.notify_waiters();
            }
            let said = said.ok();
            known = said.as_ref().map(|said| said.generation);
            self.learn(&copy, said);
            if known.is_none() {
                sleep(PAUSE).await;
            }
        }
    }

    /// Where a copy is asked, and what it is told.
    fn question(&self, copy: &Copy) -> Option<(String, Roster)> {
        let state = self.state();
        let copies = &state.cluster.group(&copy.server)?.copies;
        let address = |port| SocketAddr::new(self.meeting.reached_at, port).to_string();
        let leaders = self.addresses.borrow();
        let roster = Roster {
            peers: leaders.iter().map(|(server, at)| (server.clone(), at.peer.clone())).collect(),
            addresses: copies.iter().map(|(host, it)| (host.clone(), address(it.copy))).collect(),
            max_bytes_per_second: state.cluster.max_bytes_per_second,
            ..state.groups.get(&copy.server)?.roster()
        };
        Some((address(copies.get(&copy.host)?.ports.http), roster))
    }

    fn learn(&self, copy: &Copy, said: Option<CopyState>) {
        if let Some(group) = self.state().groups.get_mut(&copy.server) {
            group.learn(&copy.host, said);
        }
        self.tell_leader(&copy.server);
    }

    /// Has everybody use the copy that leads. While none does they may as well wait for the last.
    pub(super) fn tell_leader(&self, server: &str) {
        let state = self.state();
        if let Some(entry) = state.cluster.group(server).filter(|entry| !entry.is_withheld)
            && let Some(host) = state.groups.get(server).and_then(|group| group.leader())
            && let Some(leader) = entry.copies.get(host)
        {
            self.tell_address(server, leader.ports);
        }
    }

    /// The status of the ring, with what is known of the copies. It is `converged` only when
    /// removed servers are gone and all replicas are in place, which the coordinator does not see.
    pub(in crate::local) fn with_copies(&self, status: &Status) -> Status {
        let (state, mut status) = (self.state(), status.clone());
        let policy = self.policy(&state.cluster);
        status.reasons.extend(state.groups.values().flat_map(|group| group.reasons()));
        for server in &mut status.servers {
            let (name, none) =
                (&server.name, Copies { wanted: policy.copies, ..Copies::default() });
            server.copies = match state.groups.get(name) {
                Some(group) => Some(group.status(policy)),
                None if state.cluster.group(name).is_some() => Some(none),
                None => (policy.copies > 1).then(|| Copies {
                    complete: 1,
                    leader: Some(name.clone()),
                    hosts: [(name.clone(), Standing::Complete)].into(),
                    ..none
                }),
            };
        }
        let is_final = |server: &ServerStatus| {
            let is_placed = match state.groups.get(&server.name) {
                Some(group) => group.is_placed(policy),
                None => server.copies.is_none(),
            };
            is_placed && server.role == ServerRole::Member
        };
        if !status.servers.iter().all(is_final) {
            status.mark_unfinished();
        }
        status
    }
}
