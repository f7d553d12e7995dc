//! Shell. The API server as this test uses it for itself: objects as JSON, by their paths.

use anyhow::Context;
use e2e::form::Objects;
use http::{Request, header};
use kube::{Client, Error};
use serde_json::{Value, json};

/// Where the kinds of objects are that a cluster consists of: name in the API, and group.
const KINDS: [(&str, &str); 12] = [
    ("deployments", "apis/apps/v1"),
    ("kvclusters", "apis/ringkv.dev/v1alpha1"),
    ("networkpolicies", "apis/networking.k8s.io/v1"),
    ("persistentvolumeclaims", "api/v1"),
    ("poddisruptionbudgets", "apis/policy/v1"),
    ("pods", "api/v1"),
    ("rolebindings", "apis/rbac.authorization.k8s.io/v1"),
    ("roles", "apis/rbac.authorization.k8s.io/v1"),
    ("secrets", "api/v1"),
    ("serviceaccounts", "api/v1"),
    ("services", "api/v1"),
    ("statefulsets", "apis/apps/v1"),
];

/// Begins the names of the other clusters of an operator, and of their objects.
pub(crate) const BYSTANDER: &str = "bystander-";

/// Asks the API server.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) Client);

impl Api {
    /// An object, or `None`.
    pub(crate) async fn find(&self, path: &str) -> anyhow::Result<Option<Value>> {
        self.send("GET", path, &Value::Null, &[404]).await
    }

    /// An object that has to be there.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.find(path).await?.with_context(|| format!("{path} is not there"))
    }

    /// Makes an object; one that is there is as good.
    pub(crate) async fn create(&self, path: &str, object: &Value) -> anyhow::Result<()> {
        self.send("POST", path, object, &[409]).await.map(drop)
    }

    /// Changes an object by a merge patch; false where it is not there.
    pub(crate) async fn merge(&self, path: &str, patch: &Value) -> anyhow::Result<bool> {
        Ok(self.send("PATCH", path, patch, &[404]).await?.is_some())
    }

    /// Deletes an object; one that is not there is as good, and so is another one of its name.
    pub(crate) async fn delete(&self, path: &str, options: &Value) -> anyhow::Result<()> {
        self.send("DELETE", path, options, &[404, 409]).await.map(drop)
    }

    /// Whether a pod may be evicted now. It is not.
    pub(crate) async fn may_evict(&self, namespace: &str, pod: &str) -> anyhow::Result<bool> {
        let path = format!("{}/eviction?dryRun=All", within(namespace, "pods", pod));
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod },
        });
        Ok(self.send("POST", &path, &eviction, &[429]).await?.is_some())
    }

    /// Everything in a namespace of the kinds that a cluster consists of, except the bystanders.
    pub(crate) async fn objects(&self, namespace: &str) -> anyhow::Result<Objects> {
        let mut objects = Objects::new();
        for (kind, _) in KINDS {
            let list = self.get(&within(namespace, kind, "")).await?;
            let mut items = list["items"].as_array().cloned().unwrap_or_default();
            items.retain(|one| !one["metadata"]["name"].to_string().contains(BYSTANDER));
            objects.insert(kind.to_owned(), items);
        }
        Ok(objects)
    }

    /// The answer; `None` where it is one of these refusals.
    async fn send(
        &self,
        method: &str,
        path: &str,
        body: &Value,
        refusals: &[u16],
    ) -> anyhow::Result<Option<Value>> {
        let patch = if method == "PATCH" { "merge-patch+" } else { "" };
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::CONTENT_TYPE, format!("application/{patch}json"));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        match self.0.request(request.body(body.into_bytes())?).await {
            Ok(answer) => Ok(Some(answer)),
            Err(Error::Api(status)) if refusals.contains(&status.code) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("{method} {path}")),
        }
    }
}

/// The path of an object, or of all of a kind where the name is empty.
pub(crate) fn within(namespace: &str, kind: &str, name: &str) -> String {
    let group = KINDS.iter().find(|(known, _)| *known == kind).map_or("api/v1", |(_, group)| group);
    let path = format!("/{group}/namespaces/{namespace}/{kind}");
    if name.is_empty() { path } else { format!("{path}/{name}") }
}

/// The string in a JSON value, or an empty string if it holds none.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
