//! The simulation's event loop, which drives the hosts and the clients.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;

use judge::random::Random;
use judge::register::{self, Action, Operation};
use raft::eraftpb::{Message, MessageType};

use super::disk::Disk;
use super::faults::Profile;
use super::host::{Host, OpResult, OpResults, OperationId, Signal};
use super::invariants::{Invariants, check_sent, check_started};
use super::network::Network;
use crate::{LogFault, ReplicaId, VoteGuard, replica_id};

pub(super) const N_HOSTS: usize = 5;
const N_CLIENTS: usize = 4;
pub(super) const MS: u64 = 1_000;
/// When fault injection stops.
pub(super) const FAULTS_END: u64 = 20_000 * MS;
/// The deadline for writes to resume and for all replicas to catch up.
const END: u64 = FAULTS_END + 20_000 * MS;
/// The interval between a host's ticks.
const WAKE_INTERVAL: u64 = 50 * MS;
const CLIENT_TIMEOUT: u64 = 1_500 * MS;

/// History timestamps are finer than a microsecond, so that simultaneous events are ordered.
const TIME_SCALE: u64 = 1_000_000;

/// Stands for a read without a result, which does not constrain the history.
const PENDING_READ: Action = Action::Refused(u64::MAX);

#[derive(Debug)]
pub(super) enum Event {
    /// A process ticks.
    Wake {
        host: usize,
        generation: u32,
    },
    Deliver(Message),
    /// A keepalive or an exit notice reaches a host.
    Signal(usize, Signal),
    /// A process's disk write completes.
    Written {
        host: usize,
        generation: u32,
    },
    /// A client checks for a timeout or starts a new operation.
    Client(usize),
    Start(usize),
    /// A host compacts its log and takes a snapshot.
    WriteSnapshot(usize),
    /// A snapshot transfer has succeeded or failed.
    SnapshotSent(Message),
    Fault,
    /// Ends the run if the group has recovered.
    Finish,
}

/// One simulation run. All times are in microseconds.
pub(super) struct World {
    pub(super) now: u64,
    pub(super) random: Random,
    pub(super) profile: Profile,
    events: BinaryHeap<Reverse<(u64, usize)>>,
    /// Scheduled events, indexed by sequence number.
    scheduled: Vec<Option<Event>>,
    pub(super) hosts: Vec<Host>,
    /// The hosts that should have a replica, sorted.
    pub(super) desired: Vec<usize>,
    pub(super) network: Network,
    invariants: Invariants,
    /// The number of snapshots installed.
    pub(super) n_snapshots: usize,
    /// If set, the next leader to send a message is paused for this long.
    pub(super) pause_after_send: Option<u64>,
    /// Each client's operation in flight, and its start time.
    in_flight: [Option<(OperationId, u64)>; N_CLIENTS],
    pub(super) history: Vec<Operation>,
    /// The last applied index when the first write issued after the faults was acknowledged.
    recovered_at: Option<u64>,
}

