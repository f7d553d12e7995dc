//! Shell. One connection from a source to its target, from the handshake to the outcome.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use handoff::{Cursor, Moved, SourceEffect, SourceEvent, SourceState, StreamStatus, Version};
use net::link::{Link, LinkError};
use ring::Point;
use store::{BatchNo, RecordKey};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Driver, MIN_BACKOFF, capture};
use crate::executor::CaptureQueue;
use crate::ownership::{ChangeError, SourceOutcome};
use crate::store_work;
use crate::transfer::scan::{self, Piece};
use crate::transfer::throttle::Throttle;
use crate::transfer::wire::{End, ToSource, ToTarget};

/// Interval between heartbeats, and between sync requests for captured writes.
const TICK: Duration = Duration::from_millis(20);
/// During the scan, captured writes are batched for up to this long. Nothing waits for them yet,
/// and batching saves frames and syncs on both sides.
const GATHERED_FOR: Duration = Duration::from_millis(100);
/// Batch size at which captured writes are sent early.
const GATHERED_BYTES: usize = 1 << 20;

/// The state of one connection.
struct Session {
    link: Link,
    heard_at: Instant,
    sent_bytes: u64,
    confirmed_bytes: u64,
    stream: Option<Stream>,
    /// When captured writes were last sent.
    captured_at: Instant,
    /// Whether the target has been asked to decide immediately.
    has_asked: bool,
}

/// The state of the scan that is being sent.
struct Stream {
    pieces: mpsc::Receiver<anyhow::Result<Piece>>,
    /// A chunk that has been read and is waiting for the throttle.
    next: Option<anyhow::Result<Piece>>,
    from: Cursor,
    /// Every write up to this version is covered by the scan, or was captured and sent.
    watermark: Version,
    passed: Option<Point>,
    done_at: Option<Instant>,
}

impl Session {
    fn send(&self, frame: &ToTarget) {
        self.link.send(frame.encode());
    }

    fn send_records(&mut self, records: Vec<(RecordKey, Bytes)>) -> u64 {
        let frame = ToTarget::Chunk(records).encode();
        let n_bytes = frame.len() as u64;
        self.sent_bytes += n_bytes;
        self.link.send(frame);
        n_bytes
    }

    const fn unconfirmed_bytes(&self) -> u64 {
        self.sent_bytes.saturating_sub(self.confirmed_bytes)
    }

    /// Sends a watermark for everything sent so far, unless the scan has yet to reach the point
    /// from which the stream resumed.
    fn claim(&self) {
        if let Some(Stream { from, watermark, passed: Some(point), .. }) = self.stream
            && from.point.is_none_or(|passed| point >= passed)
        {
            self.send(&ToTarget::Watermark(Cursor { point: Some(point), watermark }));
        }
    }

    fn scans(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.done_at.is_none())
    }

    /// Returns whether `n_bytes` of captured writes should be sent now.
    fn sends_captured(&self, n_bytes: usize) -> bool {
        self.stream.is_some()
            && (!self.scans() || have_gathered(n_bytes, self.captured_at.elapsed()))
    }
}

fn have_gathered(n_bytes: usize, gathered_for: Duration) -> bool {
    n_bytes >= GATHERED_BYTES || gathered_for >= GATHERED_FOR
}

/// Returns the scan's next chunk as soon as the throttle, if any, allows it.
async fn next_piece(
    stream: Option<&mut Stream>,
    throttle: Option<&Throttle>,
) -> Option<anyhow::Result<Piece>> {
    let Some(stream) = stream else { return std::future::pending().await };
    if stream.next.is_none() {
        stream.next = Some(stream.pieces.recv().await?);
    }
    // Wait last, so that no other handoff passes the throttle before this chunk is charged.
    if let Some(throttle) = throttle {
        throttle.ready().await;
    }
    stream.next.take()
}

/// Waits until a write is captured or, if some are queued, until more become durable.
async fn next_captured(queue: Option<&CaptureQueue>, durable: &mut watch::Receiver<BatchNo>) {
    if queue.is_some_and(|queue| queue.len_bytes() > 0) {
        let _ = durable.changed().await;
    } else {
        capture::pushed(queue).await;
    }
}

