//! Time, the network, clients, and everything that goes wrong.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use judge::random::Random;
use judge::register::{self, Action, Operation};
use raft::eraftpb::{Message, MessageType};

use super::disk::Disk;
use super::host::{Answer, Asked, Host};
use crate::{CopyId, decode_message, encode_message};

const GROUP: [CopyId; 3] = [1, 2, 3];
const N_CLIENTS: usize = 4;
const MS: u64 = 1_000;
/// Until then things go wrong.
const FAULTS_END: u64 = 20_000 * MS;
/// By then everybody has an answer again, and all copies agree.
const END: u64 = FAULTS_END + 10_000 * MS;
/// How often a host looks at its clock.
const WAKE_EACH: u64 = 50 * MS;
/// How long a client waits for an answer.
const PATIENCE: u64 = 1_500 * MS;

/// A read without an answer, which says nothing.
const UNREAD: Action = Action::Refused(u64::MAX);

#[derive(Debug)]
enum Event {
    /// A process notes the time.
    Wake {
        host: usize,
        life: u32,
    },
    Deliver(Message),
    /// The disk of a process has done its work.
    Written {
        host: usize,
        life: u32,
    },
    /// A client looks for an answer, or asks for something new.
    Client(usize),
    Start(usize),
    /// A host writes tables, so that its log becomes shorter.
    WriteTables(usize),
    /// By now tables that were sent have arrived, or never will.
    TablesSent(Message),
    Fault,
}

