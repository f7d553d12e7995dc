//! The simulation's event loop, which drives the hosts and the clients.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;

use judge::random::Random;
use judge::register::{self, Action, Operation};
use raft::eraftpb::{Message, MessageType};

use super::disk::Disk;
use super::faults::Profile;
use super::host::{Answer, Answers, Asked, Host};
use super::invariants::{Invariants, check_sent, check_started};
use super::network::Network;
use crate::{Amnesia, CopyId, LogFault, copy_id};

pub(super) const N_HOSTS: usize = 5;
const N_CLIENTS: usize = 4;
pub(super) const MS: u64 = 1_000;
/// When fault injection stops.
pub(super) const FAULTS_END: u64 = 20_000 * MS;
/// The deadline for writes to resume and for all replicas to catch up.
const END: u64 = FAULTS_END + 20_000 * MS;
/// The interval between a host's ticks.
const WAKE_EACH: u64 = 50 * MS;
/// The client timeout.
const PATIENCE: u64 = 1_500 * MS;

/// History timestamps are finer than a microsecond, so that simultaneous events are ordered.
const TIME_SCALE: u64 = 1_000_000;

/// Stands for a read without a result, which does not constrain the history.
const UNREAD: Action = Action::Refused(u64::MAX);

#[derive(Debug)]
pub(super) enum Event {
    /// A process ticks.
    Wake {
        host: usize,
        life: u32,
    },
    Deliver(Message),
    /// A process's disk write completes.
    Written {
        host: usize,
        life: u32,
    },
    /// A client checks for a timeout or starts a new operation.
    Client(usize),
    Start(usize),
    /// A host compacts its log and takes a snapshot.
    WriteTables(usize),
    /// A snapshot transfer has succeeded or failed.
    TablesSent(Message),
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
    planned: Vec<Option<Event>>,
    pub(super) hosts: Vec<Host>,
    /// The hosts that should have a replica, sorted.
    pub(super) wanted: Vec<usize>,
    pub(super) network: Network,
    invariants: Invariants,
    /// The number of snapshots installed.
    pub(super) n_filled: usize,
    /// If set, the next leader to send a message is paused for this long.
    pub(super) stops_after_question: Option<u64>,
    /// Each client's operation in flight, and its start time.
    asking: [Option<(Asked, u64)>; N_CLIENTS],
    pub(super) history: Vec<Operation>,
    /// The last applied index when the first write issued after the faults was acknowledged.
    recovered_at: Option<u64>,
}