impl Driver {
    /// Connects and runs the protocol until the driver is done or the connection fails.
    pub(super) async fn session(&mut self) -> anyhow::Result<()> {
        let address = self.address();
        let context = Arc::clone(&self.context);
        let link = self.connect().await?;
        let now = Instant::now();
        let mut session = Session {
            link,
            heard_at: now,
            sent_bytes: 0,
            confirmed_bytes: 0,
            stream: None,
            captured_at: now,
            has_asked: false,
        };
        if let Some(token) = &context.token {
            session.send(&ToTarget::Token(token.clone()));
        }
        session.send(&self.greeting());
        let mut durable = context.store.durable_watch();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.is_over() {
            self.send_captured(&mut session)?;
            if self.may_freeze(&session) {
                self.freeze(&mut session).await?;
            }
            let queue = self.capture.as_ref().map(capture::Capture::queue);
            let n_captured_bytes = queue.as_ref().map_or(0, |queue| queue.len_bytes());
            let sends_captured = session.sends_captured(n_captured_bytes);
            let has_room = session.unconfirmed_bytes() < context.limits.window_bytes;
            let scans = session.scans();
            // Do not throttle a frozen scan, because writes are waiting for it.
            let throttle = (self.state == SourceState::Copying).then_some(&context.throttle);
            tokio::select! {
                biased;
                Some(command) = self.commands.recv() => {
                    let outcome = self.obey(command).await?;
                    self.perform(&mut session, outcome.effects);
                }
                frame = session.link.next() => {
                    session.heard_at = Instant::now();
                    let frame = ToSource::decode(frame?).map_err(LinkError::from)?;
                    self.hear(&mut session, frame).await?;
                }
                () = next_captured(queue.as_deref(), &mut durable),
                    if has_room && sends_captured => {}
                piece = next_piece(session.stream.as_mut(), throttle), if has_room && scans => {
                    self.send_piece(&mut session, piece)?;
                }
                _ = ticks.tick() => {
                    let has_moved = self.address().is_some_and(|now| Some(now) != address);
                    anyhow::ensure!(!has_moved, "the target's address has changed");
                    if sends_captured && n_captured_bytes > 0 {
                        context.store.request_sync();
                    }
                    self.tick(&mut session).await?;
                }
                () = context.drain.signaled(), if !context.drain.is_draining() => {}
            }
        }
        Ok(())
    }

    /// Sends the frames that the effects call for.
    fn perform(&mut self, session: &mut Session, effects: &[SourceEffect]) {
        for effect in effects {
            match effect {
                SourceEffect::TellGiven => session.send(&ToTarget::Given),
                SourceEffect::TellDropped => session.send(&ToTarget::Dropped),
                SourceEffect::AskDecide => {
                    session.has_asked = true;
                    session.send(&ToTarget::DecideNow);
                }
                // Already handled when the outcome was applied.
                SourceEffect::CloseCapture => {}
            }
        }
    }

    async fn hear(&mut self, session: &mut Session, frame: ToSource) -> anyhow::Result<()> {
        let event = match frame {
            ToSource::Confirm { received_bytes, moved, .. } => {
                session.confirmed_bytes = received_bytes;
                self.progress.lock().moved = moved;
                None
            }
            ToSource::NotYet(_) => Some(SourceEvent::NotYet),
            ToSource::Yes(moved) => {
                self.end_pause();
                if moved != Moved::default() {
                    self.progress.lock().moved = moved;
                }
                Some(SourceEvent::Yes)
            }
            ToSource::No => Some(SourceEvent::No),
            ToSource::Settled => Some(SourceEvent::Settled),
            ToSource::Failed(text) => return Err(anyhow!(text)),
        };
        self.progress.lock().error = None;
        if let Some(event) = event {
            let outcome = self.event(event).await?;
            self.perform(session, outcome.effects);
        }
        if let ToSource::NotYet(cursor) = frame {
            return self.stream(session, cursor).await;
        }
        self.backoff = MIN_BACKOFF;
        Ok(())
    }

    /// Starts streaming from the target's cursor, or requests a decision if one is pending.
    async fn stream(&mut self, session: &mut Session, from: Cursor) -> anyhow::Result<()> {
        let context = Arc::clone(&self.context);
        let base = match (self.state, &mut self.capture) {
            (SourceState::Copying, Some(capture)) => capture.base().await,
            (SourceState::Frozen, _) if self.wants_decision => {
                self.perform(session, &[SourceEffect::AskDecide]);
                return Ok(());
            }
            (SourceState::Frozen, capture) => {
                if let Some(capture) = capture {
                    capture.discard();
                }
                capture::Base { version: context.clock.last_version(), batch: self.frozen_batch }
            }
            _ => return Ok(()),
        };
        store_work::durable(&self.context.store, base.batch).await;
        let (store, ranges) = (context.store.clone(), self.terms.ranges.clone());
        session.stream = Some(Stream {
            pieces: scan::start(store, ranges, from, base.version, context.limits.chunk_bytes),
            next: None,
            from,
            watermark: base.version,
            passed: None,
            done_at: None,
        });
        Ok(())
    }

    /// Sends durable captured writes, interleaved with scan chunks. Otherwise clients that write
    /// faster than the target receives would starve the scan.
    fn send_captured(&mut self, session: &mut Session) -> anyhow::Result<()> {
        let (Some(capture), SourceState::Copying) = (&self.capture, self.state) else {
            return Ok(());
        };
        let queue = capture.queue();
        if !session.sends_captured(queue.len_bytes()) {
            return Ok(());
        }
        while self.send_durable(session, &queue) {
            let stream = session.stream.as_mut().filter(|_| self.context.throttle.is_ready());
            let next = |it: &mut Stream| it.next.take().or_else(|| it.pieces.try_recv().ok());
            if let Some(piece) = stream.and_then(next) {
                self.send_piece(session, Some(piece))?;
            }
        }
        Ok(())
    }

