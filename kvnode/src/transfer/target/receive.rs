//! Shell. Receives one stream: applies records in batches and confirms them once they are durable.

use std::time::Duration;

use anyhow::{bail, ensure};
use bytes::Bytes;
use handoff::{Cursor, Moved, TargetEvent, TargetEventData, TargetState};
use net::link::{LENGTH_BYTES, Link, LinkError};
use planted::Bug;
use ring::{Point, RangeSet};
use store::RecordKey;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Driver;
use super::intake::Intake;
use crate::store_work;
use crate::transfer::wire::{End, Received, ToSource, ToTarget};

/// Buffered bytes at which records are applied. A batch may exceed this by one frame.
const APPLY_BYTES: usize = 1 << 20;
/// After the scan, a freeze is imminent, so data is confirmed once the stream idles this long.
const IDLE_CONFIRM_DELAY: Duration = Duration::from_millis(1);
/// After the scan, the interval between confirmations of a busy stream.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(20);
/// Bytes between confirmations during the scan, when a confirmation only lets the source send more.
const SCAN_CONFIRM_BYTES: u64 = 2 << 20;
/// During the scan, the longest interval between confirmations. Limits resending after a reconnect.
const SCAN_CONFIRM_INTERVAL: Duration = Duration::from_millis(100);

/// A connection from the source, with the data received on it.
pub(super) struct Connection {
    pub(super) link: Link,
    pub(super) intake: Intake,
    pub(super) is_plaintext: bool,
    /// The source's latest watermark: the point and version up to which it has sent every record.
    pub(super) source_cursor: Cursor,
    /// The last point of the scan.
    last_point: Option<Point>,
    records: Vec<(RecordKey, Bytes)>,
    buffered_bytes: usize,
    received_bytes: u64,
    /// The part of `received_bytes` that the latest sync covers.
    synced_bytes: u64,
    /// Whether data has arrived since the latest sync started.
    is_unconfirmed: bool,
    pub(super) syncing: Option<Syncing>,
    last_frame_at: Instant,
    confirmed_at: Instant,
}

/// A sync in progress. More data is received and applied while it runs.
pub(super) struct Syncing {
    sync: JoinHandle<anyhow::Result<()>>,
    covers: Confirmation,
}

/// The progress to report to the source.
#[derive(Clone, Copy)]
pub(super) struct Confirmation {
    received: Received,
    received_bytes: u64,
}

impl Connection {
    pub(super) fn new(link: Link, intake: Intake, is_plaintext: bool, ranges: &RangeSet) -> Self {
        let now = Instant::now();
        Self {
            link,
            intake,
            is_plaintext,
            source_cursor: Cursor { point: None, watermark: 0 },
            last_point: ranges.last_point(),
            records: Vec::new(),
            buffered_bytes: 0,
            received_bytes: 0,
            synced_bytes: 0,
            is_unconfirmed: false,
            syncing: None,
            last_frame_at: now,
            confirmed_at: now,
        }
    }

    /// Returns when to start the next sync, or `None` if none is needed or one is running.
    pub(super) fn confirm_at(&self) -> Option<Instant> {
        let is_scanned = self.source_cursor.point >= self.last_point;
        let at = if is_scanned {
            (self.last_frame_at + IDLE_CONFIRM_DELAY).min(self.confirmed_at + CONFIRM_INTERVAL)
        } else {
            confirm_scan_at(self.received_bytes - self.synced_bytes, self.confirmed_at)
        };
        (self.is_unconfirmed && self.syncing.is_none()).then_some(at)
    }

    fn send_confirmation(&mut self, confirmation: Confirmation) {
        self.confirmed_at = Instant::now();
        let Confirmation { received: Received { cursor, moved }, received_bytes } = confirmation;
        self.intake.keepalive = ToSource::Confirm { cursor, received_bytes, moved }.encode();
        self.link.send(self.intake.keepalive.clone());
    }
}

/// Returns when to confirm `n_bytes` of unsynced data during the scan.
fn confirm_scan_at(n_bytes: u64, confirmed_at: Instant) -> Instant {
    if n_bytes >= SCAN_CONFIRM_BYTES { confirmed_at } else { confirmed_at + SCAN_CONFIRM_INTERVAL }
}

/// Waits for the sync in progress, or forever if there is none. Cancel safe.
pub(super) async fn synced(syncing: &mut Option<Syncing>) -> anyhow::Result<Confirmation> {
    let Some(Syncing { sync, covers }) = syncing else { return std::future::pending().await };
    let (synced, covers) = (sync.await, *covers);
    *syncing = None;
    synced??;
    Ok(covers)
}

impl Driver {
    pub(super) async fn handle_frame(&mut self, frame: Bytes) -> anyhow::Result<()> {
        let n_bytes = (LENGTH_BYTES + frame.len()) as u64;
        let Some(connection) = &mut self.connection else { return Ok(()) };
        connection.last_frame_at = Instant::now();
        let is_receiving = self.state == TargetState::Receiving;
        let event = match ToTarget::decode(frame).map_err(LinkError::from)? {
            ToTarget::Token(_) | ToTarget::Hello(_) => bail!("unexpected second handshake"),
            ToTarget::Chunk(records) => {
                connection.received_bytes += n_bytes;
                if is_receiving {
                    self.buffer_records(records)?;
                }
                return self.flush_if_due().await;
            }
            ToTarget::Watermark(cursor) => {
                connection.source_cursor = cursor;
                connection.is_unconfirmed = is_receiving;
                return self.flush_if_due().await;
            }
            ToTarget::Heartbeat { total } => {
                self.progress.lock().total = total;
                if !connection.is_unconfirmed && connection.syncing.is_none() {
                    let (received, received_bytes) = (self.received, connection.received_bytes);
                    connection.send_confirmation(Confirmation { received, received_bytes });
                }
                return self.flush_if_due().await;
            }
            ToTarget::Flushes(_) if !is_receiving => return Ok(()),
            ToTarget::Flushes(flushes) => {
                self.apply().await?;
                return self.adopt_flushes(&flushes).await;
            }
            ToTarget::End(end) => return self.handle_end(end).await,
            ToTarget::DecideNow => TargetEvent::DecideNow,
            ToTarget::Given => TargetEvent::Given,
            ToTarget::Dropped => TargetEvent::Dropped,
        };
        self.decide(event, TargetEventData::default()).await
    }

