//! Pure. How a storage pod that cannot run tells the operator why.

use handoff::ClusterId;
use serde::{Deserialize, Serialize};

/// Keeps the report within the 4 KiB of a termination message, even if every character is escaped.
const MAX_ERROR_CHARS: usize = 500;

/// The termination message of a storage container that has failed, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExitReport {
    /// The fatal error.
    pub error: String,
    /// The cluster that the volume belongs to, if the pod was started for another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_cluster_id: Option<ClusterId>,
}

impl ExitReport {
    /// The file from which the kubelet reads a termination message by default.
    pub const PATH: &str = "/dev/termination-log";

    /// Builds a report, truncating a long error.
    #[must_use]
    pub fn new(error: &str, volume_cluster_id: Option<ClusterId>) -> Self {
        Self { error: error.chars().take(MAX_ERROR_CHARS).collect(), volume_cluster_id }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_report_fits_into_a_termination_message() {
        let report = ExitReport::new(&"\u{1}".repeat(10_000), Some(ClusterId(7)));
        assert!(serde_json::to_vec(&report).unwrap().len() <= 4096);
    }
}
