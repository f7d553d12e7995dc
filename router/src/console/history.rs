//! Pure. The last ten minutes as this router saw them: throughput, latency, and the events that
//! explain them. Events are inferred from routing tables and shard views, so a router reports only
//! those that began after it started.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use handoff::Incarnation;
use rebalance::Status;
use ring::RangeMap;
use serde::Serialize;
use shard_api::{LeaderChangeCause, ShardView};

use super::databases::Evictions;
use crate::routing::table::Table;

/// The time between two samples.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// How long samples and events are kept.
const MAX_AGE_MS: u64 = 10 * 60 * 1_000;
const MAX_EVENTS: usize = 100;

/// The load during one [`SAMPLE_INTERVAL`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Sample {
    /// The end of the interval, in Unix milliseconds.
    pub(crate) at_ms: u64,
    /// The sum over all shards.
    pub(crate) commands_per_second: u64,
    /// The rate of this router's error replies, whoever is at fault.
    pub(crate) errors_per_second: f64,
    /// Whether a fault of the cluster caused any of them.
    #[serde(skip)]
    pub(crate) has_faults: bool,
    /// The latency at this router, or `None` if it forwarded no command.
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    /// The longest measurable latency, if it was exceeded. A quantile of it is a lower bound.
    pub(crate) exceeded_ms: Option<f64>,
}

/// An event as the console shows it.
#[derive(Debug, Serialize)]
pub(crate) struct Event {
    at_ms: u64,
    kind: &'static str,
    text: String,
}

#[derive(Debug)]
enum Change {
    Scaling {
        from: usize,
        to: usize,
    },
    Scaled {
        to: usize,
    },
    Balancing,
    Balanced,
    /// Another process serves the shard. Its host is `None` until it has reported one.
    NewProcess {
        shard: String,
        previous: Placement,
        host: Option<String>,
        cause: Option<LeaderChangeCause>,
    },
}

impl Change {
    fn describe(&self) -> (&'static str, String) {
        let shards = |n: &usize| if *n == 1 { "1 shard".to_owned() } else { format!("{n} shards") };
        match self {
            Self::Scaling { from, to } => {
                ("scaling", format!("Scaling from {from} to {}", shards(to)))
            }
            Self::Scaled { to } => ("scaled", format!("Scaled to {}", shards(to))),
            Self::Balancing => ("balancing", "Balancing the shards".to_owned()),
            Self::Balanced => ("balanced", "Balanced the shards".to_owned()),
            Self::NewProcess { shard, previous: Placement::Replicated(_), host: None, .. } => {
                ("failover", format!("Shard {shard} failed over"))
            }
            Self::NewProcess {
                shard,
                previous: Placement::Replicated(old),
                host: Some(new),
                cause,
            } if old.as_ref() != Some(new) => {
                let why = cause.map_or_else(String::new, |cause| format!(" because {cause}"));
                ("failover", format!("Shard {shard} failed over to its replica on {new}{why}"))
            }
            Self::NewProcess { shard, .. } => ("restart", format!("Shard {shard} restarted")),
        }
    }
}

#[derive(Clone, Debug)]
enum Placement {
    Unreplicated,
    /// Holds the leader's host, which older releases do not report.
    Replicated(Option<String>),
}

/// The process that last served a shard.
#[derive(Debug)]
struct Process {
    incarnation: Incarnation,
    address: Arc<str>,
    /// Its latest view number. A new process starts counting again.
    view: u64,
    placement: Placement,
    has_exited: bool,
}

/// Recent samples and events, and the state from which the next events are inferred.
#[derive(Debug, Default)]
pub(crate) struct History {
    samples: VecDeque<Sample>,
    /// Each change with its time in Unix milliseconds, oldest first.
    changes: VecDeque<(u64, Change)>,
    /// The names of the ring's members in the latest table.
    members: Vec<String>,
    /// The epoch of its ring, and the ownership that the ring assigns.
    target: (u64, RangeMap<String>),
    /// The event with which the scaling or balance in progress ends.
    ending: Option<Change>,
    processes: BTreeMap<String, Process>,
    pub(crate) evictions: Evictions,
}

impl History {
    /// Adds a sample, and drops whatever is too old by then.
    pub(crate) fn record(&mut self, sample: Sample) {
        // Entries lie in the future if the wall clock has been set back.
        let recent = sample.at_ms.saturating_sub(MAX_AGE_MS - 1)..=sample.at_ms;
        self.samples.retain(|earlier| recent.contains(&earlier.at_ms));
        self.changes.retain(|(at_ms, _)| recent.contains(at_ms));
        self.samples.push_back(sample);
    }

