//! A host with one copy and the register that it keeps. Its clock runs by itself, it may stand
//! still, and what it has in memory goes with its process.

use std::time::Duration;

use judge::random::Random;
use raft::eraftpb::{Entry, Message};

use super::disk::{self, Disk};
use crate::{CopyId, Proposed, ServerCopy, Writing};

/// The number of an operation in the history.
pub(super) type Asked = usize;

/// What came of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// A write is committed, or a read found this value.
    Done(u64),
    /// A write has lost its place to another one, for ever.
    Refused,
    /// This host does not lead any more, and knows no more.
    Unknown,
}

pub(super) struct Host {
    /// That of its disk.
    pub(super) id: CopyId,
    pub(super) disk: Disk,
    /// Of what clocks of others count, a millionth each.
    clock_rate: u64,
    /// `None` while it is down.
    pub(super) process: Option<Process>,
    /// How often it was started.
    pub(super) life: u32,
    /// It does nothing until then, whoever waits.
    pub(super) stands_until: u64,
}

pub(super) struct Process {
    copy: ServerCopy<Disk>,
    writing: Option<Writing>,
    pub(super) inbox: Vec<Message>,
    value: u64,
    writes: Vec<(Proposed, Asked)>,
    reads: Vec<(Duration, Asked)>,
}

impl Host {
    pub(super) fn new(id: CopyId, disk: Disk, random: &mut Random) -> Self {
        // Up to a tenth apart.
        let clock_rate = 950_000 + u64::from(random.below(100_001));
        Self { id, disk, clock_rate, process: None, life: 0, stands_until: 0 }
    }

    pub(super) fn clock(&self, now: u64) -> Duration {
        Duration::from_micros(now * self.clock_rate / 1_000_000)
    }

    pub(super) fn start(&mut self, now: u64) {
        let started = ServerCopy::start(self.id, self.disk.clone(), self.clock(now));
        let (copy, committed) = started.unwrap();
        let (writes, reads) = (Vec::new(), Vec::new());
        let (writing, inbox) = (None, Vec::new());
        let value = self.disk.value();
        let mut process = Process { copy, writing, inbox, value, writes, reads };
        committed.iter().for_each(|entry| process.apply(entry, &mut Vec::new()));
        self.process = Some(process);
        self.life += 1;
    }

    /// Ends the process in the middle of whatever it does. Gives what nobody will answer.
    pub(super) fn kill(&mut self, random: &mut Random) -> Vec<Asked> {
        let Some(process) = self.process.take() else { return Vec::new() };
        if let Some(writing) = &process.writing {
            self.disk.tear(&writing.write, random);
        }
        let writes = process.writes.into_iter().map(|(_, asked)| asked);
        writes.chain(process.reads.into_iter().map(|(_, asked)| asked)).collect()
    }
}

impl Process {
    pub(super) fn leads(&self) -> bool {
        self.copy.leads()
    }

    pub(super) const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether what it writes are the tables of another copy.
    pub(super) fn is_filled(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| writing.write.tables.is_some())
    }

    /// Takes what came meanwhile, and notes the time. These are the copies that there are.
    pub(super) fn wake(&mut self, now: Duration, copies: &[CopyId]) {
        for message in std::mem::take(&mut self.inbox) {
            self.copy.receive(message, now).unwrap();
        }
        self.copy.tick(now);
        self.copy.settle(copies);
    }

    /// Whether it leads these copies and no others.
    pub(super) fn leads_all(&self, copies: &[CopyId]) -> bool {
        let voters = self.copy.voters();
        self.leads() && copies.iter().all(|id| voters.contains(id))
    }

    /// Whether it is taken.
    pub(super) fn write(&mut self, value: u64, asked: Asked) -> bool {
        let proposed = self.copy.propose(value.to_be_bytes().to_vec());
        self.writes.extend(proposed.map(|proposed| (proposed, asked)));
        proposed.is_some()
    }

    pub(super) fn read(&mut self, asked: Asked, now: Duration) -> bool {
        let leads = self.leads();
        if leads {
            self.reads.push((now, asked));
            if !self.copy.may_answer(now, now) {
                self.copy.confirm(now);
            }
        }
        leads
    }

    pub(super) fn write_tables(&self, disk: &Disk) {
        disk.write_tables(self.value, self.copy.applied(), self.copy.members());
    }

    pub(super) fn tables_lost(&mut self, to: CopyId) {
        self.copy.tables_sent(to, false);
    }

    pub(super) fn hand_over(&mut self, to: CopyId) {
        self.copy.hand_over(to);
    }

    /// Begins to write, if there is anything. Gives what is sent at once.
    pub(super) fn begin_write(&mut self, now: Duration) -> Vec<Message> {
        let (writing, messages) = self.copy.begin_write().unzip();
        self.writing = writing.or(self.writing.take());
        self.copy.pace(messages.unwrap_or_default(), now)
    }

    /// The disk has done its work.
    pub(super) fn end_write(&mut self, now: Duration) -> (Vec<Message>, Vec<(Asked, Answer)>) {
        let Some(writing) = self.writing.take() else { return (Vec::new(), Vec::new()) };
        if let Some(tables) = &writing.write.tables {
            self.value = disk::value(tables);
        }
        let (messages, committed) = self.copy.end_write(writing, now).unwrap();
        let mut answers = Vec::new();
        for entry in &committed {
            self.apply(entry, &mut answers);
        }
        (self.copy.pace(messages, now), answers)
    }

    fn apply(&mut self, entry: &Entry, answers: &mut Vec<(Asked, Answer)>) {
        if let Ok(value) = entry.data[..].try_into() {
            self.value = u64::from_be_bytes(value);
        }
        self.writes.retain(|(proposed, asked)| {
            if proposed.index == entry.index {
                let is_it = proposed.term == entry.term;
                answers
                    .push((*asked, if is_it { Answer::Done(self.value) } else { Answer::Refused }));
            }
            proposed.index != entry.index
        });
    }

    /// What can be answered by now without a write.
    pub(super) fn answer(&mut self, now: Duration) -> Vec<(Asked, Answer)> {
        if !self.leads() {
            let writes = self.writes.drain(..).map(|(_, asked)| asked);
            let reads = self.reads.drain(..).map(|(_, asked)| asked);
            return writes.chain(reads).map(|asked| (asked, Answer::Unknown)).collect();
        }
        let (copy, value) = (&self.copy, self.value);
        let answered = self.reads.extract_if(.., |(came, _)| copy.may_answer(*came, now));
        answered.map(|(_, asked)| (asked, Answer::Done(value))).collect()
    }
}
