//! Shell. Checks the files that new points need, and prunes the archive.

use shell::clock::{Clock as _, SystemClock};
use tokio::time::{Duration, Instant, sleep, sleep_until, timeout_at};

use super::writer::Writer;
use super::{Archiver, Event};
use crate::archive::catalog::Archive;
use crate::archive::names::PointName;
use crate::archive::prune::prune_one;
use crate::archive::recipe::Recipe;
use crate::error::Error;
use crate::layout::BackupId;

/// Leaves time for the check itself, so that a missing file is found within an hour.
const ROUND_INTERVAL: Duration = Duration::from_secs(55 * 60);
/// The wait after a check that the storage has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// A segment is reread at most this often, because downloads may be charged for.
const PASS_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);
const REREAD_BYTES_PER_SECOND: u64 = 1 << 20;
const MIN_REREAD_PAUSE: Duration = Duration::from_millis(250);

/// One reading of all segments, in the order of their IDs. It may take many rounds.
struct Pass {
    started: Instant,
    /// The last segment that has been tried.
    position: Option<BackupId>,
}

impl Pass {
    fn new() -> Self {
        Self { started: Instant::now(), position: None }
    }
}

pub(super) async fn run(archiver: &Archiver<'_>) -> ! {
    let mut pass = Pass::new();
    loop {
        archiver.cut_closed.notified().await;
        let Some(writer) = archiver.writer() else { continue };
        let Some(newest) = writer.stored.get() else { continue };
        let mut due = Instant::now() + ROUND_INTERVAL;
        match round(archiver, &writer, newest, &mut pass, due).await {
            Ok(()) => {}
            Err(error @ Error::BrokenArchive { .. }) => writer.damage.set(Some(error)),
            // A read that is refused or slow says nothing about the file.
            Err(error) => {
                archiver.warn(format!("the archive was not checked: {error}"));
                due = due.min(Instant::now() + RETRY_INTERVAL);
            }
        }
        drop(writer);
        sleep_until(due).await;
    }
}

/// Prunes only if the newest point has all its files. Then rereads segments, at most until `due`.
async fn round(
    archiver: &Archiver<'_>,
    writer: &Writer<'_>,
    newest: PointName,
    pass: &mut Pass,
    due: Instant,
) -> Result<(), Error> {
    let Archiver { storage, options, .. } = *archiver;
    let archive = Archive::open(storage, writer.path.clone(), newest.since_ms).await?;
    let (recipe, _) = archive.recipe(newest.id, options.key.as_ref()).await?;
    // One clock that has jumped ahead, the router's or this machine's, must not expire all.
    let now_ms = newest.unix_ms().min(SystemClock::new().unix_ms());
    match prune_one(storage, writer.path.clone(), options.retention, now_ms, false).await {
        Ok(0) => {}
        Ok(n_points) => (archiver.report)(Event::Pruned(n_points)),
        Err(error) => archiver.warn(format!("old restore points were not pruned: {error}")),
    }
    timeout_at(due, reread(&archive, writer, &recipe, pass)).await.unwrap_or(Ok(()))
}

async fn reread(
    archive: &Archive<'_>,
    writer: &Writer<'_>,
    recipe: &Recipe,
    pass: &mut Pass,
) -> Result<(), Error> {
    let mut files = Vec::from_iter(recipe.files().filter(|(_, it)| Some(it.id) > pass.position));
    files.sort_unstable_by_key(|(_, segment)| segment.id);
    for (needed_ms, segment) in files {
        // A file that stays unreadable must not hide the later ones.
        pass.position = Some(segment.id);
        if let Err(error) = writer.reread(*segment).await
            && writer.stored.get().is_none_or(|newest| !is_superseded(segment.id, newest.since_ms))
        {
            return Err(archive.explain(error, needed_ms));
        }
        sleep(pause_after(segment.bytes)).await;
    }
    if pass.started.elapsed() >= PASS_INTERVAL {
        *pass = Pass::new();
    }
    Ok(())
}

/// Whether a segment predates all current bases. That can happen during a round, and another
/// process may then prune it.
fn is_superseded(segment: BackupId, since_ms: u64) -> bool {
    segment.unix_ms() < since_ms
}

fn pause_after(n_bytes: u64) -> Duration {
    let pause = Duration::from_millis(n_bytes.saturating_mul(1_000) / REREAD_BYTES_PER_SECOND);
    pause.max(MIN_REREAD_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::tests::id;

    #[test]
    fn only_a_segment_from_before_the_oldest_base_may_disappear() {
        assert_eq!([9, 10, 11].map(|ms| is_superseded(id(ms), 10)), [true, false, false]);
    }

    #[test]
    fn rereading_is_limited_in_bytes_and_in_requests() {
        assert_eq!([1, 6 << 20].map(|n_bytes| pause_after(n_bytes).as_millis()), [250, 6_000]);
    }
}