    /// The samples taken after this time, oldest first.
    pub(crate) fn samples_after(&self, unix_ms: u64) -> Vec<Sample> {
        self.samples.iter().filter(|sample| sample.at_ms > unix_ms).copied().collect()
    }

    /// The times of the samples in which commands failed because of a fault, oldest first.
    pub(crate) fn fault_times_ms(&self) -> Vec<u64> {
        self.samples.iter().filter(|sample| sample.has_faults).map(|sample| sample.at_ms).collect()
    }

    /// The events, oldest first.
    pub(crate) fn events(&self) -> Vec<Event> {
        let event = |(at_ms, change): &(u64, Change)| {
            let (kind, text) = change.describe();
            Event { at_ms: *at_ms, kind, text }
        };
        self.changes.iter().map(event).collect()
    }

    /// Scaling starts when the number of members changes, and a balance when only their ranges do.
    /// Either ends when the members own their ranges.
    pub(crate) fn observe_table(&mut self, table: &Table, now_ms: u64) {
        let Some(document) = &table.document else { return };
        self.processes.retain(|name, process| table.includes(name, process.incarnation));
        let members: Vec<String> = document.members.iter().map(|it| it.name.clone()).collect();
        let (from, to) = (self.members.len(), members.len());
        if document.epoch != self.target.0 || members != self.members {
            let assignment = table.assignment();
            if from != 0 && from != to {
                self.push(now_ms, Change::Scaling { from, to });
                self.ending = Some(Change::Scaled { to });
            } else if members == self.members
                && assignment != self.target.1
                && self.ending.is_none()
            {
                self.push(now_ms, Change::Balancing);
                self.ending = Some(Change::Balanced);
            }
            self.target = (document.epoch, assignment);
        }
        self.members = members;
        if let Some(ending) = self.ending.take_if(|_| table.has_owners(&self.target.1)) {
            self.push(now_ms, ending);
        }
    }

    /// Notes that nothing listens at a shard's address, so its next view is from a new process.
    pub(crate) fn observe_exit(&mut self, shard: &str) {
        if let Some(process) = self.processes.get_mut(shard) {
            process.has_exited = true;
        }
    }

    /// Records a restart or a failover once a new process serves the shard.
    pub(crate) fn observe_view(&mut self, address: Arc<str>, view: &ShardView, now_ms: u64) {
        let (name, incarnation, host) =
            (&view.shard.name, view.shard.incarnation, &view.activity.leader);
        if let Some(known) = self.processes.get_mut(name) {
            known.has_exited |= known.address != address || view.view < known.view;
        }
        if !view.admitted {
            return;
        }
        self.evictions.observe(view);
        let known = self.processes.remove(name).filter(|known| known.incarnation == incarnation);
        let mut placement = Placement::Unreplicated;
        match known {
            Some(Process { has_exited: true, placement: previous, .. }) => {
                let shard = name.clone();
                self.push(now_ms, Change::NewProcess { shard, previous, host: None, cause: None });
            }
            Some(known) => placement = known.placement,
            None => {}
        }
        if let Placement::Unreplicated | Placement::Replicated(None) = placement
            && (host.is_some() || view.replication.followers > 0)
        {
            placement = Placement::Replicated(host.clone());
            let latest = self.changes.iter_mut().rev().find_map(|(_, change)| match change {
                Change::NewProcess { shard, host, .. } if shard == name => Some(host),
                _ => None,
            });
            if let Some(latest) = latest {
                latest.clone_from(host);
            }
        }
        let process =
            Process { incarnation, address, view: view.view, placement, has_exited: false };
        self.processes.insert(name.clone(), process);
    }

    /// Adds the cause to each shard's latest failover, once the status shows the same leader.
    pub(crate) fn observe_status(&mut self, status: &Status) {
        let groups =
            status.shards.iter().filter_map(|it| Some((&it.name, it.replication.as_ref()?)));
        let mut groups: BTreeMap<_, _> = groups.collect();
        for (_, change) in self.changes.iter_mut().rev() {
            if let Change::NewProcess { shard, host, cause, .. } = change
                && let Some(group) = groups.remove(&*shard)
                && group.leader == *host
            {
                *cause = group.leader_change.as_ref().map(|it| it.cause);
            }
        }
    }

    fn push(&mut self, at_ms: u64, change: Change) {
        if self.changes.len() == MAX_EVENTS {
            self.changes.pop_front();
        }
        self.changes.push_back((at_ms, change));
    }
}

#[cfg(test)]
mod tests;
