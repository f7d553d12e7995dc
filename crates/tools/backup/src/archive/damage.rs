//! Pure. Works out which periods of an archive its bad files make unrestorable.

use super::moment::format_time;
use super::timeline::Timeline;

const MAX_FILES_NAMED: usize = 10;

/// A missing or damaged file.
pub(super) struct Fault {
    /// The Unix time of the point whose manifest it is, or lists it.
    pub(super) needed_ms: u64,
    /// The file, and what is wrong with it.
    pub(super) problem: String,
}

struct Period<'a> {
    first_ms: u64,
    last_ms: u64,
    problems: Vec<&'a str>,
}

/// One line for each broken period, with its files and the nearest good points. The faults must be
/// in the order of their times.
pub(super) fn describe(timeline: &Timeline, faults: &[Fault]) -> Vec<String> {
    let mut periods: Vec<Period<'_>> = Vec::new();
    for fault in faults {
        let first_ms = fault.needed_ms;
        let last = timeline.restorable().rfind(|point| point.since_ms < first_ms);
        let last_ms = last.map_or(first_ms, |point| point.unix_ms().max(first_ms));
        match periods.last_mut() {
            Some(period) if first_ms <= period.last_ms => {
                period.last_ms = period.last_ms.max(last_ms);
                period.problems.push(&fault.problem);
            }
            _ => periods.push(Period { first_ms, last_ms, problems: vec![&fault.problem] }),
        }
    }
    let is_broken = |ms: u64| periods.iter().any(|it| (it.first_ms..=it.last_ms).contains(&ms));
    let good = timeline.restorable().map(|point| point.id).filter(|id| !is_broken(id.unix_ms()));
    let good = Vec::from_iter(good);
    let lines = periods.iter().map(|period| {
        let mut files = period.problems[..period.problems.len().min(MAX_FILES_NAMED)].join("; ");
        if let n_more @ 1.. = period.problems.len().saturating_sub(MAX_FILES_NAMED) {
            files = format!("{files}; and {n_more} more");
        }
        let earlier = good.iter().rfind(|id| id.unix_ms() < period.first_ms);
        let later = good.iter().find(|id| id.unix_ms() > period.last_ms);
        let advice = match (earlier, later) {
            (Some(earlier), Some(later)) => {
                format!("the nearest good points are --id {earlier} and --id {later}")
            }
            (Some(id), None) | (None, Some(id)) => format!("the nearest good point is --id {id}"),
            (None, None) => "the archive has no good point".to_owned(),
        };
        format!(
            "the points from {} to {} are broken: {files}; {advice}",
            format_time(period.first_ms),
            format_time(period.last_ms)
        )
    });
    lines.collect()
}
