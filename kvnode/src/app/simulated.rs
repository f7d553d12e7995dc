//! Shell. Serves a shard on the simulation's single thread.

use std::io;

use ring::RangeSet;
use shard_api::{RangeClaim, ShardView};
use shell::task::spawn_local;
use tokio::sync::{oneshot, watch};

use super::{Listeners, Parts, assemble, data_thread_result, supervise};
use crate::config::Config;
use crate::control::OpenedVolume;
use crate::executor::PublishedView;
use crate::run_error::RunError;
use crate::server::DataServer;

/// Lets the simulation observe which ranges a running shard serves.
#[derive(Debug)]
pub struct Probe(watch::Receiver<PublishedView>);

impl Probe {
    pub(crate) fn of(data: &DataServer) -> Self {
        let mut view = data.executor.watch_view();
        view.mark_changed();
        Self(view)
    }

    /// Returns the ranges being served, or `None` if the view is unchanged since the last call.
    pub fn serving(&mut self) -> Option<RangeSet> {
        if !self.0.has_changed().unwrap_or(false) {
            return None;
        }
        let view: ShardView =
            serde_json::from_slice(self.0.borrow_and_update().revision.json()).ok()?;
        let serves = |claim: &RangeClaim| view.admitted && !claim.frozen;
        Some(view.ranges.ranges_where(serves))
    }
}

/// Like [`super::serve`], but in a `LocalSet`. `prepare` sees the data server before it starts.
pub(crate) async fn serve(
    config: &Config,
    listeners: Listeners,
    opened: OpenedVolume,
    prepare: impl FnOnce(DataServer) -> DataServer,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let Parts { data, control, drain } = assemble(config, listeners, &opened)?;
    let serving = prepare(data).serve_simulated(opened.clock.clone());
    let (ended, mut end) = oneshot::channel();
    spawn_local(async move { ended.send(serving.await) });
    let outcome = supervise(opened, control, drain, &mut end, stop).await;
    if end.is_terminated() { outcome } else { outcome.and(data_thread_result(end.await)) }
}
