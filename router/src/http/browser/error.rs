//! Pure. Why a request of the key browser fails.

use axum::http::StatusCode;
use bytes::Bytes;
use resp::Value;
use resp::redis::ErrorKind;

use crate::http::HttpError;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum BrowseError {
    /// The query is invalid. The text names the remedy.
    Query(String),
    /// The user's rights forbid a command that the request needs.
    Denied(HttpError),
    NoSuchKey,
    /// The key, field or index of a download does not exist.
    NoSuchValue,
    /// The parameters of a download do not suit the key's type.
    NotDownloadable,
    /// The router is overloaded, starting or stopping.
    Busy,
    /// The deadline has passed. Holds the names of the unreachable shards.
    Timeout(Vec<String>),
    /// The replies exceed this many bytes.
    TooLarge(usize),
    /// An error reply.
    Command(ErrorKind, String),
    UnexpectedReply,
}

impl BrowseError {
    pub(super) fn of_reply(text: &[u8]) -> Self {
        Self::Command(ErrorKind::of(text), String::from_utf8_lossy(text).into_owned())
    }

    /// The error for a reply that does not have the expected form.
    pub(super) fn unexpected(reply: &Value) -> Self {
        match reply {
            Value::Error(text) => Self::of_reply(text),
            _ => Self::UnexpectedReply,
        }
    }
}

pub(super) fn array(reply: &Value) -> Result<&[Value], BrowseError> {
    reply.as_slice().ok_or_else(|| BrowseError::unexpected(reply))
}

pub(super) fn string(reply: &Value) -> Result<&Bytes, BrowseError> {
    reply.as_bytes().ok_or_else(|| BrowseError::unexpected(reply))
}

/// Splits a page of a scan, or an entry of a stream, into its cursor or ID and its elements.
pub(super) fn labeled_array(reply: &Value) -> Result<(&Bytes, &[Value]), BrowseError> {
    let [label, elements] = array(reply)? else { return Err(BrowseError::UnexpectedReply) };
    Ok((string(label)?, array(elements)?))
}

impl From<BrowseError> for HttpError {
    fn from(error: BrowseError) -> Self {
        match error {
            BrowseError::Query(detail) => {
                Self::new(StatusCode::BAD_REQUEST, "invalid query", detail)
            }
            BrowseError::Denied(error) => error,
            BrowseError::NoSuchKey => {
                let detail = "this database has no such key; it may have expired or been deleted";
                Self::new(StatusCode::NOT_FOUND, "no such key", detail)
            }
            BrowseError::NoSuchValue => {
                let detail = "there is no such value; it may have expired or been deleted";
                Self::new(StatusCode::NOT_FOUND, "no such value", detail)
            }
            BrowseError::NotDownloadable => {
                let detail =
                    "name a string, a document, a hash and its field, or a list and an index";
                Self::new(StatusCode::BAD_REQUEST, "invalid query", detail)
            }
            BrowseError::Busy => {
                let detail = "the router is busy, starting or stopping; try again";
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "too busy", detail)
            }
            BrowseError::Timeout(shards) => {
                let cause = if shards.is_empty() {
                    "a shard did not reply in time".to_owned()
                } else {
                    format!("the router cannot reach {}", shards.join(", "))
                };
                let detail = format!("{cause}; try again, or look up another shard's key by name");
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "try again", detail)
            }
            BrowseError::TooLarge(limit) => {
                let detail = format!("this page takes over {limit} bytes; use a Redis client");
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "page too large", detail)
            }
            BrowseError::Command(ErrorKind::WrongType, _) => {
                let detail = "the key now holds another type of value; open it again";
                Self::new(StatusCode::CONFLICT, "key replaced", detail)
            }
            BrowseError::Command(kind, text) if kind.is_transient() => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "try again", text)
            }
            BrowseError::Command(_, text) => {
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, "server error", text)
            }
            BrowseError::UnexpectedReply => {
                Self::new(StatusCode::BAD_GATEWAY, "bad answer", "a shard sent an unexpected reply")
            }
        }
    }
}
