//! Shell. The interface through which the ownership actor runs handoffs and trim jobs.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use handoff::{Handoff, HandoffId, TrimKind, Version};
use parking_lot::Mutex;
use ring::RangeSet;

use super::Progress;

/// A command from the actor to a handoff driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverCommand {
    /// Cancels the handoff. A frozen source requests the target's decision instead.
    Cancel,
    /// The peer has been declared dead.
    PeerDead,
}

/// A set of records to delete.
#[derive(Clone, Debug)]
pub(crate) struct TrimJob {
    pub(crate) id: HandoffId,
    pub(crate) kind: TrimKind,
    pub(crate) ranges: RangeSet,
    pub(crate) max_version: Version,
    /// Set to abort the job when the ranges are needed again.
    pub(crate) stop: Arc<AtomicBool>,
}

/// Runs one driver per unfinished handoff, and the trim jobs that follow handoffs.
pub(crate) trait Drivers: Send + Sync {
    /// Starts a driver. A copying source requests its capture before this returns, so the capture
    /// takes effect before anything that is published later.
    fn start(self: Arc<Self>, id: HandoffId, handoff: &Handoff, progress: Arc<Mutex<Progress>>);

    /// Sends a command to the handoff's driver, if it is running.
    fn send_command(&self, id: HandoffId, command: DriverCommand);

    /// Starts a trim job, which notifies the actor when it finishes.
    fn trim(self: Arc<Self>, job: TrimJob);
}