    /// Sends one frame of durable captured writes. Returns `false` if none or the window is full.
    fn send_durable(&self, session: &mut Session, queue: &CaptureQueue) -> bool {
        session.unconfirmed_bytes() < self.context.limits.window_bytes
            && self.send_drained(session, queue, self.context.store.durable())
    }

    fn send_drained(&self, session: &mut Session, queue: &CaptureQueue, up_to: BatchNo) -> bool {
        let entries = queue.drain_durable(up_to, self.context.limits.chunk_bytes);
        let Some(last) = entries.last().map(|entry| entry.version) else { return false };
        let records = entries.into_iter().map(|entry| (entry.key, entry.record)).collect();
        let n_bytes = session.send_records(records);
        session.captured_at = Instant::now();
        self.context.throttle.charge_captured(n_bytes);
        self.context.metrics.bytes_streamed.inc_by(n_bytes);
        if let Some(stream) = &mut session.stream {
            stream.watermark = stream.watermark.max(last);
        }
        session.claim();
        true
    }

    fn send_piece(
        &mut self,
        session: &mut Session,
        piece: Option<anyhow::Result<Piece>>,
    ) -> anyhow::Result<()> {
        let piece = piece.context("the scan ended early")??;
        if !piece.records.is_empty() {
            let n_bytes = session.send_records(piece.records);
            if self.state == SourceState::Copying {
                self.context.throttle.charge_scan(n_bytes, piece.reading);
            }
            self.context.metrics.bytes_streamed.inc_by(n_bytes);
        }
        if let Some(stream) = &mut session.stream {
            stream.passed = piece.passed.or(stream.passed);
            stream.done_at = piece.is_last.then(Instant::now);
        }
        session.claim();
        if piece.is_last && self.state == SourceState::Frozen {
            self.send_end(session);
        }
        Ok(())
    }

    fn may_freeze(&self, session: &Session) -> bool {
        let (Some(stream), Some(capture)) = (&session.stream, &self.capture) else { return false };
        if self.state != SourceState::Copying || self.context.drain.is_draining() {
            return false;
        }
        let since = |at: Instant| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let waiting = capture.queue().len_bytes() as u64;
        let status = StreamStatus {
            scan_done_ms: stream.done_at.map(since),
            outstanding_bytes: waiting + session.unconfirmed_bytes(),
            heard_ms_ago: since(session.heard_at),
        };
        status.may_freeze()
    }

    /// Step 3 of the protocol: writes to the ranges wait from here until the target decides.
    async fn freeze(&mut self, session: &mut Session) -> anyhow::Result<()> {
        let outcome = self.record_freeze(session).await?;
        let outcome = self.follow(SourceEvent::CaughtUp, outcome).await;
        self.frozen_batch = outcome.batch;
        store_work::durable(&self.context.store, outcome.batch).await;
        if let Some(capture) = &self.capture {
            let queue = capture.queue();
            while self.send_drained(session, &queue, BatchNo::MAX) {}
        }
        self.send_end(session);
        Ok(())
    }

    /// Persists the freeze. Writes continue meanwhile and are streamed immediately, to minimize
    /// what remains to be sent during the pause.
    async fn record_freeze(&self, session: &mut Session) -> Result<SourceOutcome, ChangeError> {
        let store = &self.context.store;
        let mut recording = std::pin::pin!(self.record(SourceEvent::CaughtUp));
        let mut durable = store.durable_watch();
        loop {
            store.request_sync();
            tokio::select! {
                biased;
                outcome = &mut recording => return outcome,
                Ok(()) = durable.changed() => {
                    if let Some(capture) = &self.capture {
                        while self.send_durable(session, &capture.queue()) {}
                    }
                }
            }
        }
    }

    fn send_end(&mut self, session: &mut Session) {
        let watermark = self.context.clock.last_version();
        self.attempt += 1;
        let point = self.terms.ranges.last_point();
        session.send(&ToTarget::Watermark(Cursor { point, watermark }));
        let (attempt, version_clock) = (self.attempt, watermark);
        session.send(&ToTarget::End(End { attempt, watermark, version_clock }));
    }

    async fn tick(&mut self, session: &mut Session) -> anyhow::Result<()> {
        let limits = self.context.limits;
        if session.heard_at.elapsed() > limits.silence_limit {
            return Err(anyhow!("the target stopped responding"));
        }
        if session.stream.is_none() {
            return Ok(());
        }
        let total = self.progress.lock().total;
        session.send(&ToTarget::Heartbeat { total });
        let is_late = self.frozen_at.is_some_and(|at| at.elapsed() > limits.pause_limit);
        if is_late && !session.has_asked {
            let outcome = self.event(SourceEvent::PauseLimit).await?;
            self.perform(session, outcome.effects);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn captured_writes_are_batched_by_size_or_age() {
        let soon = GATHERED_FOR.saturating_sub(Duration::from_nanos(1));
        assert!(!have_gathered(GATHERED_BYTES - 1, soon));
        assert!(have_gathered(GATHERED_BYTES, Duration::ZERO));
        assert!(have_gathered(0, GATHERED_FOR));
    }
}