/// All times are in microseconds.
pub(super) struct World {
    now: u64,
    random: Random,
    events: BinaryHeap<Reverse<(u64, usize)>>,
    /// By their numbers.
    planned: Vec<Option<Event>>,
    hosts: Vec<Host>,
    /// That there have been.
    n_disks: CopyId,
    /// Copies that got the tables of another one.
    pub(super) n_filled: usize,
    /// A host that others do not reach until then.
    cut_off: (usize, u64),
    /// A leader stands still for so long once it has asked something of the others.
    stops_after_question: Option<u64>,
    /// The operation of each client, and since when.
    asking: [Option<(Asked, u64)>; N_CLIENTS],
    pub(super) history: Vec<Operation>,
    /// Whether the last write was acknowledged after all faults.
    n_late_writes: usize,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed + 1);
        let hosts = GROUP.map(|id| Host::new(id, Disk::new(&GROUP), &mut random)).into();
        let mut world = Self {
            now: 1,
            random,
            events: BinaryHeap::new(),
            planned: Vec::new(),
            hosts,
            n_disks: GROUP.len() as CopyId,
            n_filled: 0,
            cut_off: (0, 0),
            stops_after_question: None,
            asking: [None; N_CLIENTS],
            history: Vec::new(),
            n_late_writes: 0,
        };
        for host in 0..GROUP.len() {
            world.plan(0, Event::Start(host));
            world.plan_within(2_000 * MS, Event::WriteTables(host));
        }
        (0..N_CLIENTS).for_each(|client| world.plan(0, Event::Client(client)));
        world.plan(3_000 * MS, Event::Fault);
        world
    }

    /// Why what happened must not happen.
    pub(super) fn run(&mut self) -> Result<(), String> {
        while self.now < END
            && let Some(Reverse((at, number))) = self.events.pop()
        {
            self.now = at;
            if let Some(event) = self.planned[number].take() {
                self.happen(event);
            }
        }
        register::check(&self.history)?;
        if self.n_late_writes == 0 {
            return Err("nothing is written after all faults".to_owned());
        }
        let copies = self.copies();
        let processes = self.hosts.iter().filter_map(|host| host.process.as_ref());
        if !processes.into_iter().any(|process| process.leads_all(&copies)) {
            return Err("the group is not whole again".to_owned());
        }
        let logs = self.hosts.iter().flat_map(|host| host.disk.committed());
        let mut agreed = BTreeMap::new();
        for entry in logs {
            if *agreed.entry(entry.index).or_insert_with(|| entry.clone()) != entry {
                return Err(format!("copies differ at {}", entry.index));
            }
        }
        Ok(())
    }

    fn plan(&mut self, after: u64, event: Event) {
        self.events.push(Reverse((self.now + after, self.planned.len())));
        self.planned.push(Some(event));
    }

    fn plan_within(&mut self, latest: u64, event: Event) {
        let after = self.random.next() % latest;
        self.plan(after, event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Start(host) => {
                if self.hosts[host].process.is_none() {
                    self.hosts[host].start(self.now);
                    self.plan(0, Event::Wake { host, life: self.hosts[host].life });
                }
            }
            Event::Wake { host, life } => {
                if self.is_alive(host, life) && !self.stands(host, Event::Wake { host, life }) {
                    self.work(host);
                    self.plan(WAKE_EACH, Event::Wake { host, life });
                }
            }
            Event::Written { host, life } => {
                if self.is_alive(host, life) && !self.stands(host, Event::Written { host, life }) {
                    self.written(host);
                }
            }
            Event::Deliver(message) => {
                let Some(host) = self.host_of(message.to) else { return };
                if let Some(process) = &mut self.hosts[host].process {
                    process.inbox.push(message);
                    self.work(host);
                }
            }
            Event::WriteTables(host) => {
                self.plan_within(2_000 * MS, Event::WriteTables(host));
                let Host { disk, process, .. } = &self.hosts[host];
                if let Some(process) = process.as_ref().filter(|process| !process.is_writing()) {
                    process.write_tables(disk);
                }
            }
            Event::TablesSent(message) => {
                let Some(host) = self.host_of(message.from) else { return };
                let process = self.hosts[host].process.as_mut().filter(|it| !it.is_writing());
                match process {
                    Some(process) => process.tables_lost(message.to),
                    None => self.plan(MS, Event::TablesSent(message)),
                }
            }
            Event::Client(client) => self.ask(client),
            Event::Fault => self.fault(),
        }
    }

    fn copies(&self) -> Vec<CopyId> {
        self.hosts.iter().map(|host| host.id).collect()
    }

    /// `None` where the disk of that copy is gone.
    fn host_of(&self, id: CopyId) -> Option<usize> {
        self.hosts.iter().position(|host| host.id == id)
    }

    fn is_alive(&self, host: usize, life: u32) -> bool {
        self.hosts[host].process.is_some() && self.hosts[host].life == life
    }

    /// Puts an event off while its host stands still.
    fn stands(&mut self, host: usize, event: Event) -> bool {
        let rest = self.hosts[host].stands_until.saturating_sub(self.now);
        if rest > 0 {
            self.plan(rest, event);
        }
        rest > 0
    }

    /// A host that is neither standing still nor writing takes in what there is.
    fn work(&mut self, host: usize) {
        let (now, copies) = (self.hosts[host].clock(self.now), self.copies());
        let is_free = self.hosts[host].stands_until <= self.now;
        let Some(process) = &mut self.hosts[host].process else { return };
        if is_free && !process.is_writing() {
            process.wake(now, &copies);
            self.go_on(host);
        }
    }

    /// Answers what can be answered, and begins the next write.
    fn go_on(&mut self, host: usize) {
        let (now, life) = (self.hosts[host].clock(self.now), self.hosts[host].life);
        let Some(process) = &mut self.hosts[host].process else { return };
        let answers = process.answer(now);
        let messages = process.begin_write(now);
        let (asks, writes) = (process.leads() && !messages.is_empty(), process.is_writing());
        if writes {
            let is_slow = self.now < FAULTS_END && self.random.once_in(300);
            let longest = if is_slow { 3_000 * MS } else { 2 * MS };
            self.plan_within(longest, Event::Written { host, life });
        }
        if let Some(lasts) = self.stops_after_question.take_if(|_| asks) {
            self.hosts[host].stands_until = (self.now + lasts).min(FAULTS_END);
        }
        self.send(messages);
        self.note(answers);
    }

    fn written(&mut self, host: usize) {
        let now = self.hosts[host].clock(self.now);
        let Some(process) = &mut self.hosts[host].process else { return };
        self.n_filled += usize::from(process.is_filled());
        let (messages, answers) = process.end_write(now);
        self.send(messages);
        self.note(answers);
        self.work(host);
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            assert_eq!(decode_message(encode_message(&message).into()).as_ref(), Ok(&message));
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.plan(1_000 * MS, Event::TablesSent(message.clone()));
            }
            let (host, until) = self.cut_off;
            let ends = [message.from, message.to].map(|id| self.host_of(id));
            let has_faults = self.now < FAULTS_END;
            if self.now < until && ends.contains(&Some(host))
                || has_faults && self.random.once_in(50)
            {
                continue;
            }
            let is_late = has_faults && self.random.once_in(30);
            let latest = if is_late { 3_000 * MS } else { 5 * MS };
            self.plan_within(latest, Event::Deliver(message));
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
        let leaders = (0..self.hosts.len()).filter(|host| {
            let host = &self.hosts[*host];
            host.stands_until <= self.now
                && host.process.as_ref().is_some_and(|it| it.leads() && !it.is_writing())
        });
        let leaders: Vec<_> = leaders.collect();
        if leaders.is_empty() {
            return;
        }
        // There may be two that think so.
        let host = *self.random.one_of(&leaders);
        let (asked, now) = (self.history.len(), self.hosts[host].clock(self.now));
        let writes = self.random.once_in(2);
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

    /// Later than all that happened before.
    fn time(&self) -> u64 {
        self.now * 1_000_000 + self.planned.len() as u64 + self.history.len() as u64
    }

    fn note(&mut self, answers: Vec<(Asked, Answer)>) {
        let answered = self.time();
        for (asked, answer) in answers {
            let operation = &mut self.history[asked];
            let writes = matches!(operation.action, Action::Uncertain(_));
            match answer {
                Answer::Done(value) if writes => {
                    (operation.action, operation.answered) = (Action::Write(value), answered);
                    self.n_late_writes += usize::from(self.now > FAULTS_END);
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

    /// It is there again when that time is over, or much sooner.
    fn kill(&mut self, host: usize, lasts: u64) {
        let lost = self.hosts[host].kill(&mut self.random);
        self.note(lost.into_iter().map(|asked| (asked, Answer::Unknown)).collect());
        let is_quick = self.random.once_in(2);
        self.plan(if is_quick { lasts / 50 } else { lasts }, Event::Start(host));
    }

    fn fault(&mut self) {
        if self.now >= FAULTS_END {
            return;
        }
        self.plan_within(2_500 * MS, Event::Fault);
        let host = self.random.below(3) as usize;
        let lasts = self.random.next() % (4_000 * MS);
        match self.random.below(6) {
            0 => self.kill(host, lasts),
            1 => self.hosts[host].stands_until = (self.now + lasts).min(FAULTS_END),
            2 => self.cut_off = (host, (self.now + lasts).min(FAULTS_END)),
            3 => self.stops_after_question = Some(lasts),
            4 => {
                // Of two disks that are lost nobody could make the third.
                let copies = self.copies();
                let is_whole = |host: &Host| {
                    host.process.as_ref().is_some_and(|process| process.leads_all(&copies))
                };
                if self.hosts.iter().any(is_whole) {
                    self.kill(host, lasts);
                    self.n_disks += 1;
                    (self.hosts[host].id, self.hosts[host].disk) =
                        (self.n_disks, Disk::new(&GROUP));
                }
            }
            _ => {
                let to = self.hosts[self.random.below(3) as usize].id;
                let is_free = self.hosts[host].stands_until <= self.now;
                let process = self.hosts[host].process.as_mut().filter(|it| !it.is_writing());
                if let Some(process) = process.filter(|_| is_free) {
                    process.hand_over(to);
                    self.go_on(host);
                    // It hears nothing of what comes of that.
                    self.cut_off = (host, (self.now + lasts).min(FAULTS_END));
                }
            }
        }
    }
}
