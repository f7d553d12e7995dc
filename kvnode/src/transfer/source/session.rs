//! Shell. One connection from a source to its target, from the handshake to the outcome. It
//! carries a scan of the stored records, and captured writes: those that clients make meanwhile.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use handoff::{Cursor, Moved, SourceEffect, SourceEvent, SourceState, StreamStatus, Version};
use net::link::{Link, LinkError};
use ring::Point;
use shell::memory::{MemoryBudget, Reservation};
use store::{BatchNo, RecordKey};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::window::Window;
use super::{Driver, capture};
use crate::executor::CaptureQueue;
use crate::ownership::{ChangeError, SourceOutcome};
use crate::store_work;
use crate::transfer::scan::{self, Chunk};
use crate::transfer::throttle::Throttle;
use crate::transfer::wire::{End, ToSource, ToTarget};

/// Interval between heartbeats, and between sync requests for captured writes.
const TICK: Duration = Duration::from_millis(20);
/// During the scan, captured writes are batched for up to this long. Nothing waits for them yet,
/// and batching saves frames and syncs on both sides.
const CAPTURE_BATCH_DELAY: Duration = Duration::from_millis(100);
/// Batch size at which captured writes are sent early.
const CAPTURE_BATCH_BYTES: usize = 1 << 20;
/// The memory of a scan that resumes while its ranges are frozen. A larger record is sent alone.
const FROZEN_SCAN_BYTES: usize = 1 << 20;

struct SourceSession {
    link: Link,
    last_frame_at: Instant,
    window: Window,
    stream: Option<Stream>,
    /// When captured writes were last sent.
    captured_sent_at: Instant,
    /// Whether the target has been asked to decide immediately.
    decision_requested: bool,
}

/// The state of the scan that is being sent.
struct Stream {
    chunks: mpsc::Receiver<anyhow::Result<Chunk>>,
    /// A chunk that has been read and is waiting for the throttle.
    next: Option<anyhow::Result<Chunk>>,
    from: Cursor,
    /// Every write up to this version is covered by the scan, or was captured and sent.
    watermark: Version,
    scanned_up_to: Option<Point>,
    done_at: Option<Instant>,
}

impl SourceSession {
    fn send(&self, frame: &ToTarget) {
        self.link.send(frame.encode());
    }

    /// Keeps the reservation until the frame has been written. Returns the frame's size.
    fn send_records(&self, records: Vec<(RecordKey, Bytes)>, mut reservation: Reservation) -> u64 {
        let frame = ToTarget::Chunk(records).encode();
        let n_bytes = frame.len() as u64;
        reservation.resize(frame.len());
        self.link.send(Bytes::from_owner(reservation.attach(frame)));
        n_bytes
    }

    /// Sends a watermark for everything sent so far, unless the scan has yet to reach the point
    /// from which the stream resumed.
    fn send_watermark(&self) {
        if let Some(Stream { from, watermark, scanned_up_to: Some(point), .. }) = self.stream
            && from.point.is_none_or(|passed| point >= passed)
        {
            self.send(&ToTarget::Watermark(Cursor { point: Some(point), watermark }));
        }
    }

    fn is_scanning(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.done_at.is_none())
    }

    /// Returns whether `n_bytes` of captured writes should be sent now.
    fn should_send_captured(&self, n_bytes: usize) -> bool {
        self.stream.is_some()
            && (!self.is_scanning() || is_batch_ready(n_bytes, self.captured_sent_at.elapsed()))
    }
}

fn is_batch_ready(n_bytes: usize, age: Duration) -> bool {
    n_bytes >= CAPTURE_BATCH_BYTES || age >= CAPTURE_BATCH_DELAY
}

