//! Pure. Describes an archive for `ringkv backup list`.

use backup::BackupId;
use backup::archive::{Overview, format_time};
use serde_json::{Value, json};

use crate::output::humanize;

/// A cache may be flushed all day. The JSON output has all flushes.
const MAX_FLUSHES_SHOWN: usize = 20;

fn time(point: BackupId) -> String {
    format_time(point.unix_ms())
}

/// The points on both sides of each gap.
fn gaps(archive: &Overview) -> impl Iterator<Item = (BackupId, BackupId)> {
    archive.intervals.array_windows().map(|[earlier, later]| (earlier.last, later.first))
}

pub(super) fn period((from, to): (BackupId, BackupId)) -> Value {
    json!({"from": time(from), "to": time(to), "from_id": from, "to_id": to})
}

pub(super) fn document(archive: &Overview) -> Value {
    let intervals = archive.intervals.iter().map(|it| period((it.first, it.last)));
    let flushes = archive.flushes.iter().map(|flush| {
        let mut document = period((flush.before, flush.after));
        document["databases"] = json!(flush.databases);
        document
    });
    let losses = archive.losses.iter().map(|loss| {
        let mut document = period((loss.before, loss.after));
        document["shard"] = json!(loss.shard);
        document
    });
    json!({
        "cluster_id": archive.path.cluster_id,
        "lineage": archive.path.lineage,
        "points": archive.n_points,
        "intervals": Value::from_iter(intervals),
        "gaps": Value::from_iter(gaps(archive).map(period)),
        "flushes": Value::from_iter(flushes),
        "losses": Value::from_iter(losses),
    })
}

pub(super) fn text(archive: &Overview) -> String {
    let Overview { path, n_points, intervals, flushes, losses } = archive;
    let n_hidden = flushes.len().saturating_sub(MAX_FLUSHES_SHOWN);
    let intervals = intervals.iter().map(|it| (it.first, it.last, "restorable".to_owned()));
    let flushes = flushes.iter().skip(n_hidden).map(|flush| match flush.databases.bits() {
        u16::MAX => (flush.before, flush.after, "flush of all databases".to_owned()),
        _ => (flush.before, flush.after, format!("flush of database {}", flush.databases)),
    });
    let gaps = gaps(archive).map(|(from, to)| (from, to, "gap".to_owned()));
    let losses = losses.iter().map(|it| {
        (it.before, it.after, format!("lost log or data of {}", it.shard.escape_debug()))
    });
    let mut periods = Vec::from_iter(intervals.chain(gaps).chain(flushes).chain(losses));
    periods.sort_by_key(|(from, ..)| *from);
    let rows = periods.into_iter().map(|(from, to, what)| vec![what, time(from), time(to)]);
    let rows = Vec::from_iter(rows);
    let mut text = format!("archive {path}: {}\n", humanize::plural(*n_points, "restore point"));
    if !rows.is_empty() {
        text += &humanize::table(&["period", "from", "to"], &rows);
    }
    if n_hidden > 0 {
        text += "--json also shows the older flushes\n";
    }
    text
}
