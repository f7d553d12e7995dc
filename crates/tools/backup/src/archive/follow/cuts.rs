//! Shell. Cuts the shards' logs at regular intervals, whether or not the storage keeps up.

use std::rc::Rc;

use bulk::{Cluster, Progress};
use shard_api::{ClusterCut, Problem, ShardSnapshot};
use tokio::sync::mpsc::Sender;
use tokio::time::{Duration, Instant, sleep_until, timeout_at};

use super::chain::{Cut, ShardCut};
use super::{Archiver, Event, Failures, backlog};
use crate::archive::names::is_lineage;
use crate::archive::point::Source;
use crate::error::Error;
use crate::layout::{BackupId, is_cluster_id};
use crate::lineage::{check_namespace, stored};
use crate::manifest::Settings;
use crate::{loss, settings};

/// The archiver warns each time that this many more cuts are waiting.
const CUTS_PER_WARNING: usize = 12;
/// The cluster knows to within this time when it was last archived. A successor on its volumes can
/// thus tell its own past from the points of a twin.
const HORIZON_MS: u64 = 60_000;
/// The least time before a cut that is brought forward. Shards allow one a second.
const MIN_REST: Duration = Duration::from_millis(1_100);

pub(super) async fn take_all(
    archiver: &Archiver<'_>,
    reconnect: &dyn Fn() -> Option<Cluster>,
    queue: Sender<Cut>,
) -> Result<!, Error> {
    let mut previous: Option<(Cut, Settings)> = None;
    let mut failures = Failures::default();
    loop {
        let started = Instant::now();
        match take(archiver, previous.as_ref()).await {
            Ok(taken) => {
                failures = Failures::default();
                let n_waiting = queue.max_capacity() - queue.capacity();
                if n_waiting > 0 && n_waiting.is_multiple_of(CUTS_PER_WARNING) {
                    archiver.warn(format!(
                        "{n_waiting} restore points are waiting; check that the storage responds"
                    ));
                }
                // If the queue is full, a later cut covers this part of the log.
                let is_queued = queue.try_send(taken.0.clone()).is_ok();
                archiver.newest_cut.replace(Some(taken.0.clone()));
                // Records are read in the order of their times, which must be that of the log.
                if let Some((earlier, _)) = &previous
                    && is_queued
                    && earlier.number > archiver.closed_cut.get()
                    && earlier.id < taken.0.id
                {
                    Box::pin(backlog::record(&archiver.cluster(), [earlier, &taken.0])).await;
                }
                previous = Some(taken);
                let due = started + archiver.options.interval;
                sleep_until(due.min(Instant::now() + MIN_REST)).await;
                let _ = timeout_at(due, archiver.cut_wanted.notified()).await;
            }
            Err(error) if archiver.n_cuts.get() == 1 && !may_pass(&error) => return Err(error),
            Err(error) => {
                archiver.back_off(&mut failures, error).await?;
                if let Some(cluster) = reconnect() {
                    archiver.cluster.replace(cluster);
                }
            }
        }
    }
}

/// Whether an error is worth waiting out even at the start.
const fn may_pass(error: &Error) -> bool {
    use bulk::Error::{Refused, RestoreUnfinished, Restoring, Transient, Unavailable};
    matches!(
        error,
        Error::Cluster(
            Transient(_)
                | Unavailable { .. }
                | Restoring
                | Refused(Problem { status: 409, .. })
                | RestoreUnfinished { .. }
        )
    )
}

/// Returns a cut, and the settings as CONFIG GET reports them.
async fn take(
    archiver: &Archiver<'_>,
    previous: Option<&(Cut, Settings)>,
) -> Result<(Cut, Settings), Error> {
    let cluster = archiver.cluster();
    let request = archiver.request.borrow().clone();
    archiver.n_cuts.update(|n| n + 1);
    (archiver.report)(Event::Cutting);
    let (ClusterCut { instant, committed, table_bytes }, during_import) =
        cluster.cut(&request).await?;
    check_namespace(instant.cluster_name.as_deref(), archiver.options.namespace.as_deref())?;
    let invalid = |what| Error::InvalidSnapshot(format!("its {what} is invalid"));
    let id = BackupId::new(instant.created_at_ms, archiver.run as u32);
    let id = id.ok_or_else(|| invalid("time"))?;
    (archiver.report)(Event::Cut { id, pause: Duration::from_micros(instant.pause_us) });
    let lineage = stored::establish(&cluster, &instant, archiver.run, &Progress::new()).await?;
    if !is_cluster_id(&instant.cluster_id) || !is_lineage(&lineage.id) {
        return Err(invalid("cluster ID or lineage"));
    }
    let horizon_ms = |id: BackupId| id.unix_ms().next_multiple_of(HORIZON_MS);
    if previous.is_none_or(|(cut, _)| horizon_ms(cut.id) != horizon_ms(id)) {
        stored::record_archiving(&cluster, horizon_ms(id)).await?;
    }
    let configured = settings::read(&cluster).await?;
    // Finding the effective settings takes a command in each database.
    let settings = match previous.filter(|(_, known)| *known == configured) {
        Some((cut, _)) => cut.source.settings.clone(),
        None => settings::effective(&cluster).await?,
    };
    let losses = loss::listed(&instant);
    let shards = instant.shards.into_iter().map(|ShardSnapshot { name, ranges }| {
        let known = previous.and_then(|(cut, _)| cut.shards.get(&name));
        let known = known.filter(|it| *it.ranges == *ranges);
        let ranges = known.map_or_else(|| ranges.into(), |it| Rc::clone(&it.ranges));
        let table_bytes = table_bytes.get(&name).copied().unwrap_or(0);
        (name, ShardCut { ranges, table_bytes })
    });
    let cut = Cut {
        number: archiver.n_cuts.get(),
        id,
        marker: instant.id.parse().map_err(|_| invalid("ID"))?,
        source: Source {
            cluster_id: instant.cluster_id,
            cluster_name: instant.cluster_name,
            lineage,
            colocated_databases: instant.colocated_databases.unwrap_or_default(),
            during_import,
            settings,
            losses,
        },
        committed,
        shards: shards.collect(),
    };
    Ok((cut, configured))
}