fn new_disk(profile: &Profile) -> Disk {
    Disk::new(&[0, 1, 2].map(|host| copy_id(host, 1))).with_everysec(profile.is_everysec)
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed + 1);
        let profile = Profile::new(&mut random);
        let host = |host| Host::new(copy_id(host, 1), new_disk(&profile), &mut random);
        let mut world = Self {
            now: 1,
            hosts: (0..N_HOSTS as u32).map(host).collect(),
            random,
            profile,
            events: BinaryHeap::new(),
            planned: Vec::new(),
            wanted: vec![0, 1, 2],
            network: Network::default(),
            invariants: Invariants::default(),
            n_filled: 0,
            stops_after_question: None,
            asking: [None; N_CLIENTS],
            history: Vec::new(),
            recovered_at: None,
        };
        (0..3).for_each(|host| world.plan(0, Event::Start(host)));
        (0..N_HOSTS).for_each(|host| world.plan_within(2_000 * MS, Event::WriteTables(host)));
        (0..N_CLIENTS).for_each(|client| world.plan(0, Event::Client(client)));
        world.plan(2_000 * MS, Event::Fault);
        world.plan(FAULTS_END, Event::Finish);
        world
    }

    /// Runs to completion. Panics if an invariant is violated or the history is not linearizable.
    pub(super) fn run(mut self) -> Self {
        while let Some(Reverse((at, number))) = self.events.pop() {
            self.now = at;
            if let Some(event) = self.planned[number].take() {
                self.happen(event);
            }
        }
        assert_eq!(register::check(&self.history), Ok(()));
        self
    }

    fn finish(&mut self) {
        let ids = self.wanted_ids();
        let has_recovered = self.wanted.iter().map(|host| &self.hosts[*host]).all(|host| {
            let applied = host.process.as_ref().map(|process| process.copy.applied());
            host.has_voters(&ids) && self.recovered_at.is_some_and(|index| applied >= Some(index))
        });
        if has_recovered {
            self.events.clear();
        } else {
            assert!(self.recovered_at.is_some() || self.now < END, "writes do not resume");
            assert!(self.now < END, "a replica does not catch up");
            self.plan(200 * MS, Event::Finish);
        }
    }

    pub(super) fn plan(&mut self, after: u64, event: Event) {
        self.events.push(Reverse((self.now + after, self.planned.len())));
        self.planned.push(Some(event));
    }

    pub(super) fn plan_within(&mut self, latest: u64, event: Event) {
        let after = self.random.next() % latest;
        self.plan(after, event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Start(host) => self.start(host),
            Event::Wake { host, life } => {
                if self.is_alive(host, life) {
                    self.plan(WAKE_EACH, Event::Wake { host, life });
                    self.work(host);
                }
            }
            Event::Written { host, life } if !self.is_alive(host, life) => {}
            Event::Written { host, life } if self.now < self.hosts[host].stands_until => {
                self.plan(WAKE_EACH, Event::Written { host, life });
            }
            Event::Written { host, .. } => self.written(host),
            Event::Deliver(message) => {
                let Some(host) = self.host_of(message.to) else { return };
                if self.allows(host, &message)
                    && let Some(process) = &mut self.hosts[host].process
                {
                    process.inbox.push(message);
                    self.work(host);
                }
            }
            Event::WriteTables(host) => {
                self.plan_within(2_000 * MS, Event::WriteTables(host));
                let disk = self.hosts[host].disk.clone();
                // After the faults, a snapshot would mask a failure to catch up from the log.
                if self.now < FAULTS_END {
                    disk.compact();
                }
                if let Some(process) = self.hosts[host].free(self.now) {
                    process.write_tables(&disk);
                }
            }
            Event::TablesSent(message) => {
                let Some(host) = self.host_of(message.from) else { return };
                match self.hosts[host].free(self.now) {
                    // The sender cannot know whether the snapshot was installed.
                    Some(process) => process.copy.tables_sent(message.to, self.random.once_in(2)),
                    None => self.plan(WAKE_EACH, Event::TablesSent(message)),
                }
            }
            Event::Client(client) => self.ask(client),
            Event::Fault => self.fault(),
            Event::Finish => self.finish(),
        }
    }

    /// The sorted ids of the desired replicas.
    pub(super) fn wanted_ids(&self) -> Vec<CopyId> {
        self.wanted.iter().map(|host| self.hosts[*host].id).collect()
    }

    /// Returns `None` if the replica's disk has been replaced.
    fn host_of(&self, id: CopyId) -> Option<usize> {
        self.hosts.iter().position(|host| host.id == id)
    }

    fn is_alive(&self, host: usize, life: u32) -> bool {
        self.hosts[host].process.is_some() && self.hosts[host].life == life
    }

    fn start(&mut self, host: usize) {
        if self.hosts[host].process.is_none() {
            self.disturb_write(host);
            match self.hosts[host].start(self.now) {
                Ok(()) => {
                    check_started(&self.hosts[host]);
                    self.plan(0, Event::Wake { host, life: self.hosts[host].life });
                }
                Err(error) => self.die(host, &error),
            }
        }
    }

    pub(super) fn stop(&mut self, host: usize) {
        let lost = self.hosts[host].stop();
        self.note(lost.into_iter().map(|asked| (asked, Answer::Unknown)).collect());
    }

    fn die(&mut self, host: usize, error: &io::Error) {
        assert_eq!(error.kind(), io::ErrorKind::Interrupted, "{error}");
        self.crash(host);
    }

    /// Gives the host an empty disk, and therefore a new replica id.
    pub(super) fn replace(&mut self, host: usize) {
        self.kill(host);
        let host = &mut self.hosts[host];
        (host.id, host.disk, host.may_have_forgotten) =
            (host.id + 1, new_disk(&self.profile), false);
    }

    /// Drops all in-flight messages from and to a replica.
    pub(super) fn drop_messages_of(&mut self, id: CopyId) {
        for event in &mut self.planned {
            event.take_if(|it| matches!(it, Event::Deliver(it) if it.from == id || it.to == id));
        }
        for process in self.hosts.iter_mut().filter_map(|host| host.process.as_mut()) {
            process.inbox.retain(|message| message.from != id);
        }
    }

    /// Whether the host may send or receive `message`, given that it may have lost entries.
    fn allows(&mut self, host: usize, message: &Message) -> bool {
        let Host { id, process: Some(process), may_have_forgotten: true, .. } = &self.hosts[host]
        else {
            return true;
        };
        let members = process.copy.members();
        let voters = members.voters.into_iter().chain(members.voters_outgoing);
        let voters = voters.filter(|voter| voter != id).collect();
        let logs = self.hosts.iter_mut().filter_map(|other| {
            other.free(self.now)?;
            Some((other.id, other.disk.last_entry()))
        });
        Amnesia { voters, logs: logs.collect() }.allows(message)
    }

    pub(super) fn hand_over(&mut self, host: usize, to: usize) {
        let to = self.hosts[to].id;
        if let Some(process) = self.hosts[host].free(self.now) {
            process.copy.hand_over(to);
            self.go_on(host);
        }
    }

    /// Processes the host's input, unless the host is paused or writing.
    fn work(&mut self, host: usize) {
        let (now, wanted) = (self.hosts[host].clock(self.now), self.wanted_ids());
        let Some(process) = self.hosts[host].free(self.now) else { return };
        if process.copy.has_caught_up() {
            self.hosts[host].may_have_forgotten = false;
        }
        match self.hosts[host].process.as_mut().unwrap().wake(now, &wanted) {
            Ok(()) => self.go_on(host),
            Err(LogFault::Forgotten) if self.profile.is_everysec => self.replace(host),
            Err(fault) => panic!("{fault}"),
        }
    }

    /// Completes the operations that are ready, and starts the next write.
    fn go_on(&mut self, host: usize) {
        let (now, life) = (self.hosts[host].clock(self.now), self.hosts[host].life);
        let Some(process) = &mut self.hosts[host].process else { return };
        let answers = process.answer(now);
        let messages = process.begin_write(now);
        let (asks, writes) = (process.copy.leads() && !messages.is_empty(), process.is_writing());
        if writes {
            let is_slow = self.now < FAULTS_END && self.random.once_in(300);
            let longest = if is_slow { 3_000 * MS } else { 2 * MS };
            self.plan_within(longest, Event::Written { host, life });
        }
        if let Some(lasts) = self.stops_after_question.take_if(|_| asks) {
            self.hosts[host].stands_until = (self.now + lasts).min(FAULTS_END);
        }
        self.invariants.check_leaders(&self.hosts, self.now);
        self.send(host, messages);
        self.note(answers);
    }

    fn written(&mut self, host: usize) {
        self.disturb_write(host);
        let now = self.hosts[host].clock(self.now);
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_filled = process.is_filled();
        let written = process.end_write(now);
        self.invariants.check_applied(std::mem::take(&mut process.applied));
        match written {
            Ok(_) if is_filled => {
                self.n_filled += 1;
                self.stop(host);
                self.start(host);
            }
            Ok((messages, answers)) => {
                self.send(host, messages);
                self.note(answers);
                self.work(host);
            }
            Err(error) => self.die(host, &error),
        }
    }

    fn send(&mut self, host: usize, messages: Vec<Message>) {
        self.disturb_election(host, &messages);
        for message in messages {
            check_sent(&message, &self.hosts[host], self.profile.is_everysec);
            self.invariants.check_promise(&message, self.now);
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.plan(1_000 * MS, Event::TablesSent(message.clone()));
            }
            if let Some(to) = self.host_of(message.to)
                && self.allows(host, &message)
            {
                for delay in self.network.delays((host, to), self.now, &mut self.random) {
                    self.plan(delay, Event::Deliver(message.clone()));
                }
            }
        }
    }

    fn ask(&mut self, client: usize) {
        self.plan_within(60 * MS, Event::Client(client));
        if let Some((_, since)) = self.asking[client] {
            if self.now < since + PATIENCE {
                return;
            }
            self.asking[client] = None;
        }
        let leads =
            |host: &usize| self.hosts[*host].free(self.now).is_some_and(|it| it.copy.leads());
        let leaders: Vec<_> = (0..N_HOSTS).filter(leads).collect();
        if leaders.is_empty() {
            return;
        }
        // Two replicas may both consider themselves the leader.
        let host = *self.random.one_of(&leaders);
        let (asked, now) = (self.history.len(), self.hosts[host].clock(self.now));
        let rarity = if self.now < FAULTS_END { self.profile.n_operations_per_write } else { 2 };
        let writes = self.random.once_in(rarity);
        let value = asked as u64 + 1;
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_taken = if writes { process.write(value, asked) } else { process.read(asked, now) };
        if is_taken {
            let action = if writes { Action::Uncertain(value) } else { UNREAD };
            self.history.push(Operation { action, called: self.time(), answered: u64::MAX });
            self.asking[client] = Some((asked, self.now));
            self.go_on(host);
        }
    }

    /// A history timestamp that is later than all earlier events.
    fn time(&self) -> u64 {
        self.now * TIME_SCALE + self.planned.len() as u64 + self.history.len() as u64
    }

    fn note(&mut self, answers: Answers) {
        let answered = self.time();
        for (asked, answer) in answers {
            let operation = &mut self.history[asked];
            let writes = matches!(operation.action, Action::Uncertain(_));
            match answer {
                Answer::Done(value) if writes => {
                    (operation.action, operation.answered) = (Action::Write(value), answered);
                    if operation.called > FAULTS_END * TIME_SCALE {
                        self.recovered_at.get_or_insert(self.invariants.last_applied());
                    }
                }
                Answer::Done(value) => {
                    (operation.action, operation.answered) = (Action::Read(value), answered);
                }
                Answer::Refused => operation.action = Action::Refused(asked as u64 + 1),
                Answer::Unknown => {}
            }
            for asking in &mut self.asking {
                asking.take_if(|(number, _)| *number == asked);
            }
        }
    }
}