fn new_disk(profile: &Profile) -> Disk {
    Disk::new(&[0, 1, 2].map(|host| replica_id(host, 1))).with_everysec(profile.is_everysec)
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed + 1);
        let mut world = Self::starting_at(1, Profile::new(&mut random), random);
        world.schedule(2_000 * MS, Event::Fault);
        world.schedule(FAULTS_END, Event::Finish);
        world
    }

    /// Creates a world that never ends. From [`FAULTS_END`] on, it has no random faults.
    pub(super) fn starting_at(now: u64, profile: Profile, mut random: Random) -> Self {
        let host = |host| Host::new(replica_id(host, 1), new_disk(&profile), &mut random);
        let mut world = Self {
            now,
            hosts: (0..N_HOSTS as u32).map(host).collect(),
            random,
            profile,
            events: BinaryHeap::new(),
            scheduled: Vec::new(),
            desired: vec![0, 1, 2],
            network: Network::default(),
            invariants: Invariants::default(),
            n_snapshots: 0,
            pause_after_send: None,
            in_flight: [None; N_CLIENTS],
            history: Vec::new(),
            recovered_at: None,
        };
        (0..3).for_each(|host| world.schedule(0, Event::Start(host)));
        (0..N_HOSTS).for_each(|host| world.schedule_within(2_000 * MS, Event::WriteSnapshot(host)));
        (0..N_CLIENTS).for_each(|client| world.schedule(0, Event::Client(client)));
        world
    }

    /// Runs to completion. Panics if an invariant is violated or the history is not linearizable.
    pub(super) fn run(mut self) -> Self {
        while self.step() {}
        assert_eq!(register::check(&self.history), Ok(()));
        self
    }

    /// Handles the next event. Returns `false` if there is none.
    pub(super) fn step(&mut self) -> bool {
        let Some(Reverse((at, number))) = self.events.pop() else { return false };
        self.now = at;
        if let Some(event) = self.scheduled[number].take() {
            self.handle(event);
        }
        true
    }

    fn finish(&mut self) {
        let ids = self.desired_ids();
        let has_recovered = self.desired.iter().map(|host| &self.hosts[*host]).all(|host| {
            let applied = host.process.as_ref().map(|process| process.replica.applied());
            host.has_voters(&ids) && self.recovered_at.is_some_and(|index| applied >= Some(index))
        });
        if has_recovered {
            self.events.clear();
        } else {
            assert!(self.recovered_at.is_some() || self.now < END, "writes do not resume");
            assert!(self.now < END, "a replica does not catch up");
            self.schedule(200 * MS, Event::Finish);
        }
    }

    pub(super) fn schedule(&mut self, after: u64, event: Event) {
        self.events.push(Reverse((self.now + after, self.scheduled.len())));
        self.scheduled.push(Some(event));
    }

    pub(super) fn schedule_within(&mut self, latest: u64, event: Event) {
        let after = self.random.next() % latest;
        self.schedule(after, event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Start(host) => self.start(host),
            Event::Wake { host, generation } => {
                if self.is_alive(host, generation) {
                    self.schedule(WAKE_INTERVAL, Event::Wake { host, generation });
                    self.step_host(host);
                    self.send_keepalives(host);
                }
            }
            Event::Signal(host, signal) => {
                if let Host { process: Some(process), lease: Some(_), .. } = &mut self.hosts[host] {
                    process.signals.push(signal);
                    self.step_host(host);
                }
            }
            Event::Written { host, generation } if !self.is_alive(host, generation) => {}
            Event::Written { host, generation } if self.now < self.hosts[host].paused_until => {
                self.schedule(WAKE_INTERVAL, Event::Written { host, generation });
            }
            Event::Written { host, .. } => self.written(host),
            Event::Deliver(message) => {
                let Some(host) = self.host_of(message.to) else { return };
                self.disturb_voter(host, &message);
                if self.allows(host, &message)
                    && let Some(process) = &mut self.hosts[host].process
                {
                    process.inbox.push(message);
                    self.step_host(host);
                }
            }
            Event::WriteSnapshot(host) => {
                self.schedule_within(2_000 * MS, Event::WriteSnapshot(host));
                let disk = self.hosts[host].disk.clone();
                // After the faults, a snapshot would mask a failure to catch up from the log.
                if self.now < FAULTS_END {
                    disk.compact();
                }
                if let Some(process) = self.hosts[host].idle_process(self.now) {
                    process.write_snapshot(&disk);
                }
            }
            Event::SnapshotSent(message) => {
                let Some(host) = self.host_of(message.from) else { return };
                match self.hosts[host].idle_process(self.now) {
                    // The sender cannot know whether the snapshot was installed.
                    Some(process) => {
                        process.replica.report_snapshot(message.to, self.random.once_in(2));
                    }
                    None => self.schedule(WAKE_INTERVAL, Event::SnapshotSent(message)),
                }
            }
            Event::Client(client) => self.step_client(client),
            Event::Fault => self.fault(),
            Event::Finish => self.finish(),
        }
    }

    /// The sorted ids of the desired replicas.
    pub(super) fn desired_ids(&self) -> Vec<ReplicaId> {
        self.desired.iter().map(|host| self.hosts[*host].id).collect()
    }

    /// Returns `None` if the replica's disk has been replaced.
    fn host_of(&self, id: ReplicaId) -> Option<usize> {
        self.hosts.iter().position(|host| host.id == id)
    }

    fn is_alive(&self, host: usize, generation: u32) -> bool {
        self.hosts[host].process.is_some() && self.hosts[host].generation == generation
    }

    pub(super) fn start(&mut self, host: usize) {
        if self.hosts[host].process.is_none() {
            self.hosts[host].lease = *self.random.one_of(&self.profile.leases);
            self.disturb_write(host);
            match self.hosts[host].start(self.now) {
                Ok(()) => {
                    check_started(&self.hosts[host]);
                    self.schedule(0, Event::Wake { host, generation: self.hosts[host].generation });
                }
                Err(error) => self.die(host, &error),
            }
        }
    }

    pub(super) fn stop(&mut self, host: usize) {
        self.invariants.exits.extend(self.hosts[host].process.as_ref().and_then(|it| it.led_term));
        let lost = self.hosts[host].stop();
        self.record_results(
            lost.into_iter().map(|operation_id| (operation_id, OpResult::Unknown)).collect(),
        );
    }

    fn die(&mut self, host: usize, error: &io::Error) {
        assert_eq!(error.kind(), io::ErrorKind::Interrupted, "{error}");
        self.crash(host);
    }

    /// Gives the host an empty disk, and therefore a new replica id.
    pub(super) fn replace(&mut self, host: usize) {
        self.kill(host);
        let host = &mut self.hosts[host];
        (host.id, host.disk, host.may_have_lost_entries) =
            (host.id + 1, new_disk(&self.profile), false);
    }

    /// Drops all in-flight messages from and to a replica.
    pub(super) fn drop_messages_of(&mut self, id: ReplicaId) {
        for event in &mut self.scheduled {
            event.take_if(|it| matches!(it, Event::Deliver(it) if it.from == id || it.to == id));
        }
        for process in self.hosts.iter_mut().filter_map(|host| host.process.as_mut()) {
            process.inbox.retain(|message| message.from != id);
        }
    }

    /// Whether the host may send or receive `message`, given that it may have lost entries.
    fn allows(&mut self, host: usize, message: &Message) -> bool {
        let Host { id, process: Some(process), may_have_lost_entries: true, .. } =
            &self.hosts[host]
        else {
            return true;
        };
        let members = process.replica.members();
        let voters = members.voters.into_iter().chain(members.voters_outgoing);
        let voters = voters.filter(|voter| voter != id).collect();
        let logs = self.hosts.iter_mut().filter_map(|other| {
            other.idle_process(self.now)?;
            Some((other.id, other.disk.last_entry()))
        });
        VoteGuard { voters, logs: logs.collect() }.allows(message)
    }

    pub(super) fn transfer_leadership(&mut self, host: usize, to: usize) {
        let to = self.hosts[to].id;
        if let Some(process) = self.hosts[host].idle_process(self.now) {
            process.replica.transfer_leadership(to);
            self.advance(host);
        }
    }

    /// Processes the host's input, unless the host is paused or writing.
    fn step_host(&mut self, host: usize) {
        let (now, desired) = (self.hosts[host].clock(self.now), self.desired_ids());
        let Some(process) = self.hosts[host].idle_process(self.now) else { return };
        if process.replica.has_caught_up() {
            self.hosts[host].may_have_lost_entries = false;
        }
        match self.hosts[host].process.as_mut().unwrap().wake(now, &desired) {
            Ok(()) => self.advance(host),
            Err(LogFault::LostEntries) if self.profile.is_everysec => self.replace(host),
            Err(fault) => panic!("{fault}"),
        }
    }

    /// Completes the operations that are ready, and starts the next write.
    fn advance(&mut self, host: usize) {
        let (now, generation) = (self.hosts[host].clock(self.now), self.hosts[host].generation);
        let Some(process) = &mut self.hosts[host].process else { return };
        let responses = process.poll_results(now);
        let messages = process.begin_write(now);
        let (leader_sends, writes) =
            (process.replica.is_leader() && !messages.is_empty(), process.is_writing());
        if writes {
            let sync_time = process.n_fsyncs() * self.hosts[host].fsync_time;
            let is_slow = self.now < FAULTS_END && self.random.once_in(300);
            let longest = if is_slow { 3_000 * MS } else { 2 * MS };
            let duration = sync_time + self.random.next() % longest;
            self.schedule(duration, Event::Written { host, generation });
        }
        if let Some(duration) = self.pause_after_send.take_if(|_| leader_sends) {
            self.hosts[host].paused_until = (self.now + duration).min(FAULTS_END);
        }
        self.invariants.check_leaders(&self.hosts, self.now);
        self.send(host, messages);
        self.record_results(responses);
    }

    fn written(&mut self, host: usize) {
        self.disturb_write(host);
        let now = self.hosts[host].clock(self.now);
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_installing = process.is_installing();
        let written = process.end_write(now);
        self.invariants.check_applied(std::mem::take(&mut process.applied));
        match written {
            Ok(_) if is_installing => {
                self.n_snapshots += 1;
                self.stop(host);
                self.start(host);
            }
            Ok((messages, responses)) => {
                self.send(host, messages);
                self.record_results(responses);
                self.step_host(host);
            }
            Err(error) => self.die(host, &error),
        }
    }

    fn send(&mut self, host: usize, messages: Vec<Message>) {
        self.disturb_election(host, &messages);
        for message in messages {
            check_sent(&message, &self.hosts[host], self.profile.is_everysec);
            self.invariants.check_no_vote_during_lease(&message, &self.hosts[host], self.now);
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.schedule(1_000 * MS, Event::SnapshotSent(message.clone()));
            }
            if let Some(to) = self.host_of(message.to)
                && self.allows(host, &message)
            {
                for delay in self.network.delays((host, to), self.now, &mut self.random) {
                    self.schedule(delay, Event::Deliver(message.clone()));
                }
            }
        }
    }

    /// Keepalives come from their own thread, which a write does not block, but a pause does.
    fn send_keepalives(&mut self, host: usize) {
        let sender = &self.hosts[host];
        if let Some(leader) = sender.leader().filter(|_| sender.paused_until <= self.now)
            && leader.keepalives_due_at().is_some_and(|due| due <= sender.clock(self.now))
        {
            self.broadcast(host, Signal::Keepalive { term: leader.term() });
        }
    }

    /// Tells the other hosts that this host's process has exited, if it has led a term. The notice
    /// stays published, so replicas also get it again much later.
    pub(super) fn publish_exit(&mut self, host: usize) {
        if let Host { id, process: Some(process), lease: Some(_), .. } = &self.hosts[host]
            && let Some(term) = process.led_term
        {
            let notice = Signal::Exit { leader: *id, term };
            self.broadcast(host, notice);
            (0..N_HOSTS).for_each(|to| self.schedule_within(9_000 * MS, Event::Signal(to, notice)));
        }
    }

    fn broadcast(&mut self, host: usize, signal: Signal) {
        for to in (0..N_HOSTS).filter(|to| *to != host) {
            for delay in self.network.delays((host, to), self.now, &mut self.random) {
                self.schedule(delay, Event::Signal(to, signal));
            }
        }
    }

    fn step_client(&mut self, client: usize) {
        self.schedule_within(60 * MS, Event::Client(client));
        if let Some((_, since)) = self.in_flight[client] {
            if self.now < since + CLIENT_TIMEOUT {
                return;
            }
            self.in_flight[client] = None;
        }
        let is_leader = |host: &usize| {
            self.hosts[*host].idle_process(self.now).is_some_and(|it| it.replica.is_leader())
        };
        let leaders: Vec<_> = (0..N_HOSTS).filter(is_leader).collect();
        if leaders.is_empty() {
            return;
        }
        // Two replicas may both consider themselves the leader.
        let host = *self.random.one_of(&leaders);
        let (operation_id, now) = (self.history.len(), self.hosts[host].clock(self.now));
        let rarity = if self.now < FAULTS_END { self.profile.n_operations_per_write } else { 2 };
        let writes = self.random.once_in(rarity);
        let value = operation_id as u64 + 1;
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_accepted = if writes {
            process.write(value, operation_id)
        } else {
            process.read(operation_id, now)
        };
        if is_accepted {
            let action = if writes { Action::Uncertain(value) } else { PENDING_READ };
            self.history.push(Operation { action, called: self.time(), replied: u64::MAX });
            self.in_flight[client] = Some((operation_id, self.now));
            self.advance(host);
        }
    }

    /// A history timestamp that is later than all earlier events.
    fn time(&self) -> u64 {
        self.now * TIME_SCALE + self.scheduled.len() as u64 + self.history.len() as u64
    }

    fn record_results(&mut self, responses: OpResults) {
        let completed = self.time();
        for (operation_id, response) in responses {
            let operation = &mut self.history[operation_id];
            let writes = matches!(operation.action, Action::Uncertain(_));
            match response {
                OpResult::Done(value) if writes => {
                    (operation.action, operation.replied) = (Action::Write(value), completed);
                    if operation.called > FAULTS_END * TIME_SCALE {
                        self.recovered_at.get_or_insert(self.invariants.last_applied());
                    }
                }
                OpResult::Done(value) => {
                    (operation.action, operation.replied) = (Action::Read(value), completed);
                }
                OpResult::Refused => operation.action = Action::Refused(operation_id as u64 + 1),
                OpResult::Unknown => {}
            }
            for in_flight in &mut self.in_flight {
                in_flight.take_if(|(number, _)| *number == operation_id);
            }
        }
    }
}
