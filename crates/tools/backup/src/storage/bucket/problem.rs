//! Pure. Reduces an error of `object_store` to its cause.
//!
//! The full text is never shown: it has the request's URL and the response's body, and both may
//! contain credentials.

use std::error::Error;

use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Error::{BadSegment, EmptySegment};

use crate::error::StorageProblem;

/// `object_store` offers the status and the body of a response only as text, after this prefix.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";
/// Azure deletes in batches. The text for a part of one ends with `: REASON (code: STATUS)`.
const BATCH_PREFIX: &str = "Bulk delete request failed ";
const MAX_CODE_BYTES: usize = 64;
const MAX_MESSAGE_CHARS: usize = 200;

/// Why one request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) problem: StorageProblem,
    /// Whether the storage has asked for fewer requests.
    pub(super) is_busy: bool,
}

impl Failure {
    pub(super) const fn busy(reason: String) -> Self {
        Self { problem: StorageProblem::Unavailable(reason), is_busy: true }
    }

    /// Whether every copy of the request would fail in the same way.
    pub(super) const fn is_conclusive(&self) -> bool {
        use StorageProblem::{Archived, ChecksumRequired, NoBucket, NotFound};
        matches!(self.problem, NotFound | NoBucket | Archived | ChecksumRequired)
    }
}

impl From<StorageProblem> for Failure {
    fn from(problem: StorageProblem) -> Self {
        Self { problem, is_busy: false }
    }
}

