//! Shell. Runs one chunk of a cluster-wide command: bounded work within a single served range.

use bytes::Bytes;
use commands::{Failure, Keyspace as _, Piece, PieceKind, Session};
use resp::redis::DATABASES;
use ring::{HashTags, Point, RingRange};
use shard_api::router_protocol::Refusal;
use store::{BatchNo, RecordHead, StoreError};

use super::check::check_marked;
use super::keys::check_captures;
use super::{Blocked, Executor, Verdict};

/// Maximum records examined per chunk, whatever limit was requested: a few milliseconds of work.
pub(super) const MAX_PIECE_RECORDS: usize = 2_048;
/// A chunk also ends after examining this many bytes of records.
const MAX_PIECE_BYTES: usize = 16 << 20;

/// The result of a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PieceDone {
    /// Where to continue, or `None` if the requested range is finished.
    pub(crate) next: Option<Point>,
    /// Whether `next` lies inside the served range. Its lower 64 bits are then zero.
    pub(crate) is_partial: bool,
    /// How many live keys were counted, found or removed.
    pub(crate) n_keys: u64,
    /// The matching keys, if the chunk lists keys.
    pub(crate) keys: Vec<Bytes>,
    /// The newest batch that the reply depends on.
    pub(crate) depends_on: BatchNo,
}

impl Executor {
    /// Runs the part of a chunk that lies in the served range containing its start.
    pub(crate) fn run_piece(
        &mut self,
        session: &mut Session,
        piece: &Piece,
    ) -> Result<PieceDone, Verdict> {
        self.database = session.client.database();
        self.try_piece(session, piece).map_err(|blocked| self.settle(session, blocked))
    }

    pub(super) fn try_piece(
        &mut self,
        session: &Session,
        piece: &Piece,
    ) -> Result<PieceDone, Blocked> {
        self.check_admission(session)?;
        let start = piece.range.start();
        let segment =
            check_marked(&self.segments, session.marks(), start).map_err(Blocked::Refused)?;
        if matches!(piece.kind, PieceKind::Flush { .. }) {
            // A migrating key could move to a part of the ring that has already been flushed.
            if let HashTags::Migrating(_) = self.segments.hash_tags {
                return Err(Blocked::Refused(Refusal::Frozen(segment)));
            }
            self.check_backlog()?;
            check_captures(&self.captures, |ranges| {
                ranges.intersection(&segment.into()).iter().next()
            })?;
        }
        // Stop at the end of the served range, or before the next range blocked for this router.
        let marks = session.marks().iter();
        let mark = marks.map(|mark| mark.start()).find(|mark| *mark > start);
        let last = segment.last().min(mark.and_then(Point::previous).unwrap_or(Point::MAX));
        let range = RingRange::new(start, piece.range.last().min(last)).unwrap_or(segment);
        let mut done = self.scan_piece(range, piece)?;
        if done.next.is_some() {
            done.is_partial = true;
        } else if piece.range.last() > last {
            done.next = last.next();
        }
        Ok(done)
    }

    fn scan_piece(&mut self, range: RingRange, piece: &Piece) -> Result<PieceDone, Failure> {
        let now_ms = self.now_ms();
        let databases = match piece.kind {
            PieceKind::Flush { all_databases: true } => 0..DATABASES,
            _ => self.database..self.database + 1,
        };
        let mut done = PieceDone::default();
        let mut removals = Vec::new();
        let (mut n_seen, mut n_elsewhere, mut last_half) = (0, 0, None);
        let mut n_bytes = 0;
        let mut scan = self.data.writer.scan_from(range, None);
        for entry in &mut scan {
            let (key, record) = entry?;
            let half = key.point().0 >> 64;
            let is_enough = n_seen - n_elsewhere >= piece.limit
                || n_seen >= MAX_PIECE_RECORDS
                || n_bytes >= MAX_PIECE_BYTES;
            if is_enough && last_half != Some(half) {
                done.next = Some(Point(half << 64).max(range.start()));
                break;
            }
            n_seen += 1;
            n_bytes += key.key().len() + record.len();
            last_half = Some(half);
            let head = RecordHead::decode(&record).map_err(StoreError::from)?;
            if !head.is_live(now_ms) {
                continue;
            }
            if !key.database().is_some_and(|one| databases.contains(&one)) {
                n_elsewhere += 1;
                continue;
            }
            match &piece.kind {
                PieceKind::Count => {}
                PieceKind::Flush { .. } => removals.push(key),
                PieceKind::Keys(options) if options.fit(key.key(), head.kind.name())? => {
                    done.keys.push(Bytes::copy_from_slice(key.key()));
                }
                PieceKind::Keys(_) => continue,
            }
            done.n_keys += 1;
        }
        done.depends_on = scan.depends_on();
        drop(scan);
        if !removals.is_empty() {
            let mut transaction = self.transaction(now_ms);
            removals.iter().for_each(|key| transaction.remove(key));
            done.depends_on = transaction.depends_on();
        }
        Ok(done)
    }
}
