//! Shell. Cluster-wide commands for clients connected directly to a shard. They cover only the
//! ranges that the shard owns, and run in chunks so that other clients are served in between.

use commands::{Failure, Piece, PieceKind, Session};
use resp::commands::Id;
use resp::redis::{Glob, Reply, SYNTAX_ERROR, ScanOptions, cursor_at, parse_cursor};
use resp::{Command, is_keyword};
use ring::{Point, RingRange};
use shell::rng::{OsRng, Rng as _};
use store::BatchNo;
use tokio::sync::watch;
use tokio::time::Instant;

use super::data_thread::DataThread;
use crate::executor::{Hold, PieceDone, Segments, Verdict};

/// How many records one chunk examines.
const PIECE_RECORDS: usize = 512;
const STOPPING: &str = "TRYAGAIN the shard is shutting down; the command did not finish";

/// Runs a command of kind `Range`. Returns the reply and the batch that it depends on.
pub(super) async fn walk(
    thread: &DataThread,
    session: &mut Session,
    id: Id,
    command: &Command,
) -> (Reply, BatchNo) {
    let deadline = Instant::now() + thread.config.hold_wait;
    let changed = thread.changed.subscribe();
    let mut walker = Walker { thread, session, changed, deadline, depends_on: 0 };
    let outcome = match id {
        Id::DbSize => walker.dbsize().await,
        Id::FlushAll => walker.flush(command, true).await,
        Id::FlushDb => walker.flush(command, false).await,
        Id::Keys => walker.keys(command).await,
        Id::Scan => walker.scan(command).await,
        Id::RandomKey => walker.random_key().await,
        other => Err(Reply::Error(format!("ERR {other:?} is not a range command").into())),
    };
    (outcome.unwrap_or_else(|error| error), walker.depends_on)
}

struct Walker<'a> {
    thread: &'a DataThread,
    session: &'a mut Session,
    /// Marked as seen before each chunk; see [`DataThread::wait`].
    changed: watch::Receiver<()>,
    deadline: Instant,
    depends_on: BatchNo,
}

type Outcome = Result<Reply, Reply>;

fn refuse(failure: impl Into<Failure>) -> Reply {
    Reply::Error(failure.into().to_string().into())
}

