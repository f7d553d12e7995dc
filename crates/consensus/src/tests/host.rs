//! A simulated host that runs one replica of a register. Its clock drifts, it can be paused, and
//! its memory is lost when its process stops.

use std::io;
use std::time::Duration;

use judge::random::Random;
use raft::eraftpb::{Entry, EntryType, Message};

use super::disk::Disk;
use crate::{CopyId, LogFault, Proposed, ServerCopy, StartError, Writing};

/// The rate of the slowest clock, in millionths of real time.
pub(super) const MIN_CLOCK_RATE: u64 = 950_000;

/// The index of an operation in the history.
pub(super) type Asked = usize;

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The write was committed, or the read returned this value.
    Done(u64),
    /// The write was overwritten by another leader's entry and will never commit.
    Refused,
    /// The host lost leadership or stopped, so the outcome is unknown.
    Unknown,
}

pub(super) type Answers = Vec<(Asked, Answer)>;

pub(super) struct Host {
    /// The replica id that belongs to the disk.
    pub(super) id: CopyId,
    pub(super) disk: Disk,
    /// In millionths of real time.
    clock_rate: u64,
    /// `None` while the host is down.
    pub(super) process: Option<Process>,
    /// How many times the process has started.
    pub(super) life: u32,
    /// The host is paused until this time.
    pub(super) stands_until: u64,
    /// Set from a power cut under `everysec` until the replica has caught up.
    pub(super) may_have_forgotten: bool,
}

pub(super) struct Process {
    pub(super) copy: ServerCopy<Disk>,
    writing: Option<Writing>,
    pub(super) inbox: Vec<Message>,
    /// Applied entries that have not yet been checked against the invariants.
    pub(super) applied: Vec<Entry>,
    value: u64,
    writes: Vec<(Proposed, Asked)>,
    reads: Vec<(Duration, Asked)>,
}

impl Host {
    pub(super) fn new(id: CopyId, disk: Disk, random: &mut Random) -> Self {
        // Clock rates differ by up to 10%.
        let clock_rate = MIN_CLOCK_RATE + u64::from(random.below(100_001));
        Self {
            id,
            disk,
            clock_rate,
            process: None,
            life: 0,
            stands_until: 0,
            may_have_forgotten: false,
        }
    }

    pub(super) fn clock(&self, now: u64) -> Duration {
        Duration::from_micros(now * self.clock_rate / 1_000_000)
    }

    /// Starts the process. Fails if it crashes during one of its startup writes.
    pub(super) fn start(&mut self, now: u64) -> io::Result<()> {
        let (copy, committed) = match ServerCopy::start(self.id, self.disk.open(), self.clock(now))
        {
            Err(StartError::Write(error)) => return Err(error),
            started => started.unwrap(),
        };
        let (writing, inbox, applied, writes, reads) = Default::default();
        let value = self.disk.value();
        let mut process = Process { copy, writing, inbox, applied, value, writes, reads };
        committed.into_iter().for_each(|entry| process.apply(entry, &mut Vec::new()));
        self.process = Some(process);
        self.life += 1;
        Ok(())
    }

    /// Stops the process and returns the operations that were in flight.
    pub(super) fn stop(&mut self) -> Vec<Asked> {
        self.disk.crash_after(None);
        let Some(process) = self.process.take() else { return Vec::new() };
        let writes = process.writes.into_iter().map(|(_, asked)| asked);
        writes.chain(process.reads.into_iter().map(|(_, asked)| asked)).collect()
    }

