//! Pure. Formats the reasons why a cluster is waiting, and filters out the short-lived ones.

use std::collections::BTreeMap;
use std::time::Duration;

use rebalance::{LostVolume, Status};

use crate::output::humanize;

/// Reasons that clear sooner than this, as they do during startup, are not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// The current reasons, each with the time it first appeared and whether it has been reported.
#[derive(Debug, Default)]
pub(crate) struct Reasons(BTreeMap<String, (Duration, bool)>);

impl Reasons {
    /// Records the current reasons and returns those to report. A reason is reported once, unless
    /// it clears and comes back.
    pub(crate) fn observe(&mut self, now: Duration, reasons: &[String]) -> Vec<String> {
        self.0.retain(|known, _| reasons.contains(known));
        let mut to_report = Vec::new();
        for reason in reasons {
            let (since, reported) = self.0.entry(reason.clone()).or_insert((now, false));
            if !*reported && now.saturating_sub(*since) >= REPORT_AFTER {
                *reported = true;
                to_report.push(reason.clone());
            }
        }
        to_report
    }
}

/// One line for each reason in the status, followed by the refusals and data losses that need a
/// user's decision.
pub(crate) fn collect(status: &Status) -> Vec<String> {
    let reasons = status.reasons.iter().chain(&status.colocation_refusals);
    reasons.map(|reason| waiting_text(reason)).chain(status.lost.iter().map(lost_text)).collect()
}

/// Labels a reason, which the status has only as prose, without repeating its first word.
fn waiting_text(reason: &str) -> String {
    if reason.starts_with("waiting") { reason.to_owned() } else { format!("waiting: {reason}") }
}

/// Describes a lost volume and the two ways to recover.
fn lost_text(lost: &LostVolume) -> String {
    let name = &lost.shard.name;
    format!(
        "lost: the volume of {name} is missing, with {} of the keys; restore it, or accept \
         the loss with `ringkv accept-loss {name}`",
        humanize::percent(lost.share)
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Reasons, waiting_text};

    #[test]
    fn only_lasting_reasons_are_reported_and_only_once() {
        let mut reasons = Reasons::default();
        let mut at = |seconds, now: &[&str]| {
            let now: Vec<String> = now.iter().map(|text| (*text).to_owned()).collect();
            reasons.observe(Duration::from_secs(seconds), &now)
        };
        assert!(at(0, &["kv-0 is down", "kv-1 is down"]).is_empty());
        assert_eq!(at(3, &["kv-0 is down"]), ["kv-0 is down"]);
        assert!(at(9, &["kv-0 is down", "kv-1 is down"]).is_empty());
        assert!(at(10, &["kv-1 is down"]).is_empty());
        assert_eq!(at(12, &["kv-0 is down", "kv-1 is down"]), ["kv-1 is down"]);
    }

    #[test]
    fn a_reason_says_waiting_once() {
        assert_eq!(waiting_text("kv-0 is down"), "waiting: kv-0 is down");
        assert_eq!(waiting_text("waiting for kv-0"), "waiting for kv-0");
    }
}