/// Returns the scan's next chunk as soon as the throttle, if any, allows it.
async fn next_chunk(
    stream: Option<&mut Stream>,
    throttle: Option<&Throttle>,
) -> Option<anyhow::Result<Chunk>> {
    let Some(stream) = stream else { return std::future::pending().await };
    if stream.next.is_none() {
        stream.next = Some(stream.chunks.recv().await?);
    }
    // Wait for the throttle last, so that no other handoff passes it before this chunk is charged.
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
    pub(super) async fn run_session(&mut self) -> anyhow::Result<()> {
        let address = self.address();
        let context = Arc::clone(&self.context);
        let link = self.connect().await?;
        let now = Instant::now();
        let mut session = SourceSession {
            link,
            last_frame_at: now,
            window: Window::new(context.limits.window_bytes),
            stream: None,
            captured_sent_at: now,
            decision_requested: false,
        };
        if let Some(token) = &context.access.token {
            session.send(&ToTarget::Token(token.primary()));
        }
        session.send(&self.hello());
        let outcome = self.exchange_frames(&mut session, address).await;
        if outcome.is_err() {
            // Frames for a target that has stopped reading would stay in memory.
            session.link.abort();
        }
        outcome
    }

    async fn exchange_frames(
        &mut self,
        session: &mut SourceSession,
        address: Option<String>,
    ) -> anyhow::Result<()> {
        let context = Arc::clone(&self.context);
        let mut durable = context.store.durable_watch();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.should_exit() {
            self.send_captured(session);
            if self.may_freeze(session)
                && let Some(batch) = capture::drain_votes(&context, self.id).await
            {
                // After a crash, the frozen ranges must not have a vote again.
                store_work::durable(&context.store, batch).await;
                self.freeze(session).await?;
            }
            let queue = self.capture.as_ref().map(capture::Capture::queue);
            let n_captured_bytes = queue.as_ref().map_or(0, |queue| queue.len_bytes());
            let should_send_captured = session.should_send_captured(n_captured_bytes);
            let is_scanning = session.is_scanning();
            let can_send_captured =
                should_send_captured && session.window.has_room_for_captured(is_scanning);
            // Do not throttle a frozen scan, because writes are waiting for it.
            let throttle = (self.state == SourceState::Copying).then_some(&context.throttle);
            tokio::select! {
                biased;
                Some(command) = self.commands.recv() => {
                    let outcome = self.handle_command(command).await?;
                    self.send_effects(session, outcome.effects);
                }
                frame = session.link.next() => {
                    session.last_frame_at = Instant::now();
                    let frame = ToSource::decode(frame?).map_err(LinkError::from)?;
                    self.handle_frame(session, frame).await?;
                }
                chunk = next_chunk(session.stream.as_mut(), throttle),
                    if is_scanning && session.window.has_room_for_scan() => {
                    self.send_chunk(session, chunk).await?;
                }
                () = next_captured(queue.as_deref(), &mut durable), if can_send_captured => {}
                _ = ticks.tick() => {
                    let has_moved = self.address().is_some_and(|now| Some(now) != address);
                    anyhow::ensure!(!has_moved, "the target's address has changed");
                    if should_send_captured && n_captured_bytes > 0 {
                        context.store.request_sync();
                    }
                    self.tick(session).await?;
                }
                () = context.drain.signaled(), if !context.drain.is_draining() => {}
            }
        }
        Ok(())
    }

    /// Sends the frames that the effects call for.
    fn send_effects(&mut self, session: &mut SourceSession, effects: &[SourceEffect]) {
        for effect in effects {
            match effect {
                SourceEffect::SendGiven => session.send(&ToTarget::Given),
                SourceEffect::SendDropped => session.send(&ToTarget::Dropped),
                SourceEffect::RequestDecision => {
                    self.wants_decision = true;
                    session.decision_requested = true;
                    session.send(&ToTarget::DecideNow);
                }
                // Already handled when the outcome was applied.
                SourceEffect::CloseCapture => {}
            }
        }
    }

    async fn handle_frame(
        &mut self,
        session: &mut SourceSession,
        frame: ToSource,
    ) -> anyhow::Result<()> {
        let event = match frame {
            ToSource::Confirm { received_bytes, moved, .. } => {
                session.window.confirm(received_bytes);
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
            let outcome = self.handle_event(event).await?;
            self.send_effects(session, outcome.effects);
        }
        if let ToSource::NotYet(cursor) = frame {
            return self.start_stream(session, cursor).await;
        }
        self.backoff.reset();
        Ok(())
    }

    /// Starts streaming from the target's cursor, or requests a decision if one is pending.
    async fn start_stream(
        &mut self,
        session: &mut SourceSession,
        from: Cursor,
    ) -> anyhow::Result<()> {
        let context = Arc::clone(&self.context);
        let base = match (self.state, &mut self.capture) {
            (SourceState::Copying, Some(capture)) => capture.base().await,
            (SourceState::Frozen, _) if self.wants_decision => {
                self.send_effects(session, &[SourceEffect::RequestDecision]);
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
        let request = scan::Request {
            ranges: self.terms.ranges.clone(),
            from,
            base: base.version,
            chunk_bytes: context.limits.chunk_bytes,
        };
        // A frozen scan must not wait for other work: the requests that wait for it hold memory.
        let memory = match self.state {
            SourceState::Frozen => MemoryBudget::new(FROZEN_SCAN_BYTES),
            _ => context.memory.outgoing.clone(),
        };
        session.stream = Some(Stream {
            chunks: scan::start(context.store.clone(), request, memory),
            next: None,
            from,
            watermark: base.version,
            scanned_up_to: None,
            done_at: None,
        });
        Ok(())
    }

    /// Sends as many durable captured writes as the window allows, if they are due.
    fn send_captured(&self, session: &mut SourceSession) {
        let (Some(capture), SourceState::Copying) = (&self.capture, self.state) else { return };
        let queue = capture.queue();
        if session.should_send_captured(queue.len_bytes()) {
            while self.send_durable(session, &queue) {}
        }
    }

    /// Sends one frame of durable captured writes, if there are any and the window has room.
    /// Returns whether a frame was sent.
    fn send_durable(&self, session: &mut SourceSession, queue: &CaptureQueue) -> bool {
        session.window.has_room_for_captured(session.is_scanning())
            && self.send_drained(session, queue, self.context.store.durable())
    }

    fn send_drained(
        &self,
        session: &mut SourceSession,
        queue: &CaptureQueue,
        up_to: BatchNo,
    ) -> bool {
        let frame = capture::next_frame(queue, up_to, self.context.limits.chunk_bytes);
        let Some((records, last)) = frame else { return false };
        let n_bytes = session.send_records(records, self.context.captured.charge(0));
        // The target counts these bytes as moved, like the scan's.
        self.progress.lock().total.bytes += n_bytes;
        session.window.sent_captured(n_bytes);
        session.captured_sent_at = Instant::now();
        self.context.throttle.charge_captured(n_bytes);
        self.context.metrics.bytes_streamed.inc_by(n_bytes);
        if let Some(stream) = &mut session.stream {
            stream.watermark = stream.watermark.max(last);
        }
        session.send_watermark();
        true
    }

    async fn send_chunk(
        &mut self,
        session: &mut SourceSession,
        chunk: Option<anyhow::Result<Chunk>>,
    ) -> anyhow::Result<()> {
        let chunk = chunk.context("the scan ended early")??;
        if !chunk.records.is_empty() {
            let n_bytes = session.send_records(chunk.records, chunk.reservation);
            session.window.sent_scanned(n_bytes);
            if self.state == SourceState::Copying {
                self.context.throttle.charge_scan(n_bytes, chunk.read_time);
            }
            self.context.metrics.bytes_streamed.inc_by(n_bytes);
        }
        if let Some(stream) = &mut session.stream {
            stream.scanned_up_to = chunk.scanned_up_to.or(stream.scanned_up_to);
            stream.done_at = chunk.is_last.then(Instant::now);
        }
        session.send_watermark();
        if chunk.is_last && self.state == SourceState::Frozen {
            self.send_end(session).await?;
        }
        Ok(())
    }

    fn may_freeze(&self, session: &SourceSession) -> bool {
        let (Some(stream), Some(capture)) = (&session.stream, &self.capture) else { return false };
        if self.state != SourceState::Copying || self.context.drain.is_draining() {
            return false;
        }
        let since = |at: Instant| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let waiting = capture.queue().len_bytes() as u64;
        let status = StreamStatus {
            scan_done_ms: stream.done_at.map(since),
            outstanding_bytes: waiting + session.window.unconfirmed_bytes(),
            target_silent_ms: since(session.last_frame_at),
        };
        status.may_freeze()
    }

    /// Freezes the ranges and ends the stream. Writes wait from here until the target decides.
    async fn freeze(&mut self, session: &mut SourceSession) -> anyhow::Result<()> {
        let outcome = self.persist_freeze(session).await?;
        let outcome = self.apply_outcome(SourceEvent::CaughtUp, outcome).await;
        self.frozen_batch = outcome.batch;
        store_work::durable(&self.context.store, outcome.batch).await;
        if let Some(capture) = &self.capture {
            let queue = capture.queue();
            while self.send_drained(session, &queue, BatchNo::MAX) {}
        }
        self.send_end(session).await
    }

    /// Persists the freeze. Writes continue meanwhile and are streamed immediately, to minimize
    /// what remains to be sent during the pause.
    async fn persist_freeze(
        &self,
        session: &mut SourceSession,
    ) -> Result<SourceOutcome, ChangeError> {
        let store = &self.context.store;
        let mut recording = std::pin::pin!(self.persist_event(SourceEvent::CaughtUp));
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

    /// Ends the stream, once everything that preceded the freeze is durable.
    async fn send_end(&mut self, session: &mut SourceSession) -> anyhow::Result<()> {
        let store = self.context.store.clone();
        let flushes = store_work::run(move || store.flushes()).await?.restrict(&self.terms.ranges);
        let watermark = self.context.clock.last_version();
        self.n_end_frames += 1;
        let point = self.terms.ranges.last_point();
        session.send(&ToTarget::Watermark(Cursor { point, watermark }));
        if !flushes.is_empty() {
            session.send(&ToTarget::Flushes(flushes));
        }
        let (attempt, version_clock) = (self.n_end_frames, watermark);
        session.send(&ToTarget::End(End { attempt, watermark, version_clock }));
        Ok(())
    }

    async fn tick(&mut self, session: &mut SourceSession) -> anyhow::Result<()> {
        let limits = self.context.limits;
        if session.last_frame_at.elapsed() > limits.silence_limit {
            return Err(anyhow!("the target stopped responding"));
        }
        if session.stream.is_none() {
            return Ok(());
        }
        let total = self.progress.lock().total;
        session.send(&ToTarget::Heartbeat { total });
        let is_late = self.frozen_at.is_some_and(|at| at.elapsed() > limits.pause_limit);
        if is_late && !session.decision_requested {
            let outcome = self.handle_event(SourceEvent::PauseLimit).await?;
            self.send_effects(session, outcome.effects);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn captured_writes_are_batched_by_size_or_age() {
        let soon = CAPTURE_BATCH_DELAY.saturating_sub(Duration::from_nanos(1));
        assert!(!is_batch_ready(CAPTURE_BATCH_BYTES - 1, soon));
        assert!(is_batch_ready(CAPTURE_BATCH_BYTES, Duration::ZERO));
        assert!(is_batch_ready(0, CAPTURE_BATCH_DELAY));
    }
}
