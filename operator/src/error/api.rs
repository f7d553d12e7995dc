//! Pure. Classifies and formats errors from the Kubernetes API server.

use kube::Error;

/// Whether the object was deleted or modified since it was observed (404 or 409).
pub(crate) fn is_conflict_or_gone(error: &Error) -> bool {
    matches!(error, Error::Api(status) if matches!(status.code, 404 | 409))
}

/// Whether the operator lacks the RBAC permission for the request.
pub(crate) fn is_forbidden(error: &Error) -> bool {
    matches!(error, Error::Api(status) if status.code == 403)
}

/// Returns the error's message without the rest of the API response, for display to users.
pub(crate) fn error_message(error: &Error) -> String {
    match error {
        Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        Error::Service(source) => source.to_string(),
        error => error.to_string(),
    }
}
