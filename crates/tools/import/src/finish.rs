//! Shell. The requesting side of a cut-over.
//!
//! A request ends nothing. The importer answers it with an offer, and only the requester then marks
//! the import as finished. So if the requester is killed or cut off, the import goes on.

use std::time::Duration;

use bulk::{Cluster, Marker, MarkerState, Operation, Progress};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::heartbeat::{self, Heartbeat, Liveness, Observer, POLL_INTERVAL};
use crate::pause::Pause;
use crate::summary::Summary;

/// A cut-over. Call [`Self::prepare`] and then [`Self::commit`], until that returns `true`.
/// Whatever the outcome, call [`Self::end_pause`] last.
pub struct Finish<'a> {
    cluster: &'a Cluster,
    started: Instant,
    limit: Duration,
    allow_differences: bool,
    /// The importer's attempt when this cut-over began. It may predate the writers' last writes.
    earlier_attempt: Option<u64>,
    /// The import's marker, as it was read last.
    marker: Option<Marker>,
    pause: Option<Pause>,
    /// `None` while that is unknown.
    has_ended: Option<bool>,
}

impl<'a> Finish<'a> {
    /// Starts a cut-over that fails after `limit`. A `pause` starts once the importer has scanned
    /// the source.
    pub fn new(
        cluster: &'a Cluster,
        limit: Duration,
        allow_differences: bool,
        pause: Option<Pause>,
    ) -> Self {
        Self {
            cluster,
            started: Instant::now(),
            limit,
            allow_differences,
            earlier_attempt: None,
            marker: None,
            pause,
            has_ended: Some(false),
        }
    }

    /// Waits until the importer has copied everything and has compared the two sides. This can be
    /// cancelled at any time.
    ///
    /// # Errors
    /// No importer follows a source, it is not ready in time, or the two sides differ.
    pub async fn prepare(&mut self, progress: &Progress) -> Result<Summary, Error> {
        progress.set_phase("waiting for the importer", None);
        let mut observer = Observer::default();
        loop {
            // In this order, an importer that finishes and exits in between is not taken for dead.
            let stored = heartbeat::read(self.cluster).await?.ok_or(Error::NoImporter(None))?;
            let is_current =
                |it: &Marker| it.operation == Operation::Import && !stored.heartbeat.is_starting;
            self.marker = self.cluster.marker().await?.filter(is_current);
            let state = self.marker.as_ref().map(|marker| marker.state);
            if state == Some(MarkerState::Finished) {
                let last = heartbeat::read(self.cluster).await?.map(|stored| stored.heartbeat);
                // An import that did not follow its source says nothing about later writes.
                let last = last.filter(|last| last.is_following).ok_or(Error::NoImporter(None))?;
                // The importer of the next application may have failed to start.
                if let (Some(marker), None, true) =
                    (&self.marker, self.earlier_attempt, last.is_partial)
                {
                    return Err(Error::FinishedEarlier(
                        marker.source.replace(char::is_control, " "),
                    ));
                }
                self.has_ended = Some(true);
                return Ok(Summary {
                    already_finished: self.earlier_attempt.is_none(),
                    ..last.summary
                });
            }
            progress.set_note(stored.heartbeat.note.clone());
            let liveness = observer.observe(Some(&stored));
            let is_ready = liveness == Liveness::Alive && stored.heartbeat.has_scanned;
            match &mut self.pause {
                Some(pause) if pause.is_on() => pause.renew().await?,
                Some(pause) if is_ready && stored.heartbeat.is_following => {
                    pause.start(&stored.heartbeat, progress).await?;
                    // Only an attempt that begins after the pause counts.
                    self.earlier_attempt = None;
                    continue;
                }
                _ => {}
            }
            let may_request = self.pause.as_ref().is_none_or(Pause::is_on);
            let is_requested = state == Some(MarkerState::FinishRequested);
            match self.outcome(stored.heartbeat, liveness) {
                Some(Ok(summary)) if is_requested && may_request => {
                    if let Some(pause) = &mut self.pause {
                        pause.hold().await?;
                    }
                    return Ok(summary);
                }
                // The withdrawal fails if the import has finished after all.
                Some(Err(error)) if self.change(MarkerState::Running).await? => return Err(error),
                None if !is_requested && may_request => {
                    self.change(MarkerState::FinishRequested).await?;
                }
                _ => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Ends the import, and opens its databases. Returns `false` if the importer has withdrawn its
    /// offer. A caller that cancels this does not learn whether the import has ended.
    ///
    /// # Errors
    /// The cluster did not answer, so that the import may or may not have ended.
    pub async fn commit(&mut self) -> Result<bool, Error> {
        self.has_ended = None;
        let has_ended = self.change(MarkerState::Finished).await.map_err(Error::FinishUnknown)?;
        self.has_ended = Some(has_ended);
        if has_ended {
            self.cluster.reopen_imported().await.map_err(Error::FinishUnknown)?;
        }
        Ok(has_ended)
    }

    /// Lets the source's writers go on, unless the import may have ended, because their writes
    /// would then be lost. Returns how long they stay paused, if this has paused them.
    ///
    /// # Errors
    /// The source did not confirm the end of the pause, which then runs out by itself.
    pub async fn end_pause(&mut self) -> Result<Option<Duration>, Error> {
        let Some(pause) = &mut self.pause else { return Ok(None) };
        let was_on = pause.is_on();
        if self.has_ended.is_some_and(|has_ended| !has_ended || pause.ends_with_cut_over()) {
            pause.release().await?;
        }
        Ok(was_on.then(|| pause.time_left()))
    }

    /// The summary of an acceptable offer, the reason to give up, or `None` to keep waiting.
    fn outcome(
        &mut self,
        heartbeat: Heartbeat,
        liveness: Liveness,
    ) -> Option<Result<Summary, Error>> {
        let is_fresh = *self.earlier_attempt.get_or_insert(heartbeat.attempt) != heartbeat.attempt;
        if liveness == Liveness::Gone || !heartbeat.is_following {
            Some(Err(Error::NoImporter(Some(heartbeat.note))))
        } else if heartbeat.is_offering && is_fresh {
            Some(match heartbeat.summary.mismatch() {
                Some(mismatch) if !self.allow_differences => Err(Error::CutoverDiffers(mismatch)),
                _ => Ok(heartbeat.summary),
            })
        } else {
            (self.started.elapsed() >= self.limit)
                .then_some(Err(Error::FinishTimeout(heartbeat.note)))
        }
    }

    /// Sets the marker's state. Returns `false` if the marker has changed since it was read.
    async fn change(&self, state: MarkerState) -> Result<bool, bulk::Error> {
        let Some(old) = self.marker.as_ref().filter(|old| old.state != state) else {
            return Ok(true);
        };
        self.cluster.set_marker(Some(old), &Marker { state, ..old.clone() }).await
    }
}
