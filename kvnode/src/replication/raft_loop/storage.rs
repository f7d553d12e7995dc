//! Shell. The Raft loop's upkeep of its storage, and its reads of the flushed log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use consensus::HealthIssue;
use engine::is_no_space;
use shell::clock::since_boot;

use super::RaftLoop;
use crate::replication::links::Event;
use crate::replication::storage::LogRead;
use crate::replication::wire::Report;

impl RaftLoop {
    /// Releases log and disk space, and sends a report to the peers.
    pub(super) fn maintain_storage(&mut self) -> io::Result<()> {
        let followers = self.replica.followers(since_boot());
        let lagging = followers.iter().filter(|it| it.in_sync_for.is_none()).map(|it| it.id);
        // A follower may have to bring these up to date as the next leader.
        let is_down = |id: &_| *id != self.replica.id() && self.peers.get(*id).is_none();
        let down = self.replica.voters().into_iter().filter(is_down);
        let lagging = Vec::from_iter(lagging.chain(down));
        let voters = followers.iter().filter(|it| it.is_voter);
        let report_of = |id| self.peers.get(id)?.report;
        let reports = Vec::from_iter(voters.clone().filter_map(|it| report_of(it.id)));
        // A quorum needs only the faster of two followers, unless that one is catching up.
        let in_sync = voters.filter(|it| it.in_sync_for.is_some());
        let fastest = in_sync.filter_map(|it| Some(report_of(it.id)?.min_fill_ms)).min();
        let slowest = reports.iter().map(|report| report.min_fill_ms).max();
        let peer_fill_ms = fastest.or(slowest).unwrap_or(0);
        let disk = self.replica.log();
        let min_fill_time = disk.exchange_fill_time(Duration::from_millis(peer_fill_ms.into()));
        disk.track_members(|id| Some(self.peers.get(id)?.report?.last));
        disk.compact(&lagging, since_boot()).map_err(io::Error::other)?;
        self.is_format_raised = self.is_format_raised || disk.raise_format();
        let (free_bytes, health_issue) = disk.maintain().map_err(io::Error::other)?;
        let health_issue =
            self.shutdown.stop.is_cancelled().then_some(HealthIssue::Stopping).or(health_issue);
        let (digest, last) = (disk.digest, disk.last_entry());
        let is_complete = self.replica.has_caught_up() && !self.may_have_lost_entries;
        let leadership = self.leadership_report();
        self.links.report.send_replace(Report {
            health_issue,
            free_bytes,
            digest,
            last,
            voters: self.replica.voters().try_into().ok().filter(|_| is_complete),
            stored_bytes: self.links.files.n_bytes(),
            lacks_space: self.links.snapshot_error.lock().as_ref().is_some_and(is_no_space),
            min_fill_ms: min_fill_time.as_millis().try_into().unwrap_or(u16::MAX),
            accepts_compression: true,
            leadership,
        });
        *self.engine.peer_free_bytes.lock() = reports.iter().map(|it| it.free_bytes).collect();
        Ok(())
    }

    /// Has another thread read the flushed entries that a follower waits for, if any.
    pub(super) fn start_log_read(&mut self) {
        if let Some(read) = self.replica.log().start_log_read() {
            let links = Arc::clone(&self.links);
            shell::task::spawn(async move {
                if let Ok(read) = shell::blocking::run(read).await {
                    links.notify(Event::LogRead(read));
                }
            });
        }
    }

    /// Sends those entries. raft-rs would not ask for them again before the next heartbeat.
    pub(super) fn finish_log_read(&mut self, read: LogRead) {
        self.replica.log().finish_log_read(read, since_boot());
        let followers = self.replica.followers(since_boot());
        for follower in followers.iter().filter(|it| it.in_sync_for.is_none()) {
            let Some(peer) = self.peers.get(follower.id) else { continue };
            let room = peer.queue.room() as u64;
            self.replica.log().sendable_bytes.set(room);
            self.replica.resume_replication(follower.id);
            self.has_unsent_entries |= self.replica.log().sendable_bytes.take() < room;
        }
    }
}
