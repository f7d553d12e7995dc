//! Shell. A read-only counterpart of the coordinator. It polls the shards, and derives the status
//! and previews with the coordinator's own planner, but never executes a plan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use capacity::Sites;
use ring::RingDocument;
use shard_api::{ShardAddresses, ShardClient};
use shell::clock::{Clock as _, SystemClock};
use tokio::sync::Mutex;

use self::tracker::Tracker;
use crate::config::DEFAULT_MIN_BALANCED_BYTES;
use crate::count::Counter;
use crate::observe::{Observation, observe};
use crate::status::{ChangeError, Preview, Status};

mod tracker;

/// Reports on a cluster whose coordinator runs elsewhere, or is down.
pub struct Observer {
    client: ShardClient,
    counter: Counter,
    tracker: Arc<Mutex<Tracker>>,
    clock: SystemClock,
}

/// The result of polling every shard once.
#[derive(Debug)]
pub struct Survey {
    /// The status, without key counts.
    pub status: Status,
    observation: Arc<Observation>,
}

impl Observer {
    /// Creates an observer. A shard that does not respond within the timeout of `polling` is
    /// unreachable. Keys are counted with `counting`.
    #[must_use]
    pub fn new(polling: ShardClient, counting: ShardClient) -> Self {
        let (tracker, clock) = (Arc::default(), SystemClock::new());
        Self {
            client: polling,
            counter: Counter::new(counting, DEFAULT_MIN_BALANCED_BYTES),
            tracker,
            clock,
        }
    }

    /// Polls the shards. Call it at least once before each rebalance, and regularly during it.
    /// `n_previous_members` is the size of the ring before a rebalance that is already under way.
    /// Returns `None` if the document's cluster ID is invalid, or the runtime is shutting down.
    pub async fn survey(
        &self,
        document: RingDocument,
        addresses: BTreeMap<String, ShardAddresses>,
        desired_members: Vec<String>,
        n_previous_members: Option<usize>,
    ) -> Option<Survey> {
        let mut tracker = Arc::clone(&self.tracker).lock_owned().await;
        tracker.progress.assume_previous_members(n_previous_members);
        let cluster = document.cluster.parse().ok()?;
        let mut observation = observe(&self.client, cluster, Some(document), addresses).await;
        let now = self.clock.monotonic();
        // Planning takes a while on a large ring.
        let planned = shell::blocking::run(move || {
            let status = tracker.status(now, &mut observation, desired_members)?;
            Some(Survey { status, observation: Arc::new(observation) })
        });
        planned.await.ok()?
    }

    /// Returns the survey's status with exact key counts that are at most `max_age` old.
    pub async fn status_counted(&self, survey: &Survey, max_age: Duration) -> Status {
        self.counter.recount(&survey.observation, max_age).await;
        let mut status = survey.status.clone();
        self.counter.fill_in(&mut status);
        status
    }

    /// Reports what a change to these members would move, and what would block it. Without members,
    /// reports on a balance of the present ones.
    ///
    /// # Errors
    /// Fails if the members do not make a valid ring.
    pub async fn preview(
        &self,
        survey: &Survey,
        members: Option<Vec<String>>,
        estimate: bool,
        sites: Sites,
    ) -> Result<Preview, ChangeError> {
        self.counter.sites.send_replace(sites);
        self.counter.preview(&survey.observation, members, estimate).await
    }
}
