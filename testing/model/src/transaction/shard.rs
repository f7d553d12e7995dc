//! Pure. The leader of a shard: a real participant, and a log whose end a failover can lose.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use commands::{Entry, Growth};
use planted::Bug;
use ring::Point;
use store::{Kind, RecordKey, TransactionRecord};
use transactions::{
    Admission, Fetched, Grant, Limits, Lock, LockMode, Participant, Request, Response, StepError,
    Stored, Ticket, TransactionId, Wait, Write,
};

use super::history::{Cell, Cells, N_KEYS, live};

/// The first and the last key share a slot.
pub(super) const N_SLOTS: usize = N_KEYS - 1;
const SLOT_SHIFT: u32 = 120;
/// Small enough that some attempts do not fit.
const LIMITS: Limits = Limits { lock_bytes: 16 * transactions::LOCK_BYTES, intent_bytes: 1_500 };

pub(super) const fn point(key: usize) -> Point {
    Point(((key % N_SLOTS) as u128) << SLOT_SHIFT | key as u128)
}

pub(super) const fn slot_number(point: Point) -> usize {
    (point.0 >> SLOT_SHIFT) as usize
}

pub(super) fn record_key(key: usize) -> RecordKey {
    RecordKey::with_point(point(key), &[key as u8])
}

fn key_number(key: &RecordKey) -> usize {
    key.key()[0].into()
}

fn cells_of(writes: Vec<(RecordKey, Write)>) -> Cells {
    let cells = writes.into_iter().map(|(key, write)| match write {
        Write::Put { mut value, expiry_ms, .. } => {
            (key_number(&key), Some(Cell { writer: value.bytes.get_u64(), expiry_ms }))
        }
        _ => (key_number(&key), None),
    });
    cells.collect()
}

pub(super) const fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) values: [Option<Cell>; N_KEYS],
    pub(super) records: BTreeMap<TransactionRecord, Bytes>,
    /// The operations that have committed here. Only the checker reads this.
    pub(super) committed: BTreeSet<u64>,
}

impl Disk {
    /// The writes of each intent, with the ID of its attempt.
    pub(super) fn intents(&self) -> impl Iterator<Item = (u64, Cells)> {
        self.records.iter().filter_map(|(record, value)| match Stored::decode(value)? {
            Stored::Intent { writes, .. } => Some((record.id, cells_of(writes))),
            Stored::Decision(_) => None,
        })
    }
}

pub(super) struct Shard {
    pub(super) participant: Participant<u64>,
    pub(super) disk: Disk,
    /// The state before each batch that is not durable yet.
    undo: Vec<Disk>,
    pub(super) last_batch: u64,
    /// The batch that has last written each key.
    pub(super) written_in: [u64; N_KEYS],
    pub(super) is_full: bool,
}

impl Shard {
    pub(super) fn new(disk: Disk, now: Duration) -> Self {
        let mut shard = Self {
            participant: Participant::new(LIMITS),
            disk,
            undo: Vec::new(),
            last_batch: 0,
            written_in: [0; N_KEYS],
            is_full: false,
        };
        shard.load(now);
        shard
    }

    fn load(&mut self, now: Duration) {
        if !planted::is(Bug::IntentsNotLoaded) {
            for (record, value) in &self.disk.records {
                self.participant.load(*record, Some(value.clone()), now);
            }
        }
    }

    pub(super) fn is_durable(&self, batch: u64) -> bool {
        batch + self.undo.len() as u64 <= self.last_batch
    }

    pub(super) fn sync(&mut self) {
        self.undo.clear();
    }

    /// Starts a new leader, which has at most `n_kept` of the batches that were not durable.
    pub(super) fn fail_over(&mut self, n_kept: usize, now: Duration) {
        *self = Self::new(self.undo.get(n_kept).unwrap_or(&self.disk).clone(), now);
    }

    /// Moves a slot between two shards that have just synced.
    pub(super) fn hand_off(&mut self, slot: usize, target: &mut Self, now: Duration) {
        let covers = |point| slot_number(point) == slot;
        self.participant.revoke(covers);
        self.participant.unload(covers);
        target.disk.records.extend(self.disk.records.extract_if(.., |it, _| covers(it.slot)));
        for key in (0..N_KEYS).filter(|key| covers(point(*key))) {
            target.disk.values[key] = self.disk.values[key].take();
        }
        target.load(now);
    }

    /// Starts a batch with these writes, which may commit an operation.
    pub(super) fn write(&mut self, writes: &Cells, commits: Option<u64>) {
        self.undo.push(self.disk.clone());
        self.last_batch += 1;
        self.disk.committed.extend(commits);
        for (&key, &cell) in writes {
            self.disk.values[key] = cell;
            self.written_in[key] = self.last_batch;
            self.participant.note_written(point(key), None);
        }
    }

    pub(super) fn flush(&mut self, id: u64, removals: &Cells) {
        self.write(removals, Some(id));
        if !planted::is(Bug::FlushIgnoresLocks) {
            self.participant.revoke(|_| true);
            self.disk.records.extend(self.participant.flush_intents(|_| true));
        }
    }

    /// Executes a step. Returns its response, and the batch for which that must wait.
    pub(super) fn serve(
        &mut self,
        id: TransactionId,
        request: Request,
        fresh: Ticket,
        now: Duration,
    ) -> Result<(Response, u64), StepError> {
        if let Request::Lock(lock) = &request {
            let response = match self.participant.lock(id, lock, id.0, fresh, now)? {
                Admission::Granted(ticket) => self.fetch(id, lock, ticket, millis(now)),
                Admission::Queued(point) => Response::Queued(Some(point)),
                Admission::Revoked => Response::Revoked,
            };
            return Ok((response, 0));
        }
        let commits = matches!(request, Request::Commit { .. }).then_some(id.0);
        let effects = self.participant.step(id, request, now, millis(now))?;
        let writes = cells_of(effects.writes);
        if !writes.is_empty() || !effects.records.is_empty() {
            self.write(&writes, commits);
        }
        for (record, value) in effects.records {
            match value {
                Some(value) => self.disk.records.insert(record, value),
                None => self.disk.records.remove(&record),
            };
        }
        let batch = match effects.wait {
            Wait::Fetched(batch) => batch,
            Wait::Durable | Wait::Lazy if planted::is(Bug::StepBeforeDurable) => 0,
            Wait::Committed | Wait::Durable | Wait::Lazy => self.last_batch,
        };
        Ok((effects.response, batch))
    }

    /// Reports the writer of each value as its version.
    fn fetch(&mut self, id: TransactionId, lock: &Lock, ticket: Ticket, now_ms: u64) -> Response {
        let records = lock.keys.iter().map(|(key, _)| {
            let key = key_number(key);
            let cell = live(self.disk.values[key], now_ms);
            let expiry_ms = cell.and_then(|cell| cell.expiry_ms);
            let visible = expiry_ms.filter(|_| lock.mode_of(point(key)) != LockMode::Exclusive);
            self.participant.note_fetched(id, self.written_in[key], visible);
            cell.map_or(Fetched::Missing, |Cell { writer: version, .. }| {
                Fetched::Whole(Entry {
                    kind: Kind::String,
                    value: Bytes::new(),
                    expiry_ms,
                    version,
                })
            })
        });
        Response::Granted(Grant {
            notified_classes: Default::default(),
            ticket,
            now_micros: now_ms * 1_000,
            max_growth: Growth::Data,
            records: records.collect(),
            versions: Vec::new(),
            pages: Vec::new(),
            answers: Vec::new(),
        })
    }
}
