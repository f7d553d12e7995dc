//! One bucket of S3, Google Cloud Storage or Azure Blob Storage on loopback, with the provider's
//! listings, deletions, errors and directories, and with faults that a test can inject.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, stream};
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::Provider::{self, Azure, Google, S3};
use crate::{Environment, Location, Storage, StorageOptions};

/// Small, so that most listings have several pages.
const PAGE_ROWS: usize = 2;
const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

/// A status, an error code and a message.
type Refusal = (u16, &'static str, &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Put,
    Get,
    List,
    Delete,
}

/// What happens to one request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The provider asks for fewer requests.
    Busy,
    /// The credentials lack a permission.
    Denied,
    /// A retention policy protects the object.
    Locked,
    /// A proxy answers 404 without an error code.
    ProxyNotFound,
    /// The request takes effect, but gets no response.
    LostResponse,
    /// The request takes effect after this time.
    Slow(Duration),
    /// A download pauses for this time after its first byte.
    Stall(Duration),
}

#[derive(Default)]
pub(super) struct Bucket {
    /// The contents of each object, or `None` once it has been archived.
    pub(super) objects: BTreeMap<String, Option<Bytes>>,
    /// The directories of a hierarchical namespace, which outlive their files. S3 has none.
    pub(super) directories: BTreeSet<String>,
    /// Refuses to replace objects. On S3, it also requires checksums, as Object Lock does.
    pub(super) is_write_once: bool,
    /// The faults of the next requests.
    pub(super) faults: BTreeMap<Action, VecDeque<Fault>>,
    pub(super) n_requests: BTreeMap<Action, usize>,
}

#[derive(Clone)]
pub(super) struct Imitation {
    pub(super) provider: Provider,
    bucket: Arc<Mutex<Bucket>>,
}