    /// Returns the process, unless it is down, paused or blocked on the disk.
    pub(super) fn free(&mut self, now: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| self.stands_until <= now && !process.is_writing())
    }

    /// Returns the replica if it considers itself the leader.
    pub(super) fn leader(&self) -> Option<&ServerCopy<Disk>> {
        self.process.as_ref().map(|process| &process.copy).filter(|copy| copy.leads())
    }

    /// Whether the replica is running and has exactly these voters. `ids` must be sorted.
    pub(super) fn has_voters(&self, ids: &[CopyId]) -> bool {
        self.process.as_ref().is_some_and(|process| process.copy.voters() == ids)
    }

    /// Whether the pending write does more than append normal entries to the end of the log.
    pub(super) fn has_unusual_write(&self) -> bool {
        let writing = self.process.as_ref().and_then(|process| process.writing.as_ref());
        writing.is_some_and(|Writing { write, .. }| {
            let last = self.disk.last_entry().1;
            let is_unusual =
                |it: &Entry| it.index <= last || it.entry_type != EntryType::EntryNormal;
            write.state.is_some() || write.tables.is_some() || write.entries.iter().any(is_unusual)
        })
    }
}

impl Process {
    pub(super) const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether the pending write installs a snapshot.
    pub(super) fn is_filled(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| writing.write.tables.is_some())
    }

    /// Processes queued messages, ticks, and drives the membership towards the desired replicas.
    pub(super) fn wake(&mut self, now: Duration, wanted: &[CopyId]) -> Result<(), LogFault> {
        for message in std::mem::take(&mut self.inbox) {
            self.copy.receive(message, now)?;
        }
        self.copy.tick(now);
        if wanted.contains(&self.copy.id()) {
            self.copy.settle(wanted);
        } else if self.copy.leads() {
            let mut followers = self.copy.followers(now).into_iter();
            match followers
                .find(|it| it.votes && it.complete_for.is_some() && wanted.contains(&it.id))
            {
                Some(successor) => self.copy.hand_over(successor.id),
                None => self.copy.settle(&[wanted, &[self.copy.id()]].concat()),
            }
        }
        Ok(())
    }

    /// Proposes a write, and returns whether the proposal was accepted.
    pub(super) fn write(&mut self, value: u64, asked: Asked) -> bool {
        let proposed = self.copy.propose(value.to_be_bytes().to_vec());
        self.writes.extend(proposed.map(|proposed| (proposed, asked)));
        proposed.is_some()
    }

    pub(super) fn read(&mut self, asked: Asked, now: Duration) -> bool {
        let leads = self.copy.leads();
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

    /// Starts the next write, if any, and returns the messages to send immediately.
    pub(super) fn begin_write(&mut self, now: Duration) -> Vec<Message> {
        let (writing, messages) = self.copy.begin_write().unzip();
        self.writing = writing.or(self.writing.take());
        self.copy.pace(messages.unwrap_or_default(), now)
    }

    /// Completes the write, unless the process crashes. A snapshot requires a restart afterwards.
    pub(super) fn end_write(&mut self, now: Duration) -> io::Result<(Vec<Message>, Answers)> {
        let (writing, mut answers) = (self.writing.take().unwrap(), Vec::new());
        if writing.write.tables.is_some() {
            return writing.write.store(self.copy.log()).map(|()| (Vec::new(), answers));
        }
        let (messages, committed) = self.copy.end_write(writing, now)?;
        committed.into_iter().for_each(|entry| self.apply(entry, &mut answers));
        Ok((self.copy.pace(messages, now), answers))
    }

    fn apply(&mut self, entry: Entry, answers: &mut Answers) {
        if entry.entry_type == EntryType::EntryNormal
            && let Ok(value) = entry.data[..].try_into()
        {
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
        self.applied.push(entry);
    }

    /// Returns the results that are available without a disk write.
    pub(super) fn answer(&mut self, now: Duration) -> Answers {
        if !self.copy.leads() {
            let writes = self.writes.drain(..).map(|(_, asked)| asked);
            let reads = self.reads.drain(..).map(|(_, asked)| asked);
            return writes.chain(reads).map(|asked| (asked, Answer::Unknown)).collect();
        }
        let (copy, value) = (&self.copy, self.value);
        let answered = self.reads.extract_if(.., |(came, _)| copy.may_answer(*came, now));
        answered.map(|(_, asked)| (asked, Answer::Done(value))).collect()
    }
}
