//! Shell. The test's own Kubernetes client, which addresses objects by path and handles them as
//! JSON.

use anyhow::Context;
use e2e::canonical::Objects;
use http::{Request, header};
use kube::{Client, Error};
use serde_json::{Value, json};

/// The resource types that make up a cluster: the plural name and the API group's path.
const KINDS: [(&str, &str); 14] = [
    ("cronjobs", "apis/batch/v1"),
    ("deployments", "apis/apps/v1"),
    ("jobs", "apis/batch/v1"),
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

/// The name prefix of bystander clusters and their objects.
pub(crate) const BYSTANDER: &str = "bystander-";

/// A direct connection to the API server, which bypasses the fault proxy.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) Client);

impl Api {
    /// Gets an object, or `None` if it does not exist.
    pub(crate) async fn find(&self, path: &str) -> anyhow::Result<Option<Value>> {
        self.send("GET", path, &Value::Null, &[404]).await
    }

    /// Gets an object that must exist.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.find(path).await?.with_context(|| format!("{path} does not exist"))
    }

    /// Creates an object, unless it already exists.
    pub(crate) async fn create(&self, path: &str, object: &Value) -> anyhow::Result<()> {
        self.send("POST", path, object, &[409]).await.map(drop)
    }

    /// Applies a merge patch. Returns `false` if the object does not exist.
    pub(crate) async fn merge(&self, path: &str, patch: &Value) -> anyhow::Result<bool> {
        Ok(self.send("PATCH", path, patch, &[404]).await?.is_some())
    }

    /// Deletes an object. Succeeds too if the object is already gone or a precondition fails.
    pub(crate) async fn delete(&self, path: &str, options: &Value) -> anyhow::Result<()> {
        self.send("DELETE", path, options, &[404, 409]).await.map(drop)
    }

    /// Checks with a dry run whether a pod could be evicted now.
    pub(crate) async fn may_evict(&self, namespace: &str, pod: &str) -> anyhow::Result<bool> {
        let path = format!("{}/eviction?dryRun=All", namespaced_path(namespace, "pods", pod));
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod },
        });
        Ok(self.send("POST", &path, &eviction, &[429]).await?.is_some())
    }

    /// Lists the objects of all cluster resource types in a namespace, except those of bystanders.
    pub(crate) async fn objects(&self, namespace: &str) -> anyhow::Result<Objects> {
        let mut objects = Objects::new();
        for (kind, _) in KINDS {
            let list = self.get(&namespaced_path(namespace, kind, "")).await?;
            let mut items = list["items"].as_array().cloned().unwrap_or_default();
            items.retain(|one| !one["metadata"]["name"].to_string().contains(BYSTANDER));
            objects.insert(kind.to_owned(), items);
        }
        Ok(objects)
    }

    /// Sends a request and returns the response, or `None` if its status is a tolerated error code.
    async fn send(
        &self,
        method: &str,
        path: &str,
        body: &Value,
        tolerated: &[u16],
    ) -> anyhow::Result<Option<Value>> {
        let patch = if method == "PATCH" { "merge-patch+" } else { "" };
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::CONTENT_TYPE, format!("application/{patch}json"));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        match self.0.request(request.body(body.into_bytes())?).await {
            Ok(response) => Ok(Some(response)),
            Err(Error::Api(status)) if tolerated.contains(&status.code) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("{method} {path}")),
        }
    }
}

/// The path of a namespaced object, or of the collection if `name` is empty.
pub(crate) fn namespaced_path(namespace: &str, kind: &str, name: &str) -> String {
    let group = KINDS.iter().find(|(known, _)| *known == kind).map_or("api/v1", |(_, group)| group);
    let path = format!("/{group}/namespaces/{namespace}/{kind}");
    if name.is_empty() { path } else { format!("{path}/{name}") }
}

/// The string in a JSON value, or an empty string if it holds none.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
