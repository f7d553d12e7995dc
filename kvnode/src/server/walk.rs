//! Shell. Cluster-wide commands for clients connected directly to a shard. They cover only the
//! ranges that the shard owns, and run in chunks so that other clients are served in between.

use commands::{Chunk, ChunkKind, CommandError, Session};
use resp::commands::Id;
use resp::redis::{Glob, Reply, SYNTAX_ERROR, ScanOptions, cursor_at, parse_cursor};
use resp::{Command, is_keyword};
use ring::{Point, RangeSet, RingRange};
use shell::rng::{OsRng, Rng as _};
use store::BatchNo;
use tokio::sync::watch;
use tokio::time::Instant;

use super::data_thread::DataThread;
use super::prefetch;
use crate::executor::{ChunkResult, CommandOutcome, Hold, RangeTable};

/// How many records one chunk examines.
const CHUNK_RECORDS: usize = 512;
const STOPPING: &str = "TRYAGAIN the shard is shutting down; the command did not finish";

/// Runs a command of kind `Range`. Returns the reply and the batch that it depends on.
pub(super) async fn walk(
    thread: &DataThread,
    session: &mut Session,
    id: Id,
    command: &Command,
) -> (Reply, BatchNo) {
    let retry_rx = thread.retry_tx.subscribe();
    let mut walker = Walker { thread, session, retry_rx, depends_on: 0 };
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
    /// Marked as seen before each chunk; see [`DataThread::wait_for_retry`].
    retry_rx: watch::Receiver<()>,
    depends_on: BatchNo,
}

type WalkResult = Result<Reply, Reply>;

fn error_reply(error: impl Into<CommandError>) -> Reply {
    Reply::Error(error.into().to_string().into())
}

