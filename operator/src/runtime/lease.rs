//! Shell. Acquires and renews the Lease that lets one operator act at a time.
//!
//! The Lease alone does not protect data, since two processes can briefly both believe that they
//! hold it. The term of the ring document does: shards reject requests with a lower term.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Error, ResourceExt};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::election::Election;
use crate::config::Config;
use crate::error::api::{error_message, is_conflict_or_gone};

const LEASE: &str = "ringkv-operator";
/// Interval between polls of the Lease, and the timeout of each. A leader gets several attempts to
/// renew before it must step down.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// This process's part in leader election, as a standby or as the leader.
pub(crate) struct Candidate {
    leases: Api<Lease>,
    election: Election,
    started: Instant,
    /// The last error, so that it is logged only once.
    last_error: Option<String>,
}

impl Candidate {
    pub(crate) fn new(client: Client, config: &Config) -> Self {
        Self {
            leases: Api::namespaced(client, &config.own_namespace),
            election: Election::new(&config.identity),
            started: Instant::now(),
            last_error: None,
        }
    }

    /// Waits until this process is the leader.
    pub(crate) async fn acquire(&mut self) {
        loop {
            self.poll().await;
            if self.is_leader() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Keeps renewing the Lease, and returns when this process is no longer the leader.
    pub(crate) async fn renew_until_lost(&mut self) {
        while self.is_leader() {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.poll().await;
        }
    }

    /// Releases the Lease if this process holds it, so that a successor need not wait for it.
    pub(crate) async fn release(&mut self) {
        if !self.is_leader() {
            return;
        }
        let released_spec = json!({
            "acquireTime": null,
            "holderIdentity": null,
            "leaseDurationSeconds": null,
            "renewTime": null,
        });
        let released = async {
            let lease = self.leases.get(LEASE).await?;
            self.write(&lease, released_spec).await
        };
        match tokio::time::timeout(POLL_INTERVAL, released).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = error_message(&error);
                tracing::warn!(error, "cannot release the Lease; it will expire");
            }
            Err(_) => tracing::warn!("timed out releasing the Lease; it will expire"),
        }
    }

    fn is_leader(&self) -> bool {
        self.election.is_leader(self.started.elapsed())
    }

    /// Reads the Lease, and acquires or renews it if possible.
    async fn poll(&mut self) {
        let failure = match tokio::time::timeout(POLL_INTERVAL, self.try_acquire()).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) if is_conflict_or_gone(&error) => None,
            Ok(Err(error)) => Some(error_message(&error)),
            Err(_) => Some(format!("no response within {} s", POLL_INTERVAL.as_secs())),
        };
        if let Some(error) = failure.as_ref().filter(|_| self.last_error != failure) {
            tracing::warn!(error, "cannot acquire or renew the Lease {LEASE}; retrying");
        }
        self.last_error = failure;
    }

    async fn try_acquire(&mut self) -> Result<(), Error> {
        let lease = match self.leases.get_opt(LEASE).await? {
            Some(lease) => lease,
            None => self.create().await?,
        };
        let (seen, none) = (self.started.elapsed(), LeaseSpec::default());
        let record = lease.spec.as_ref().unwrap_or(&none);
        let Some(next) = self.election.observe(record, seen, &MicroTime(Timestamp::now())) else {
            return Ok(());
        };
        self.write(&lease, json!(next)).await?;
        self.election.record_renewal(seen);
        Ok(())
    }

    async fn create(&self) -> Result<Lease, Error> {
        let metadata = ObjectMeta { name: Some(LEASE.to_owned()), ..ObjectMeta::default() };
        self.leases.create(&PostParams::default(), &Lease { metadata, spec: None }).await
    }

    /// Writes the record, unless the Lease was modified since it was read.
    async fn write(&self, read: &Lease, record: Value) -> Result<(), Error> {
        let version = json!({ "resourceVersion": read.resource_version(), "uid": read.uid() });
        let patch = Patch::Merge(json!({ "metadata": version, "spec": record }));
        self.leases.patch(LEASE, &PatchParams::default(), &patch).await.map(drop)
    }
}

#[cfg(test)]
mod tests;
