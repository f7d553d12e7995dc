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

use crate::api_error::{has_changed, in_words};
use crate::config::Config;
use crate::election::Election;

const LEASE: &str = "ringkv-operator";
/// Interval between polls of the Lease, and the timeout of each. A leader gets several attempts to
/// renew before it must step down.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// This process's part in leader election, as a standby or as the leader.
pub(crate) struct Candidate {
    leases: Api<Lease>,
    election: Election,
    began: Instant,
    /// The last error, so that it is logged only once.
    told: Option<String>,
}

impl Candidate {
    pub(crate) fn new(client: Client, config: &Config) -> Self {
        Self {
            leases: Api::namespaced(client, &config.own_namespace),
            election: Election::new(&config.identity),
            began: Instant::now(),
            told: None,
        }
    }

    /// Waits until this process is the leader.
    pub(crate) async fn elected(&mut self) {
        loop {
            self.look().await;
            if self.leads() {
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Keeps renewing the Lease, and returns when this process is no longer the leader.
    pub(crate) async fn deposed(&mut self) {
        while self.leads() {
            tokio::time::sleep(LOOK_EVERY).await;
            self.look().await;
        }
    }

    /// Releases the Lease if this process holds it, so that a successor need not wait for it.
    pub(crate) async fn resign(&mut self) {
        if !self.leads() {
            return;
        }
        let nobody = json!({
            "acquireTime": null,
            "holderIdentity": null,
            "leaseDurationSeconds": null,
            "renewTime": null,
        });
        let released = async {
            let lease = self.leases.get(LEASE).await?;
            self.write(&lease, nobody).await
        };
        match tokio::time::timeout(LOOK_EVERY, released).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = in_words(&error);
                tracing::warn!(error, "cannot release the Lease; it will expire");
            }
            Err(_) => tracing::warn!("timed out releasing the Lease; it will expire"),
        }
    }

    fn leads(&self) -> bool {
        self.election.leads(self.began.elapsed())
    }

    /// Reads the Lease, and acquires or renews it if possible.
    async fn look(&mut self) {
        let wrong = match tokio::time::timeout(LOOK_EVERY, self.stand()).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) if has_changed(&error) => None,
            Ok(Err(error)) => Some(in_words(&error)),
            Err(_) => Some(format!("no response within {} s", LOOK_EVERY.as_secs())),
        };
        if let Some(error) = wrong.as_ref().filter(|_| self.told != wrong) {
            tracing::warn!(error, "cannot acquire or renew the Lease {LEASE}; retrying");
        }
        self.told = wrong;
    }

    async fn stand(&mut self) -> Result<(), Error> {
        let lease = match self.leases.get_opt(LEASE).await? {
            Some(lease) => lease,
            None => self.create().await?,
        };
        let (seen, none) = (self.began.elapsed(), LeaseSpec::default());
        let record = lease.spec.as_ref().unwrap_or(&none);
        let Some(next) = self.election.look(record, seen, &MicroTime(Timestamp::now())) else {
            return Ok(());
        };
        self.write(&lease, json!(next)).await?;
        self.election.won(seen);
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