#[allow(clippy::needless_pass_by_value, reason = "the signature that `map_err` needs")]
pub(super) fn classify(error: object_store::Error) -> Failure {
    // One such name fails a whole listing.
    if let object_store::Error::InvalidPath {
        source: EmptySegment { path } | BadSegment { path, .. },
    } = &error
    {
        return StorageProblem::Other(format!(
            "ringkv cannot list names with `//`, `.`, `..` or control characters; rename the \
             objects that start with {path:?}, or move them out of the location"
        ))
        .into();
    }
    let first: &(dyn Error + 'static) = &error;
    let chain = || std::iter::successors(Some(first), |&error| error.source());
    let cause = chain().last().map(ToString::to_string).unwrap_or_default();
    if let Some(response) = cause.strip_prefix(STATUS_PREFIX) {
        return classify_response(response);
    }
    if let Some(failure) = classify_batch_part(&cause) {
        return failure;
    }
    let other = |text: &str| StorageProblem::Other(text.to_owned());
    let http_error = chain().find_map(|error| error.downcast_ref::<HttpError>());
    Failure::from(match http_error.map(HttpError::kind) {
        _ if cause.contains("scheme is not allowed") => other(
            "the endpoint does not use TLS; use https://, or set AWS_ALLOW_HTTP=true \
             (GOOGLE_ALLOW_HTTP, AZURE_ALLOW_HTTP)",
        ),
        _ if cause.contains("invalid peer certificate") => StorageProblem::Other(format!(
            "{cause}; check the endpoint, or pass its CA certificate with --storage-ca-file"
        )),
        Some(HttpErrorKind::Timeout) => StorageProblem::Unavailable("timed out".to_owned()),
        Some(_) => StorageProblem::Unavailable(cause),
        None if cause.contains("redirect") => other("the bucket is elsewhere; check AWS_REGION"),
        None if matches!(error, object_store::Error::NotFound { .. }) => StorageProblem::NotFound,
        None => StorageProblem::Other(format!("{cause}; check the endpoint and the credentials")),
    })
}

/// Classifies the response to one part of a batch, if `cause` describes one. `object_store` drops
/// its error code, but Azure repeats the message as the reason phrase.
fn classify_batch_part(cause: &str) -> Option<Failure> {
    let part = cause.strip_prefix(BATCH_PREFIX)?.strip_suffix(')')?;
    let (rest, status) = part.rsplit_once(" (code: ")?;
    let phrase: String = rest.rsplit_once(": ")?.1.chars().take(MAX_MESSAGE_CHARS).collect();
    // Unlike a whole response, a part cannot come from a proxy.
    let code = (status == "404").then_some("BlobNotFound");
    Some(classify_status(&format!("{status} {phrase}"), code, &phrase))
}

/// Classifies a response, given as `403 Forbidden: <body>`.
fn classify_response(response: &str) -> Failure {
    let (status, body) = response.split_once(": ").unwrap_or((response, ""));
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let code = code.map(|(code, _)| code).filter(|code| {
        code.len() <= MAX_CODE_BYTES && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
    });
    let message = body.split_once("<Message>").and_then(|(_, rest)| rest.split_once("</Message>"));
    classify_status(status, code, message.map_or("", |(message, _)| message))
}

/// Classifies a status such as `403 Forbidden`, with the storage's error code and message.
fn classify_status(status: &str, code: Option<&str>, message: &str) -> Failure {
    let reason = code.map_or_else(|| status.to_owned(), |code| format!("{status}, {code}"));
    let locked = || format!("{reason}; raise --keep-days above the bucket's lock");
    let mentions = |word: &str| {
        [code.unwrap_or(""), message].iter().any(|text| text.to_ascii_lowercase().contains(word))
    };
    Failure::from(match (status.get(..3).and_then(|digits| digits.parse::<u16>().ok()), code) {
        // S3 uses this code while another request for the object is in progress.
        (Some(429 | 503), _) | (_, Some("OperationAborted")) => return Failure::busy(reason),
        (Some(507), _) => StorageProblem::Full,
        (Some(400 | 403 | 409), _) if mentions("quota") => StorageProblem::Full,
        (_, Some("InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated")) => {
            StorageProblem::Archived
        }
        // S3 has no code of its own for this.
        (Some(400), _) if mentions("content-md5") => StorageProblem::ChecksumRequired,
        // Only the message explains these codes, and it is not about credentials.
        (_, Some("InvalidRequest" | "NotImplemented")) => {
            let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
            StorageProblem::Other(format!("{reason}: {message:?}; check the bucket's settings"))
        }
        (_, Some("RetentionPolicyNotMet" | "BlobImmutableDueToPolicy")) => {
            StorageProblem::Other(locked())
        }
        (Some(409), _) if mentions("immutable") => StorageProblem::Other(locked()),
        (_, Some("NoSuchBucket" | "ContainerNotFound")) => StorageProblem::NoBucket,
        (_, Some("AuthorizationHeaderMalformed" | "PermanentRedirect")) => {
            StorageProblem::Other(format!("{reason}; check AWS_REGION"))
        }
        (_, Some("RequestTimeTooSkewed")) => {
            StorageProblem::Other(format!("{reason}; correct this machine's clock"))
        }
        (Some(401 | 403), _) | (_, Some("ExpiredToken" | "InvalidToken")) => {
            StorageProblem::Denied(reason)
        }
        // A proxy whose backend is down may answer 404 too, but without an error code. Believing
        // it would make a complete backup look unfinished, and retention would delete that.
        (Some(404), Some(_)) => StorageProblem::NotFound,
        (Some(404 | 408 | 500 | 502 | 504), _) | (_, Some("RequestTimeout")) => {
            StorageProblem::Unavailable(reason)
        }
        (Some(409 | 412), _) => {
            StorageProblem::Other(format!("{reason}; check the object's locks and leases"))
        }
        _ => StorageProblem::Other(format!("{reason}; check the endpoint and the credentials")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_reduced_to_its_cause_and_remedy() {
        for (status, code, message, expected) in [
            ("403 Forbidden", "InvalidAccessKeyId", "No key hunter2", "check the credentials"),
            ("403 Forbidden", "AccessDenied", "Bucket size quota is reached", "is full"),
            ("507 Insufficient Storage", "XMinioStorageFull", "", "is full"),
            ("404 Not Found", "NoSuchBucket", "", "create it"),
            ("404 Not Found", "NoSuchKey", "", "it does not exist"),
            ("400 Bad Request", "AuthorizationHeaderMalformed", "hunter2", "AWS_REGION"),
            ("403 Forbidden", "InvalidObjectState", "", "it is archived"),
            ("409 Conflict", "BlobArchived", "", "it is archived"),
            ("400 Bad Request", "InvalidRequest", "Content-MD5 is required", "checksum"),
            ("400 Bad Request", "InvalidRequest", "Use SSE", "Use SSE"),
            ("403 Forbidden", "RetentionPolicyNotMet", "", "--keep-days"),
            ("503 Service Unavailable", "SlowDown", "", "unavailable"),
            ("418 I'm a teapot", "key=hunter2", "", "418 I'm a teapot; check the endpoint"),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            let text = classify_response(&format!("{status}: {body}")).problem.to_string();
            assert!(text.contains(expected) && !text.contains("hunter2"), "{code}: {text}");
        }
    }

    #[test]
    fn an_object_that_cannot_be_listed_is_named() {
        for name in ["demo//x", "demo/../x"] {
            let error = object_store::path::Path::parse(name).unwrap_err();
            let text = classify(error.into()).problem.to_string();
            assert!(text.contains(name) && text.contains("rename"), "{text}");
        }
    }

    #[test]
    fn only_the_storage_itself_can_report_a_missing_file() {
        for body in ["", "404 page not found", "<html><h1>404 Not Found</h1></html>"] {
            let problem = classify_response(&format!("404 Not Found: {body}")).problem;
            assert_eq!(problem, StorageProblem::Unavailable("404 Not Found".to_owned()));
        }
    }
}