    fn buffer_records(&mut self, records: Vec<(RecordKey, Bytes)>) -> anyhow::Result<()> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        for (key, record) in &records {
            let is_inside = self.terms.ranges.contains(key.point());
            ensure!(is_inside, "a record is outside the handoff's ranges");
            // Lookups would never find such a record.
            ensure!(key.database().is_some(), "a record's point does not match its key");
            connection.buffered_bytes += key.as_bytes().len() + record.len();
        }
        connection.is_unconfirmed = true;
        connection.records.extend(records);
        Ok(())
    }

    /// Starts a sync if a confirmation is due, or applies the buffered records if there are enough.
    async fn flush_if_due(&mut self) -> anyhow::Result<()> {
        let Some(connection) = &self.connection else { return Ok(()) };
        if connection.confirm_at().is_some_and(|at| at <= Instant::now()) {
            return self.start_sync().await;
        }
        if connection.buffered_bytes >= APPLY_BYTES {
            return self.apply().await;
        }
        Ok(())
    }

    /// Applies the buffered records, committing the progress note atomically with them.
    async fn apply(&mut self) -> anyhow::Result<()> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let (records, cursor) = (std::mem::take(&mut connection.records), connection.source_cursor);
        connection.buffered_bytes = 0;
        if records.is_empty() && cursor == self.received.cursor {
            return Ok(());
        }
        ensure!(
            !self.context.store.is_disk_full(),
            "only the disk reserve is left; free some space or enlarge the volume"
        );
        let (store, name, before) = (self.context.store.clone(), self.note_name(), self.received);
        let work = store_work::run(move || {
            let mut received = before;
            let applied = store.apply_with_note(&records, |applied, is_last| {
                let keys = before.moved.keys.saturating_add_signed(applied.n_new_keys);
                let bytes = before.moved.bytes + applied.n_newer_bytes;
                let cursor = if is_last { cursor } else { before.cursor };
                received = Received { cursor, moved: Moved { keys, bytes } };
                Some((Bytes::copy_from_slice(&name), received.encode()))
            })?;
            Ok((applied, received))
        });
        let (applied, received) = work.await?;
        self.context.clock.observe(applied.max_version)?;
        self.context.metrics.bytes_received.inc_by(received.moved.bytes - before.moved.bytes);
        self.received = received;
        self.progress.lock().moved = received.moved;
        Ok(())
    }

    /// Applies the buffered records and starts syncing them.
    pub(super) async fn start_sync(&mut self) -> anyhow::Result<()> {
        self.apply().await?;
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let (store, received_bytes) = (self.context.store.clone(), connection.received_bytes);
        let sync = shell::task::spawn(store_work::run(move || store.sync()));
        let covers = Confirmation { received: self.received, received_bytes };
        connection.syncing = Some(Syncing { sync, covers });
        connection.synced_bytes = received_bytes;
        connection.is_unconfirmed = false;
        Ok(())
    }

    /// Confirms a completed sync to the source.
    pub(super) async fn confirm(
        &mut self,
        synced: anyhow::Result<Confirmation>,
    ) -> anyhow::Result<()> {
        let synced = synced?;
        if let Some(connection) = &mut self.connection {
            connection.send_confirmation(synced);
        }
        self.progress.lock().error = None;
        if planted::is(Bug::TargetServesOnFirstBatch) && self.received.moved.keys > 0 {
            self.decide(TargetEvent::Reached, TargetEventData::default()).await?;
        }
        Ok(())
    }

    /// Handles END by making the decision. The decision is written to the same store as the
    /// records, so persisting it also makes them durable.
    async fn handle_end(&mut self, end: End) -> anyhow::Result<()> {
        if self.state == TargetState::Receiving {
            self.apply().await?;
            let last = self.terms.ranges.last_point();
            let reached =
                last.is_some_and(|last| self.received.cursor.reaches(last, end.watermark));
            ensure!(reached, "END arrived before the stream was complete");
        }
        let moved = self.received.moved;
        let data = TargetEventData { version_clock: end.version_clock, moved };
        let before = self.state;
        self.decide(TargetEvent::Reached, data).await?;
        // Keys are counted at the end, because a later batch may delete some of them.
        if before == TargetState::Receiving {
            self.context.metrics.keys_received.inc_by(moved.keys);
        }
        tracing::debug!(id = %self.id, attempt = end.attempt, "handoff stream complete");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_scan_is_confirmed_by_size_or_age() {
        let before = Instant::now();
        assert_eq!(confirm_scan_at(SCAN_CONFIRM_BYTES, before), before);
        assert_eq!(confirm_scan_at(SCAN_CONFIRM_BYTES - 1, before), before + SCAN_CONFIRM_INTERVAL);
    }
}
