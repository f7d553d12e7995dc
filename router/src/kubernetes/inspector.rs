//! Shell. Polls the shards for `/status` and `/plan`, so that neither depends on the operator.
//!
//! One task does the polling, and all requests share its surveys. It polls on request, and from
//! each change of the ring until the cluster has converged. Otherwise it sends nothing.

use std::sync::Arc;
use std::time::Duration;

use crd::api::ClusterName;
use rebalance::{ChangeError, ClusterState, Observer, Preview, PreviewRequest, Status, Survey};
use shard_api::{Access, ShardClient};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::advice::{balance_command, scale_command};
use super::resource::{Resource, shard_names};
use super::watch_state::ObservedState;

/// A shard that takes longer to report its state counts as unreachable.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for counting one batch of keys.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after each survey, however many requests arrive.
const MIN_POLL_PAUSE: Duration = Duration::from_millis(250);
/// The pauses between surveys that nobody has requested: during a rebalance, and during an outage.
const MOVING_POLL_PAUSE: Duration = Duration::from_secs(1);
const BLOCKED_POLL_PAUSE: Duration = Duration::from_secs(5);
/// A request waits for the next survey only if the last one is older than this. A client that polls
/// therefore never waits for a shard that hangs.
const MAX_SURVEY_AGE: Duration = Duration::from_secs(2);
/// How long a request waits for a survey.
const MAX_SURVEY_WAIT: Duration = Duration::from_secs(10);

/// Reports on a cluster that the operator manages.
pub(crate) struct Inspector {
    cluster: ClusterName,
    observed: watch::Receiver<Arc<ObservedState>>,
    observer: Observer,
    requested: Notify,
    /// The latest survey, and when it ended.
    surveys: watch::Sender<Option<(Instant, Arc<Survey>)>>,
}

impl Inspector {
    pub(crate) fn new(
        cluster: ClusterName,
        observed: watch::Receiver<Arc<ObservedState>>,
        access: &Access,
    ) -> Self {
        let client = |timeout| {
            ShardClient::new(timeout).with_token(access.token.as_ref()).with_tls(access.tls.clone())
        };
        let observer = Observer::new(client(POLL_TIMEOUT), client(COUNT_TIMEOUT));
        let (requested, surveys) = Default::default();
        Self { cluster, observed, observer, requested, surveys }
    }

    /// Polls the shards whenever necessary, until the watches stop.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changes = self.observed.clone();
        loop {
            let observed = Arc::clone(&changes.borrow());
            let state = self.poll(&observed).await;
            sleep(MIN_POLL_PAUSE).await;
            let pause = match state {
                None | Some(ClusterState::Converged) => Duration::MAX,
                Some(ClusterState::Moving) => MOVING_POLL_PAUSE,
                Some(_) => BLOCKED_POLL_PAUSE,
            };
            let ring_changes = async {
                let has_changed = |now: &Arc<ObservedState>| {
                    (now.ring_epoch(), &now.shards) != (observed.ring_epoch(), &observed.shards)
                };
                changes.wait_for(has_changed).await.is_ok()
            };
            tokio::select! {
                is_watching = ring_changes => if !is_watching { return },
                () = self.requested.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Publishes a new survey and returns the cluster's state, or `None` if there is no ring.
    async fn poll(&self, observed: &ObservedState) -> Option<ClusterState> {
        let document = observed.document.as_deref()?.clone();
        let resource = Resource::new(&self.cluster, observed);
        let addresses = resource.addresses();
        let from = resource.reported.rebalance.and_then(|it| it.from.try_into().ok());
        let survey =
            self.observer.survey(document, addresses, resource.desired.shards, from).await?;
        let state = survey.status.state;
        self.surveys.send_replace(Some((Instant::now(), Arc::new(survey))));
        Some(state)
    }

    /// Returns a recent survey, and requests the next one.
    async fn survey(&self) -> Result<Arc<Survey>, ChangeError> {
        if self.observed.borrow().document.is_none() {
            return Err(ChangeError::Starting);
        }
        self.requested.notify_one();
        let mut surveys = self.surveys.subscribe();
        let recent = surveys.wait_for(|survey| {
            survey.as_ref().is_some_and(|(ended_at, _)| ended_at.elapsed() <= MAX_SURVEY_AGE)
        });
        let recent = timeout(MAX_SURVEY_WAIT, recent).await.ok().and_then(|it| it.ok()?.clone());
        recent.map(|(_, survey)| survey).ok_or(ChangeError::Starting)
    }

    /// Calls `read` with the KvCluster as it is now.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Resource<'_>) -> T) -> T {
        let observed = Arc::clone(&self.observed.borrow());
        read(&Resource::new(&self.cluster, &observed))
    }

    /// Returns the cluster status, with key counts only if `recount` is set.
    pub(crate) async fn status(&self, recount: bool) -> Result<Status, ChangeError> {
        if self.observed.borrow().document.is_none() {
            return Ok(self.read(|resource| resource.status(None)));
        }
        let survey = self.survey().await?;
        let status = match recount {
            true => self.observer.status_counted(&survey, survey.status.max_count_age()).await,
            false => survey.status.clone(),
        };
        Ok(self.read(|resource| resource.status(Some(status))))
    }

    /// Reports what scaling or a balance would move, and the command that does it.
    pub(crate) async fn preview(&self, request: PreviewRequest) -> Result<Preview, ChangeError> {
        let PreviewRequest { shards, estimate } = request;
        let sites = self.read(|resource| resource.observed.sites.clone());
        let Some(shards) = shards else {
            let preview =
                self.observer.preview(&*self.survey().await?, None, estimate, sites).await?;
            return Ok(Preview { command: Some(balance_command(&self.cluster, "")), ..preview });
        };
        if !(1..=ring::MAX_MEMBERS).contains(&shards) {
            return Err(ChangeError::InvalidShardCount(shards));
        }
        let (survey, members) = (self.survey().await?, shard_names(&self.cluster, shards));
        let mut preview = self.observer.preview(&survey, Some(members), estimate, sites).await?;
        let (factor, is_required) =
            self.read(|resource| (resource.desired.replication_factor, resource.requires_replicas));
        if shards < factor && !is_required {
            preview.warnings.push(format!(
                "with fewer than {factor} shards, the cluster first deletes all but one replica of \
                 each, and then survives the loss of no volume"
            ));
        } else if shards < factor {
            preview.refused.push(format!(
                "a replication factor of {factor} needs at least {factor} shards; set spec.copies \
                 to 1 first"
            ));
        }
        Ok(Preview { command: Some(scale_command(&self.cluster, &shards)), ..preview })
    }
}
