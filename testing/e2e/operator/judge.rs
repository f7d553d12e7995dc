//! Shell. Judges every pod and every claim that goes: none may go that is needed.
//!
//! The moment at which a pod or claim is asked to go is the last one at which everything is still
//! there: the ring document is read live, and the server says itself what it owns.
//!
//! The operator may delete the claim of a server that stays only once the node of its volume has
//! been lost for `replaceAfterSeconds`. Its other conditions always hold here: a cluster loses one
//! node at a time, and there is a free one.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use serde_json::Value;

use crate::api::{Api, text, within};
use crate::lock;
use crate::workflow::REPLACE_AFTER;

/// What a server last said of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastState {
    pub(crate) owns: bool,
    /// Whether it ever owned something.
    pub(crate) ever_granted: bool,
    pub(crate) is_retired: bool,
}

/// What the test itself has done to a claim.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fate {
    Deleted,
    /// The node of its volume has been lost since then.
    NodeLost(Instant),
}

/// Judges, and remembers.
pub(crate) struct Judge {
    api: Api,
    /// By UID of the claim: what the server on it said when its pod went.
    last: Mutex<BTreeMap<String, LastState>>,
    /// By UID of the claim.
    pub(crate) fates: Mutex<BTreeMap<String, Fate>>,
    /// What should not have been, each with its namespace before it.
    accusations: Mutex<Vec<String>>,
}

impl Judge {
    pub(crate) fn new(api: Api) -> Self {
        Self { api, last: Mutex::default(), fates: Mutex::default(), accusations: Mutex::default() }
    }

    /// What should not have been in that namespace.
    pub(crate) fn accusations(&self, namespace: &str) -> Vec<String> {
        let here = format!("{namespace}/");
        lock(&self.accusations).iter().filter(|one| one.starts_with(&here)).cloned().collect()
    }

    pub(crate) fn accuse(&self, object: &Value, what: &str) {
        let metadata = &object["metadata"];
        let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
        lock(&self.accusations).push(format!("{namespace}/{name}: {what}"));
    }

    /// A server's pod is asked to go, and its process still runs, unless it was on its way.
    pub(crate) async fn pod_goes(
        &self,
        pod: &Value,
        claim_uid: &str,
        last: Option<LastState>,
    ) -> anyhow::Result<()> {
        // It has to go for a new volume.
        if lock(&self.fates).contains_key(claim_uid) {
            return Ok(());
        }
        if let Some(last) = last {
            lock(&self.last).insert(claim_uid.to_owned(), last);
        }
        let (metadata, server) = (&pod["metadata"], text(&pod["metadata"]["name"]));
        let Some((resource, ordinal)) = self.cluster(pod, &server).await? else { return Ok(()) };
        // It was of an earlier resource of that name, with which it goes.
        let made = |metadata: &Value| text(&metadata["creationTimestamp"]);
        if made(metadata) < made(&resource["metadata"]) {
            return Ok(());
        }
        let cluster = text(&resource["metadata"]["name"]);
        let set = within(&text(&metadata["namespace"]), "statefulsets", &cluster);
        let set = self.api.find(&set).await?.unwrap_or_default();
        if set["spec"].is_null() || set["metadata"]["deletionTimestamp"].is_string() {
            self.accuse(pod, "its StatefulSet went");
        } else if set["spec"]["replicas"].as_i64().is_some_and(|replicas| ordinal >= replicas) {
            self.judge(pod, &resource, &server, last);
        } else if metadata["labels"]["controller-revision-hash"] == set["status"]["updateRevision"]
        {
            self.accuse(pod, "a pod of the present revision was replaced");
        }
        Ok(())
    }

    /// A claim is asked to go, or gone.
    pub(crate) async fn claim_goes(&self, claim: &Value) -> anyhow::Result<()> {
        let metadata = &claim["metadata"];
        if let Some(fate) = lock(&self.fates).get(&text(&metadata["uid"])) {
            if matches!(fate, Fate::NodeLost(since) if since.elapsed() < REPLACE_AFTER) {
                self.accuse(claim, "it went before its node was lost for replaceAfterSeconds");
            }
            return Ok(());
        }
        let server = text(&metadata["name"]).trim_start_matches("data-").to_owned();
        let Some((resource, _)) = self.cluster(claim, &server).await? else { return Ok(()) };
        let last = lock(&self.last).get(&text(&metadata["uid"])).copied();
        self.judge(claim, &resource, &server, last);
        if metadata["annotations"]["ringkv.dev/retired"].is_null() {
            self.accuse(claim, "a claim went that is not marked as retired");
        }
        Ok(())
    }

    /// What a server is needed for.
    fn judge(&self, object: &Value, cluster: &Value, server: &str, last: Option<LastState>) {
        let ring = &cluster["status"]["ring"];
        let listed = [&ring["members"], &ring["leaving"]];
        let mut listed = listed.into_iter().filter_map(Value::as_array).flatten();
        if listed.any(|member| member["name"] == server) {
            self.accuse(object, "it went, and the ring document lists its server");
        }
        if last.is_some_and(|last| last.owns || (last.ever_granted && !last.is_retired)) {
            self.accuse(object, &format!("it went, and its server last said {last:?}"));
        }
    }

    /// The resource that a server belongs to, and its number. `None` if the resource is gone or on
    /// its way out, and everything may go.
    async fn cluster(&self, object: &Value, server: &str) -> anyhow::Result<Option<(Value, i64)>> {
        let Some((cluster, ordinal)) = server.rsplit_once('-') else { return Ok(None) };
        let path = within(&text(&object["metadata"]["namespace"]), "kvclusters", cluster);
        let found = self.api.find(&path).await?;
        let living = found.filter(|one| one["metadata"]["deletionTimestamp"].is_null());
        Ok(living.zip(ordinal.parse().ok()))
    }
}