impl Imitation {
    /// Starts an empty bucket, and returns it with a client for the prefix `demo`. The client has
    /// an explicit endpoint and credentials, so it contacts nothing else.
    pub(super) async fn start(provider: Provider) -> (Self, Storage) {
        let imitation = Self { provider, bucket: Arc::default() };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let routes = axum::Router::new().route("/{*path}", axum::routing::any(serve));
        let (routes, plaintext) = (routes.with_state(imitation.clone()), net::Tls::default());
        tokio::spawn(net::http::serve(listener, routes, plaintext.into(), pending()));
        let variables = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("GOOGLE_BASE_URL", &endpoint),
            ("GOOGLE_ALLOW_HTTP", "true"),
            ("GOOGLE_BEARER_TOKEN", "token"),
            ("AZURE_STORAGE_ENDPOINT", &endpoint),
            ("AZURE_ALLOW_HTTP", "true"),
            ("AZURE_STORAGE_ACCOUNT_NAME", "account"),
            ("AZURE_STORAGE_ACCOUNT_KEY", "c2VjcmV0"),
        ];
        let environment = Environment(variables.map(|(k, v)| (k.into(), v.into())).into());
        let options = StorageOptions { environment, ..StorageOptions::default() };
        let location =
            Location::Bucket { provider, bucket: "bucket".into(), prefix: "demo".into() };
        (imitation, Storage::new(location, &options).unwrap())
    }

    pub(super) fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().unwrap()
    }

    /// Sets the faults of the next requests for an action, and counts those requests from zero.
    pub(super) fn inject(&self, action: Action, faults: impl IntoIterator<Item = Fault>) {
        let mut bucket = self.bucket();
        bucket.faults.insert(action, faults.into_iter().collect());
        bucket.n_requests.insert(action, 0);
    }

    fn next_fault(&self, action: Action) -> Option<Fault> {
        let mut bucket = self.bucket();
        *bucket.n_requests.entry(action).or_default() += 1;
        bucket.faults.get_mut(&action)?.pop_front()
    }

    fn refusal(&self, fault: Fault) -> Option<Refusal> {
        Some(match (fault, self.provider) {
            (Fault::Busy, S3) => (503, "SlowDown", "Reduce your request rate."),
            (Fault::Busy, Google) => (429, "SlowDown", "The object exceeded its rate limit."),
            (Fault::Busy, Azure) => (503, "ServerBusy", "The server is busy."),
            (Fault::Denied, S3 | Google) | (Fault::Locked, S3) => (403, "AccessDenied", "Denied."),
            (Fault::Denied, Azure) => (403, "AuthorizationPermissionMismatch", "Not authorized."),
            (Fault::Locked, Google) => (403, "RetentionPolicyNotMet", "The object is retained."),
            (Fault::Locked, Azure) => (409, "BlobImmutableDueToPolicy", "The blob is immutable."),
            _ => return None,
        })
    }

    fn missing(&self) -> Refusal {
        (404, if self.provider == Azure { "BlobNotFound" } else { "NoSuchKey" }, "Not found.")
    }

    fn put(&self, name: &str, headers: &HeaderMap, body: Bytes) -> Result<Response, Refusal> {
        let mut bucket = self.bucket();
        if bucket.is_write_once {
            if self.provider == S3 && !headers.contains_key("x-amz-checksum-sha256") {
                return Err((400, "InvalidRequest", "Content-MD5 is required"));
            }
            if bucket.objects.contains_key(name) {
                return Err(self.refusal(Fault::Locked).unwrap());
            }
        }
        bucket.objects.insert(name.to_owned(), Some(body));
        if self.provider != S3 {
            bucket.directories.extend(name.match_indices('/').map(|(end, _)| name[..end].into()));
        }
        Ok([("etag", "1")].into_response())
    }

    fn get(&self, name: &str, fault: Option<Fault>) -> Result<Response, Refusal> {
        let bucket = self.bucket();
        let mut data = match (bucket.objects.get(name), self.provider) {
            (Some(Some(data)), _) => data.clone(),
            (Some(None), Azure) => return Err((409, "BlobArchived", "The blob is archived.")),
            (Some(None), _) => return Err((403, "InvalidObjectState", "It is archived.")),
            (None, Azure) if bucket.directories.contains(name) => Bytes::new(),
            (None, _) => return Err(self.missing()),
        };
        let length = data.len().to_string();
        let body = if let Some(Fault::Stall(time)) = fault {
            let rest = data.split_off(1);
            let rest = stream::once(sleep(time)).map(move |()| rest.clone());
            Body::from_stream(stream::iter([data]).chain(rest).map(Ok::<_, !>))
        } else {
            Body::from(data)
        };
        let headers = [("etag", "1"), ("last-modified", DATE), ("content-length", &length)];
        Ok((headers, body).into_response())
    }

    fn delete(&self, name: &str) -> Result<Response, Refusal> {
        let (mut bucket, prefix) = (self.bucket(), format!("{name}/"));
        if bucket.objects.keys().chain(&bucket.directories).any(|it| it.starts_with(&prefix))
            && self.provider == Azure
        {
            return Err((409, "DirectoryIsNotEmpty", "The directory is not empty."));
        }
        // Google's folders have an API of their own, and S3 never reports a missing object.
        let is_deleted = bucket.objects.remove(name).is_some()
            || (self.provider == Azure && bucket.directories.remove(name))
            || self.provider == S3;
        if is_deleted { Ok(StatusCode::NO_CONTENT.into_response()) } else { Err(self.missing()) }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Response {
        let (bucket, prefix) = (self.bucket(), &query["prefix"]);
        let is_shallow = query.contains_key("delimiter");
        let files = bucket.objects.iter().map(|(name, data)| (name.clone(), data.as_ref()));
        let directories = bucket.directories.iter().map(|name| (format!("{name}/"), None));
        let mut rows = BTreeMap::new();
        for (name, data) in files.chain(directories) {
            let Some(rest) = name.strip_prefix(prefix).filter(|it| !it.is_empty()) else {
                continue;
            };
            if let Some((child, _)) = rest.split_once('/').filter(|_| is_shallow) {
                let child = format!("{prefix}{child}/");
                rows.insert(child.clone(), self.prefix_row(&child));
            } else if self.provider == Azure || !name.ends_with('/') {
                rows.insert(name.clone(), self.object_row(&name, data.map_or(0, Bytes::len)));
            }
        }
        let start = query.get("marker").or(query.get("continuation-token"));
        let mut rows = rows.range(start.cloned().unwrap_or_default()..);
        let mut page: Vec<&str> = rows.by_ref().take(PAGE_ROWS).map(|(_, row)| &row[..]).collect();
        // Rows of one kind must be adjacent.
        page.sort_unstable();
        let (page, next) = (page.concat(), rows.next().map(|(name, _)| &name[..]));
        let text = if self.provider == Azure {
            let next = element("NextMarker", next.unwrap_or_default());
            element("EnumerationResults", &(element("Blobs", &page) + &next))
        } else {
            let next = next.map(|name| element("NextContinuationToken", name));
            element("ListBucketResult", &(page + &next.unwrap_or_default()))
        };
        text.into_response()
    }

    fn prefix_row(&self, name: &str) -> String {
        match self.provider {
            Azure => element("BlobPrefix", &element("Name", name)),
            S3 | Google => element("CommonPrefixes", &element("Prefix", name)),
        }
    }

    fn object_row(&self, name: &str, size: usize) -> String {
        let (name, kind) = name.strip_suffix('/').map_or((name, "file"), |it| (it, "directory"));
        match self.provider {
            Azure => format!(
                "<Blob><Name>{name}</Name><Properties><Last-Modified>{DATE}</Last-Modified>\
                 <Content-Length>{size}</Content-Length><Content-Type>text/plain</Content-Type>\
                 <ResourceType>{kind}</ResourceType></Properties></Blob>"
            ),
            S3 | Google => format!(
                "<Contents><Key>{name}</Key><Size>{size}</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            ),
        }
    }
}

async fn serve(
    State(imitation): State<Imitation>,
    Path(mut path): Path<String>,
    Query(query): Query<BTreeMap<String, String>>,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let is_batch = query.get("comp").is_some_and(|it| it == "batch");
    if is_batch {
        let (_, request) = str::from_utf8(&body).unwrap().split_once("DELETE /").unwrap();
        request.split(' ').next().unwrap().clone_into(&mut path);
    }
    let name = path.trim_start_matches("bucket/");
    let action = match method {
        Method::PUT => Action::Put,
        _ if is_batch || method == Method::DELETE => Action::Delete,
        _ if query.contains_key("prefix") => Action::List,
        _ => Action::Get,
    };
    let fault = imitation.next_fault(action);
    match fault {
        Some(Fault::ProxyNotFound) => return StatusCode::NOT_FOUND.into_response(),
        Some(Fault::Slow(time)) => sleep(time).await,
        _ => {}
    }
    let result = match (fault.and_then(|it| imitation.refusal(it)), action) {
        (Some(refusal), _) => Err(refusal),
        (None, Action::Put) => imitation.put(name, &headers, body),
        (None, Action::Get) => imitation.get(name, fault),
        (None, Action::List) => Ok(imitation.list(&query)),
        (None, Action::Delete) => imitation.delete(name),
    };
    if matches!(fault, Some(Fault::LostResponse)) {
        return pending().await;
    }
    match result {
        result if is_batch => batch_response(result.err()),
        Ok(response) => response,
        Err(refusal) => (StatusCode::from_u16(refusal.0).unwrap(), error(refusal)).into_response(),
    }
}

/// Azure accepts a batch as a whole, and reports the status of its deletion in the body.
fn batch_response(refusal: Option<Refusal>) -> Response {
    let part = match refusal {
        Some(refusal @ (status, code, message)) => {
            format!("{status} {message}\r\nx-ms-error-code: {code}\r\n\r\n{}", error(refusal))
        }
        None => "202 Accepted\r\n\r\n".to_owned(),
    };
    let body = format!(
        "--part\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {part}\r\n\
         --part--\r\n"
    );
    let headers = [("content-type", "multipart/mixed; boundary=part")];
    (StatusCode::ACCEPTED, headers, body).into_response()
}

fn error((_, code, message): Refusal) -> String {
    element("Error", &(element("Code", code) + &element("Message", message)))
}

fn element(name: &str, content: &str) -> String {
    format!("<{name}>{content}</{name}>")
}