impl Walker<'_> {
    async fn dbsize(&mut self) -> WalkResult {
        let mut n_keys = 0;
        let mut at = Some(Point::MIN);
        while let Some(done) = self.next_chunk(&mut at, CHUNK_RECORDS, &ChunkKind::Count).await? {
            n_keys += done.n_keys;
        }
        Ok(Reply::Integer(i64::try_from(n_keys).unwrap_or(i64::MAX)))
    }

    async fn flush(&mut self, command: &Command, all_databases: bool) -> WalkResult {
        let is_mode = |arg| is_keyword(arg, "ASYNC") || is_keyword(arg, "SYNC");
        if command.len() > 2 || !command.args().skip(1).all(is_mode) {
            return Err(error_reply(SYNTAX_ERROR));
        }
        let kind = ChunkKind::Flush { all_databases, more: RangeSet::default() };
        let mut at = Some(Point::MIN);
        while self.next_chunk(&mut at, CHUNK_RECORDS, &kind).await?.is_some() {}
        Ok(Reply::Ok)
    }

    async fn keys(&mut self, command: &Command) -> WalkResult {
        let pattern = command.arg(1).filter(|pattern| *pattern != b"*").map(Glob::new);
        let kind = ChunkKind::Keys(ScanOptions { pattern, ..ScanOptions::default() });
        let limit = self.thread.executor.borrow().limits().max_reply_bytes;
        let (mut keys, mut n_bytes) = (Vec::new(), 0);
        let mut at = Some(Point::MIN);
        while let Some(done) = self.next_chunk(&mut at, CHUNK_RECORDS, &kind).await? {
            n_bytes += done.keys.iter().map(|key| key.len() + 16).sum::<usize>();
            if n_bytes > limit {
                let text = format!("ERR reply is over the limit of {limit} bytes; use SCAN");
                return Err(Reply::Error(text.into()));
            }
            keys.extend(done.keys.into_iter().map(Reply::Bulk));
        }
        Ok(Reply::Array(keys))
    }

    async fn scan(&mut self, command: &Command) -> WalkResult {
        let start = parse_cursor(command.arg(1).unwrap_or_default());
        let start = start.ok_or_else(|| error_reply("ERR invalid cursor"))?;
        let (options, count) = ScanOptions::parse(command, 2).map_err(error_reply)?;
        let kind = ChunkKind::Keys(options);
        let mut keys = Vec::new();
        let mut at = Some(Point(start));
        while let Some(done) = self.next_chunk(&mut at, count, &kind).await? {
            keys.extend(done.keys.into_iter().map(Reply::Bulk));
            // A chunk can end between keys that share a cursor. Continue until the cursor advances.
            if done.is_partial && at.is_none_or(|at| cursor_at(at.0) > cursor_at(start)) {
                break;
            }
        }
        let cursor = at.map_or(0, |at| cursor_at(at.0));
        Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)]))
    }

    async fn random_key(&mut self) -> WalkResult {
        let kind = ChunkKind::Keys(ScanOptions::default());
        let random = Point(OsRng.next_u128());
        for start in [random, Point::MIN] {
            let mut at = Some(start);
            while let Some(done) = self.next_chunk(&mut at, 1, &kind).await? {
                if let Some(key) = done.keys.into_iter().next() {
                    return Ok(Reply::Bulk(key));
                }
            }
        }
        Ok(Reply::Null)
    }

    /// Runs the next chunk of an owned range, starting at `at`, and advances `at` past the chunk.
    /// Returns `None` at the end.
    async fn next_chunk(
        &mut self,
        at: &mut Option<Point>,
        limit: usize,
        kind: &ChunkKind,
    ) -> Result<Option<ChunkResult>, Reply> {
        // Each chunk has its own deadline, so that a long command survives a brief hold.
        let deadline = Instant::now() + self.thread.config.hold_wait;
        loop {
            let Some(from) = *at else { return Ok(None) };
            self.scan_ahead(from, limit, kind.clone()).await;
            self.retry_rx.mark_unchanged();
            let (outcome, last) = {
                let mut executor = self.thread.executor.borrow_mut();
                let range = match owned_from(executor.range_table(), from) {
                    Some(range) => range,
                    // Nothing is owned. Let the executor's checks produce the right refusal.
                    None if executor.range_table().ranges.is_empty() => RingRange::FULL,
                    None => {
                        *at = None;
                        return Ok(None);
                    }
                };
                let mut chunk = Chunk { range, limit, kind: kind.clone() };
                let mut last = range.last();
                if let ChunkKind::Flush { more, .. } = &mut chunk.kind {
                    let owned = executor.range_table().ranges.iter().map(|(range, _)| range);
                    *more = owned.filter(|later| later.start() > last).collect();
                    last = Point::MAX;
                }
                let outcome = executor.run_chunk(self.session, &chunk);
                if executor.has_open_writes() {
                    self.thread.seal_soon();
                }
                (outcome, last)
            };
            match outcome {
                Ok(done) => {
                    *at = done.next.or_else(|| last.next());
                    self.depends_on = self.depends_on.max(done.depends_on);
                    self.yield_to_others().await?;
                    return Ok(Some(done));
                }
                Err(CommandOutcome::Hold(hold)) => self.wait(&hold, deadline).await?,
                Err(CommandOutcome::Reply(reply, _)) => return Err(reply),
                Err(_) => return Err(error_reply(SYNTAX_ERROR)),
            }
        }
    }

    /// Has another thread run the chunk that starts at `from`, if it may need the disk.
    async fn scan_ahead(&mut self, from: Point, limit: usize, kind: ChunkKind) {
        let job = {
            let mut executor = self.thread.executor.borrow_mut();
            let Some(range) = owned_from(executor.range_table(), from) else { return };
            executor.plan_chunk(self.session.client.database(), &Chunk { range, limit, kind })
        };
        if let Some(job) = job {
            prefetch::scan(self.thread, job).await;
        }
    }

    async fn yield_to_others(&self) -> Result<(), Reply> {
        if self.thread.drain.is_draining() {
            return Err(Reply::Error(STOPPING.into()));
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn wait(&mut self, hold: &Hold, deadline: Instant) -> Result<(), Reply> {
        let drain = self.thread.drain.clone();
        tokio::select! {
            () = self.thread.wait_for_retry(hold, &mut self.retry_rx, deadline) => {}
            () = drain.signaled() => return Err(Reply::Error(STOPPING.into())),
        }
        if Instant::now() < deadline {
            return Ok(());
        }
        Err(Reply::Error(hold.timeout_error()))
    }
}

/// Returns the first owned range that reaches `from`, trimmed to start no earlier than `from`.
fn owned_from(range_table: &RangeTable, from: Point) -> Option<RingRange> {
    let mut ranges = range_table.ranges.iter();
    let (range, _) = ranges.find(|(range, _)| range.last() >= from)?;
    RingRange::new(range.start().max(from), range.last())
}
