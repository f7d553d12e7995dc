//! Pure. The format of DIR/upgrade.json, which holds the pinned cluster version and the state of
//! the rollback window.

use std::str::FromStr;

use rebalance::WindowRecord;
use ring::{ClusterVersion, RingDocument};
use serde::{Deserialize, Serialize};

/// The value of `--cluster-version`: a version, or `None` for `auto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Pin(Option<ClusterVersion>);

impl FromStr for Pin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let version = (text != "auto").then(|| text.parse()).transpose();
        version.map(Self).map_err(|remedy| format!("{remedy}, or auto to remove the pin"))
    }
}

impl TryFrom<String> for Pin {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Pin> for String {
    fn from(Pin(version): Pin) -> Self {
        version.map_or_else(|| "auto".to_owned(), |version| version.to_string())
    }
}

/// The contents of upgrade.json. A missing file means the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UpgradeFile {
    cluster_version: Pin,
    /// Absent while there is nothing to remember.
    window: Option<Window>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Window {
    /// The coordinator's term when the record was last valid.
    term: u64,
    #[serde(flatten)]
    record: WindowRecord,
}

impl UpgradeFile {
    /// The file for this pin and record, while the coordinator has this term.
    pub(super) fn new(pinned: Option<ClusterVersion>, record: WindowRecord, term: u64) -> Self {
        let has_progress = record.healthy_seconds > 0 || record.is_finalizing;
        Self {
            cluster_version: Pin(pinned),
            window: has_progress.then_some(Window { term, record }),
        }
    }

    /// Applies the option, if it was given. Every start takes a new term, so a term that this file
    /// does not know means that another release may have run since, which resets the count.
    pub(super) fn at_start(self, option: Option<Pin>, document: Option<&RingDocument>) -> Self {
        let term = document.map(|document| document.term);
        let mut record = self.record();
        if self.window.map(|window| window.term) != term {
            record.healthy_seconds = 0;
        }
        let Pin(pinned) = option.unwrap_or(self.cluster_version);
        Self::new(pinned, record, term.unwrap_or_default())
    }

    /// Fails if the pin rules out the migration without which this release serves no clients.
    pub(super) fn check_consent(&self, document: Option<&RingDocument>) -> Result<(), String> {
        let baseline = ClusterVersion::BASELINE;
        let Some(pinned) = self.pinned().filter(|pinned| *pinned < baseline) else { return Ok(()) };
        let remedy = match document.map(RingDocument::version) {
            Some(current) if current >= baseline => return Ok(()),
            Some(current) => format!(
                "nothing was changed; keep using the previous release, or make a backup and start \
                 with --cluster-version {baseline}, which migrates the data and rules out a \
                 rollback to {}",
                current.oldest_release()
            ),
            None => format!("start with --cluster-version {baseline} or auto"),
        };
        Err(format!(
            "the cluster version is pinned to {pinned}, but this release serves only {baseline} \
             and later; {remedy}"
        ))
    }

    pub(super) const fn pinned(&self) -> Option<ClusterVersion> {
        self.cluster_version.0
    }

    pub(super) fn record(&self) -> WindowRecord {
        self.window.as_ref().map(|window| window.record.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &str = include_str!("../../../fixtures/upgrade-1.json");

    #[test]
    fn the_pin_outlasts_a_rollback_but_the_count_does_not() {
        let file: UpgradeFile = serde_json::from_str(FIXTURE).unwrap();
        assert_eq!(serde_json::to_string_pretty(&file).unwrap(), FIXTURE.trim_end());
        let id = "1".repeat(32);
        let ring = RingDocument::bootstrap(&id, ring::Placement::Classic, 1, [("kv-0", &*id)]);
        for (term, seconds) in [(7, 1_200), (8, 0)] {
            let document = RingDocument { term, ..ring.clone().unwrap() };
            let started = file.clone().at_start(None, Some(&document));
            assert_eq!(started.pinned(), Some(ClusterVersion::V0_3));
            assert_eq!(started.record().healthy_seconds, seconds);
        }
        assert_eq!(file.at_start("auto".parse().ok(), None), UpgradeFile::default());
    }

    #[test]
    fn a_finalization_is_remembered_in_any_term() {
        let record = WindowRecord { is_finalizing: true, ..WindowRecord::default() };
        assert_eq!(UpgradeFile::new(None, record.clone(), 7).at_start(None, None).record(), record);
    }

    #[test]
    fn a_file_without_a_valid_pin_is_refused() {
        for (from, to) in [(r#""0.3""#, r#""0.9""#), (r#""0.3""#, "99"), ("cluster_", "")] {
            assert!(serde_json::from_str::<UpgradeFile>(&FIXTURE.replace(from, to)).is_err());
        }
    }

    #[test]
    fn an_invalid_pin_lists_the_choices() {
        assert_eq!(
            "0.3.0".parse::<Pin>().unwrap_err(),
            "use 0.5 or 0.6, or auto to remove the pin"
        );
    }
}
