//! Pure. Connects the rollback window to a KvCluster's spec, status and events (ADR 54).

pub(crate) mod settings;

use crd::{KvClusterStatus, VersionStatus};
use rebalance::{PinInstructions, RollbackWindow, Upgrade, UpgradeStage, WindowRecord};

const INSTRUCTIONS: PinInstructions =
    PinInstructions { pin: "set spec.clusterVersion to", unpin: "unset spec.clusterVersion" };

/// Continues the window from the stored status.
pub(crate) fn stored_window(status: &KvClusterStatus) -> RollbackWindow {
    RollbackWindow::new(INSTRUCTIONS, stored_record(status))
}

/// The record of the window that a status holds.
pub(crate) fn stored_record(status: &KvClusterStatus) -> WindowRecord {
    let record = status.version.as_ref().map(|version| WindowRecord {
        release: version.image.clone(),
        is_pinned: version.pinned,
        healthy_seconds: version.healthy_seconds.try_into().unwrap_or(0),
        is_finalizing: stage_of(status) == Some(UpgradeStage::Finalizing),
    });
    record.unwrap_or_default()
}

/// The value of `status.version`.
pub(crate) fn version_status(upgrade: &Upgrade) -> VersionStatus {
    let Upgrade { status, record, .. } = upgrade.clone();
    VersionStatus {
        current: status.current,
        oldest_release: status.oldest_release,
        stage: format!("{:?}", status.stage),
        seconds_left: status.seconds_left.map(u64::cast_signed),
        message: status.message,
        image: record.release,
        pinned: record.is_pinned,
        healthy_seconds: record.healthy_seconds.cast_signed(),
    }
}

/// The stage that a status shows.
pub(crate) fn stage_of(status: &KvClusterStatus) -> Option<UpgradeStage> {
    serde_json::from_value(status.version.as_ref()?.stage.as_str().into()).ok()
}

#[cfg(test)]
mod tests;
