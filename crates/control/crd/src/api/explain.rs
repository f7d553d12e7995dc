//! Pure. Turns Kubernetes API errors into messages that explain how to fix them.

use std::error::Error;

use kube::core::Status;
use kube::core::response::reason;

use crate::api::ClusterName;

/// Describes a request to the API server for use in an error message.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The cluster that the request is for.
    pub cluster: &'a ClusterName,
    /// The RBAC verbs of the request, such as `get`.
    pub verbs: &'static str,
    /// The RBAC resource of the request, such as `kvclusters`.
    pub resource: &'static str,
    /// The Role that must allow the request.
    pub role: String,
}

/// Describes the error and, if possible, how to fix it.
#[must_use]
pub fn explain(error: &kube::Error, request: &Request<'_>) -> String {
    let Request { cluster, verbs, resource, role } = request;
    let namespace = &cluster.namespace;
    match error {
        kube::Error::Api(status) => match status.code {
            401 => {
                "the API server rejected the token of this pod's service account (401); restart \
                 the pod to get a new token"
                    .to_owned()
            }
            403 => format!(
                "the API server does not allow this pod to {verbs} {resource} (403): the Role \
                 {role} in namespace {namespace} must allow it, and the RoleBinding {role} must \
                 bind that Role to this pod's service account; the operator creates both"
            ),
            404 if is_unknown_resource(status) => {
                format!("the API server does not serve {resource} (404): {CRD_MISSING_HINT}")
            }
            404 => format!("there is no KvCluster {cluster} (404): it was deleted or renamed"),
            code => format!("the API server returned {code}: {}", status.message),
        },
        kube::Error::InferConfig(error) => format!(
            "no API server is configured: this pod has no service account token, and KUBECONFIG \
             does not point to a usable file ({})",
            root_cause(error)
        ),
        error => format!("the API server is unreachable: {}", root_cause(error)),
    }
}

/// The hint shown when the KvCluster CRD is not installed.
pub const CRD_MISSING_HINT: &str = "the CRD is not installed; install the ringkv chart with \
    crds.enabled=true, or run: ringkv crd | kubectl apply --server-side --filename -";

/// Whether a 404 means that the resource type is not served. The 404 for a missing object has the
/// reason `NotFound`, whereas the 404 for an unknown path is plain text.
#[must_use]
pub fn is_unknown_resource(status: &Status) -> bool {
    status.code == 404 && status.reason != reason::NOT_FOUND
}

/// Returns the innermost error's message, because the outer errors add no information.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_explain_how_to_fix_them() {
        let cluster = "apps/demo".parse().expect("a name");
        let role = "demo-nodes".to_owned();
        let request = Request { cluster: &cluster, verbs: "get", resource: "kvclusters", role };
        let status = |code, message: &str, reason: &str| {
            let status = Status::failure(message, reason).with_code(code);
            kube::Error::Api(Box::new(status))
        };
        let refused = std::io::Error::other("connection refused");
        for (error, expected) in [
            (status(403, "it is forbidden", ""), "get kvclusters"),
            (status(403, "it is forbidden", ""), "Role demo-nodes in namespace apps"),
            (status(401, "Unauthorized", ""), "service account (401)"),
            (status(404, "not found", reason::NOT_FOUND), "no KvCluster apps/demo"),
            (status(404, "404 page not found", ""), "not serve kvclusters"),
            (status(404, "404 page not found", ""), "ringkv crd | kubectl"),
            (status(500, "etcd is full", ""), "returned 500: etcd is full"),
            // Only the root cause is shown.
            (kube::Error::ReadEvents(refused), "is unreachable: connection refused"),
        ] {
            let text = explain(&error, &request);
            assert!(text.contains(expected), "{text} does not contain {expected:?}");
        }
    }
}
