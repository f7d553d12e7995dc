//! Shell. Bystanders are additional clusters managed by a bench's operator. Their pods stay
//! pending, so they cost no processes, but the operator has to reconcile them like any other
//! cluster.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Context;
use e2e::wait;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::watcher::{self, Event, watcher};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::api::{BYSTANDER, namespaced_path};
use crate::bench::{Bench, WAIT_TIMEOUT};
use crate::lifecycle::NOWHERE;

/// A cluster counts as ignored if its status takes longer than this to reflect a change.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

impl Bench {
    /// Creates bystanders until there are `total`, every second one with three replicas. Waits
    /// until the operator reports that their pods cannot be scheduled.
    pub(crate) async fn add_bystanders(&mut self, total: usize) -> anyhow::Result<()> {
        let new = self.bystanders..total;
        for number in new.clone() {
            let selector = json!({ "example.com/disk": NOWHERE });
            let spec = json!({
                "replicas": 3,
                "copies": if number % 2 == 0 { 1 } else { 3 },
                "storage": { "class": NOWHERE },
                "node": { "nodeSelector": selector },
                "router": { "replicas": 1, "nodeSelector": selector },
            });
            self.create(&name(number), &spec).await?;
            self.bystanders += 1;
        }
        for number in new {
            let path = namespaced_path(&self.namespace, "kvclusters", &name(number));
            wait::until(&path, WAIT_TIMEOUT, async || {
                let status = self.api.get(&path).await?["status"].take();
                anyhow::ensure!(is_pending(&status), "the status is {status}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Changes the specs of these bystanders concurrently, and waits until each status reflects the
    /// change. Returns the latencies in ascending order.
    pub(crate) async fn change_bystanders(
        &mut self,
        numbers: Range<usize>,
    ) -> anyhow::Result<Vec<Duration>> {
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        self.bystander_changes += 1;
        let value = 1_000 + self.bystander_changes;
        let kind = GroupVersionKind::gvk("ringkv.dev", "v1alpha1", "KvCluster");
        let (client, kind) = (self.api.0.clone(), ApiResource::from_gvk(&kind));
        let clusters = kube::Api::<DynamicObject>::namespaced_with(client, &self.namespace, &kind);
        let mut events = watcher(clusters, watcher::Config::default()).boxed();
        while !matches!(events.try_next().await?, Some(Event::InitDone) | None) {}

        let (started, mut times) = (Instant::now(), Vec::new());
        let patch = json!({ "spec": { "replaceAfterSeconds": value } });
        let mut waiting: BTreeSet<String> = numbers.map(name).collect();
        let paths: Vec<_> =
            waiting.iter().map(|it| namespaced_path(&self.namespace, "kvclusters", it)).collect();
        let patches = try_join_all(paths.iter().map(|path| self.api.merge(path, &patch)));
        let statuses = async {
            while !waiting.is_empty() {
                let event = events.try_next().await?.context("the watch has ended")?;
                if let Event::Apply(DynamicObject { metadata, data, .. }) = event
                    && data["spec"]["replaceAfterSeconds"] == value
                    && data["status"]["observedGeneration"].as_i64() == metadata.generation
                    && metadata.name.is_some_and(|name| waiting.remove(&name))
                {
                    times.push(started.elapsed());
                }
            }
            Ok(())
        };
        let both = timeout(STATUS_TIMEOUT, async { tokio::try_join!(patches, statuses) }).await;
        both.with_context(|| format!("the operator ignores {waiting:?}"))??;
        Ok(times)
    }
}

fn name(number: usize) -> String {
    format!("{BYSTANDER}{number}")
}

/// Whether a status counts all pods and includes the scheduler's message.
fn is_pending(status: &Value) -> bool {
    status["replicas"] == 3 && status["conditions"].to_string().contains("nodes are available")
}