impl Walker<'_> {
    async fn dbsize(&mut self) -> Outcome {
        let mut n_keys = 0;
        let mut at = Some(Point::MIN);
        while let Some(done) = self.next_piece(&mut at, PIECE_RECORDS, &PieceKind::Count).await? {
            n_keys += done.n_keys;
        }
        Ok(Reply::Integer(i64::try_from(n_keys).unwrap_or(i64::MAX)))
    }

    async fn flush(&mut self, command: &Command, all_databases: bool) -> Outcome {
        let is_mode = |word| is_keyword(word, "ASYNC") || is_keyword(word, "SYNC");
        if command.len() > 2 || !command.args().skip(1).all(is_mode) {
            return Err(refuse(SYNTAX_ERROR));
        }
        let (kind, mut at) = (PieceKind::Flush { all_databases }, Some(Point::MIN));
        while self.next_piece(&mut at, PIECE_RECORDS, &kind).await?.is_some() {}
        Ok(Reply::Ok)
    }

    async fn keys(&mut self, command: &Command) -> Outcome {
        let pattern = command.arg(1).filter(|pattern| *pattern != b"*").map(Glob::new);
        let kind = PieceKind::Keys(ScanOptions { pattern, ..ScanOptions::default() });
        let limit = self.thread.executor.borrow().limits().max_reply_bytes;
        let (mut keys, mut n_bytes) = (Vec::new(), 0);
        let mut at = Some(Point::MIN);
        while let Some(done) = self.next_piece(&mut at, PIECE_RECORDS, &kind).await? {
            n_bytes += done.keys.iter().map(|key| key.len() + 16).sum::<usize>();
            if n_bytes > limit {
                let text = format!("ERR reply is over the limit of {limit} bytes; use SCAN");
                return Err(Reply::Error(text.into()));
            }
            keys.extend(done.keys.into_iter().map(Reply::Bulk));
        }
        Ok(Reply::Array(keys))
    }

    async fn scan(&mut self, command: &Command) -> Outcome {
        let start = parse_cursor(command.arg(1).unwrap_or_default());
        let start = start.ok_or_else(|| refuse("ERR invalid cursor"))?;
        let (options, count) = ScanOptions::parse(command, 2).map_err(refuse)?;
        let kind = PieceKind::Keys(options);
        let mut keys = Vec::new();
        let mut at = Some(Point(start));
        while let Some(done) = self.next_piece(&mut at, count, &kind).await? {
            keys.extend(done.keys.into_iter().map(Reply::Bulk));
            // A chunk can end between keys that share a cursor. Continue until the cursor advances.
            if done.is_partial && at.is_none_or(|at| cursor_at(at.0) > cursor_at(start)) {
                break;
            }
        }
        let cursor = at.map_or(0, |at| cursor_at(at.0));
        Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)]))
    }

    async fn random_key(&mut self) -> Outcome {
        let kind = PieceKind::Keys(ScanOptions::default());
        let random = Point(OsRng.next_u128());
        for start in [random, Point::MIN] {
            let mut at = Some(start);
            while let Some(done) = self.next_piece(&mut at, 1, &kind).await? {
                if let Some(key) = done.keys.into_iter().next() {
                    return Ok(Reply::Bulk(key));
                }
            }
        }
        Ok(Reply::Null)
    }

    /// Runs the next chunk of an owned range from `at`, and advances it. Returns `None` at the end.
    async fn next_piece(
        &mut self,
        at: &mut Option<Point>,
        limit: usize,
        kind: &PieceKind,
    ) -> Result<Option<PieceDone>, Reply> {
        loop {
            let Some(from) = *at else { return Ok(None) };
            self.changed.mark_unchanged();
            let (verdict, range) = {
                let mut executor = self.thread.executor.borrow_mut();
                let range = match owned_from(executor.segments(), from) {
                    Some(range) => range,
                    // Nothing is owned. Let the executor's checks produce the right refusal.
                    None if executor.segments().ranges.is_empty() => RingRange::FULL,
                    None => {
                        *at = None;
                        return Ok(None);
                    }
                };
                let piece = Piece { range, limit, kind: kind.clone() };
                let verdict = executor.run_piece(self.session, &piece);
                if executor.has_open_writes() {
                    self.thread.seal_soon();
                }
                (verdict, range)
            };
            match verdict {
                Ok(done) => {
                    *at = done.next.or_else(|| range.last().next());
                    self.depends_on = self.depends_on.max(done.depends_on);
                    self.give_way().await?;
                    return Ok(Some(done));
                }
                Err(Verdict::Hold(hold)) => self.wait(&hold).await?,
                Err(Verdict::Answer(reply, _)) => return Err(reply),
                Err(_) => return Err(refuse(SYNTAX_ERROR)),
            }
        }
    }

    async fn give_way(&self) -> Result<(), Reply> {
        if self.thread.drain.is_draining() {
            return Err(Reply::Error(STOPPING.into()));
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn wait(&mut self, hold: &Hold) -> Result<(), Reply> {
        let drain = self.thread.drain.clone();
        tokio::select! {
            () = self.thread.wait(hold, &mut self.changed, self.deadline) => {}
            () = drain.signaled() => return Err(Reply::Error(STOPPING.into())),
        }
        if Instant::now() < self.deadline {
            return Ok(());
        }
        Err(Reply::Error(hold.too_long()))
    }
}

/// Returns the first owned range that reaches `from`, trimmed to start no earlier than `from`.
fn owned_from(segments: &Segments, from: Point) -> Option<RingRange> {
    let mut ranges = segments.ranges.iter();
    let (range, _) = ranges.find(|(range, _)| range.last() >= from)?;
    RingRange::new(range.start().max(from), range.last())
}
