//! Pure. Describes archives and losses for `ringkv backup list`.

use std::collections::BTreeMap;

use backup::archive::{Flush, Overview, format_time};
use backup::{BackupId, Loss};
use serde_json::{Value, json};

use crate::output::humanize;

/// For each set of databases, and separately for routine flushes. The JSON output has all.
const MAX_FLUSHES_SHOWN: usize = 20;

fn time(point: BackupId) -> String {
    format_time(point.unix_ms())
}

/// The points on both sides of each gap.
fn gaps(archive: &Overview) -> impl Iterator<Item = (BackupId, BackupId)> {
    archive.intervals.array_windows().map(|[earlier, later]| (earlier.last, later.first))
}

/// The newest flushes, newest first. Those of a cache do not displace any other.
fn shown(flushes: &[Flush]) -> Vec<&Flush> {
    let mut counts = BTreeMap::<_, usize>::new();
    let shown = flushes.iter().rev().filter(|flush| {
        let count = counts.entry((flush.databases.bits(), flush.is_routine)).or_default();
        *count += 1;
        *count <= MAX_FLUSHES_SHOWN
    });
    shown.collect()
}

pub(super) fn period((from, to): (BackupId, BackupId)) -> Value {
    json!({"from": time(from), "to": time(to), "from_id": from, "to_id": to})
}

pub(super) fn loss_document(loss: &Loss) -> Value {
    let mut document = period((loss.before, loss.after));
    document["shard"] = json!(loss.accepted.shard);
    document
}

/// A table of the losses in a location, if it has any.
pub(super) fn losses_text(losses: &[Loss]) -> Option<String> {
    let rows = Vec::from_iter(losses.iter().map(|Loss { accepted, before, after, .. }| {
        vec![accepted.shard.escape_debug().to_string(), before.to_string(), after.to_string()]
    }));
    let header = ["lost shard", "last state with its keys", "first state without"];
    (!rows.is_empty()).then(|| humanize::table(&header, &rows))
}

pub(super) fn document(archive: &Overview) -> Value {
    let intervals = archive.intervals.iter().map(|it| period((it.first, it.last)));
    let flushes = archive.flushes.iter().map(|flush| {
        let mut document = period((flush.before, flush.after));
        document["databases"] = json!(flush.databases);
        document["routine"] = json!(flush.is_routine);
        document
    });
    let losses = archive.losses.iter().map(loss_document);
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
    let shown = shown(flushes);
    let n_hidden = flushes.len() - shown.len();
    let intervals = intervals.iter().map(|it| (it.first, it.last, "restorable".to_owned()));
    let flushes = shown.into_iter().map(|flush| match flush.databases.bits() {
        u16::MAX => (flush.before, flush.after, "flush of all databases".to_owned()),
        _ => (flush.before, flush.after, format!("flush of database {}", flush.databases)),
    });
    let gaps = gaps(archive).map(|(from, to)| (from, to, "gap".to_owned()));
    let losses = losses
        .iter()
        .map(|it| (it.before, it.after, format!("loss of {}", it.accepted.shard.escape_debug())));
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

#[cfg(test)]
mod tests {
    use ring::DatabaseSet;

    use super::*;

    #[test]
    fn later_flushes_hide_neither_an_accident_nor_another_database() {
        let id: BackupId = "20260314T030000.120Z-5f0c91ab".parse().unwrap();
        let flush = |bits, is_routine| Flush {
            databases: DatabaseSet::from_bits(bits),
            before: id,
            after: id,
            is_routine,
        };
        let mut flushes = vec![flush(1, false), flush(2, true)];
        flushes.extend([flush(1, true); 100]);
        assert_eq!(shown(&flushes)[MAX_FLUSHES_SHOWN..], [&flushes[1], &flushes[0]]);
    }
}
