//! Shell. The HTTP key-value API at `/kv/{key}`, with versions as ETags for compare-and-set.

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use resp::redis::ErrorKind;
use resp::{Command, Value};

use super::access::Need;
use super::body::{self, ReadError};
use super::conditions::{Conditions, Guard};
use super::routes::{Permit, Routes};
use super::{Api, HttpError};

/// The only database that this API serves.
const DATABASE: u8 = 0;
/// The TTL in seconds, in PUT requests and GET responses.
const TTL_HEADER: &str = "ringkv-ttl";

/// How often to try a conditional write that keeps racing with other writers.
const MAX_WRITE_TRIES: usize = 16;
/// A version that no value ever has.
const NO_VERSION: &str = "0";

#[inline]
pub(super) fn routes() -> Routes {
    const PATH: &str = "/kv/{*key}";
    fn need(args: &[&[u8]]) -> Need {
        Need::Commands(DATABASE, vec![Command::new(args)])
    }
    Routes::default()
        .route(Method::GET, PATH, |uri| Ok(need(&[b"GET", &key(uri)?])), get)
        .route(Method::PUT, PATH, |uri| Ok(need(&[b"SET", &key(uri)?, b""])), put)
        .route(Method::DELETE, PATH, |uri| Ok(need(&[b"DEL", &key(uri)?])), delete)
}

async fn get(State(api): State<Api>, uri: Uri, headers: HeaderMap) -> Result<Response, HttpError> {
    let key = key(&uri)?;
    let conditions = Conditions::of(&headers).map_err(bad_request)?;
    let (reply, account) = api.execute(DATABASE, Command::new(&[&b"RINGKV.GET"[..], &key])).await?;
    match parse_reply(&reply)? {
        Value::Array(Some(parts)) => {
            let [value, version, ttl_ms] = &parts[..] else { return Err(unexpected_reply()) };
            let value = value.as_bytes().cloned().ok_or_else(unexpected_reply)?;
            let version = version_of(version).ok_or_else(unexpected_reply)?;
            if !conditions.match_holds(Some(&version)) {
                return Err(precondition_failed(Some(&version)));
            }
            let response = if conditions.none_match_holds(Some(&version)) {
                body::respond([value].into(), account)
            } else {
                StatusCode::NOT_MODIFIED.into_response()
            };
            // A cached response may be stale, so caches must revalidate it every time.
            let common_headers =
                [(header::ETAG, &*etag(&version)), (header::CACHE_CONTROL, "no-cache")];
            let ttl_ms = ttl_ms.as_integer().filter(|ms| *ms >= 0);
            let ttl = ttl_ms.map(|ms| [(TTL_HEADER, ((ms + 999) / 1_000).to_string())]);
            Ok((common_headers, ttl, response).into_response())
        }
        value if value.is_null() => Err(not_found()),
        _ => Err(unexpected_reply()),
    }
}

async fn put(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, HttpError> {
    let key = key(request.uri())?;
    let conditions = Conditions::of(request.headers()).map_err(bad_request)?;
    let ttl_ms = ttl_ms(request.headers())?.map(|ms| ms.to_string());
    if request.headers().contains_key(header::CONTENT_RANGE) {
        return Err(bad_request("PUT requires a whole value; Content-Range is not supported"));
    }
    let max_value_bytes = api.0.value_limit.for_clients(&api.0.tables.borrow());
    let limit = max_value_bytes.min(api.0.request_bytes_max);
    let mut account = api.0.router.budget.account();
    let value = body::read(request.into_body(), limit, &mut account, |n_bytes| 2 * n_bytes).await;
    let value = value.map_err(|error| match error {
        ReadError::TooLarge => {
            let option =
                if limit < max_value_bytes { "--max-clients-bytes" } else { "--max-value-bytes" };
            let detail =
                format!("a value may be at most {limit} bytes long; split it or raise {option}");
            HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, "value too large", detail)
        }
        ReadError::Broken(cause) => bad_request(format!("cannot read the body: {cause}")),
        ReadError::NoMemory => body::no_memory(),
    })?;
    let mut args: Vec<&[u8]> = vec![b"RINGKV.PUT", &key, &value];
    if let Some(ms) = &ttl_ms {
        args.extend([b"PX", ms.as_bytes()]);
    }
    let WriteResult { version, is_new } =
        conditional_write(&api, &permit, &args, &conditions).await?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
    Ok((status, [(header::ETAG, etag(&version))]).into_response())
}

async fn delete(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let key = key(&uri)?;
    let conditions = Conditions::of(&headers).map_err(bad_request)?;
    conditional_write(&api, &permit, &[b"RINGKV.REMOVE", &key], &conditions).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The result of a successful write.
struct WriteResult {
    version: String,
    /// Whether the write created the key.
    is_new: bool,
}

/// Applies a write if the conditions hold. Conditions that a shard cannot check atomically are
/// evaluated here, and the write is then guarded by the version that satisfied them.
async fn conditional_write(
    api: &Api,
    permit: &Permit,
    args: &[&[u8]],
    conditions: &Conditions,
) -> Result<WriteResult, HttpError> {
    let is_put = args.first().is_some_and(|name| *name == b"RINGKV.PUT");
    let exact_guard = conditions.guard().filter(|guard| is_put || *guard != Guard::Absent);
    // Without an exact guard, the first try fails on purpose to fetch the current version.
    let mut guard = exact_guard.clone().unwrap_or_else(|| Guard::Version(NO_VERSION.to_owned()));
    for _ in 0..MAX_WRITE_TRIES {
        permit.confirm()?;
        let reply = match &guard {
            // The previous version tells whether the key is new.
            Guard::Nothing if is_put => execute(api, &with(args, &[b"OLD"])).await?,
            Guard::Nothing => execute(api, args).await?,
            Guard::Absent => execute(api, &with(args, &[b"IFNONE"])).await?,
            Guard::Version(version) => {
                execute(api, &with(args, &[b"IFMATCH", version.as_bytes()])).await?
            }
        };
        let [done, version, old @ ..] = reply.as_slice().unwrap_or_default() else {
            return Err(unexpected_reply());
        };
        let version = version_of(version);
        if done.as_integer() == Some(1) {
            let was_absent = guard == Guard::Absent || old.first().is_some_and(Value::is_null);
            let version = version.ok_or_else(unexpected_reply)?;
            return Ok(WriteResult { version, is_new: was_absent });
        }
        if version.is_none() && !is_put {
            return Err(not_found());
        }
        let version = version.as_deref();
        let holds = conditions.match_holds(version) && conditions.none_match_holds(version);
        if exact_guard.is_some() || !holds {
            return Err(precondition_failed(version));
        }
        guard = version.map_or(Guard::Absent, |version| Guard::Version(version.to_owned()));
    }
    let detail = "concurrent writes keep changing the value; nothing was applied; try again";
    Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "too busy", detail))
}

fn with<'a>(args: &[&'a [u8]], more: &[&'a [u8]]) -> Vec<&'a [u8]> {
    [args, more].concat()
}

async fn execute(api: &Api, args: &[&[u8]]) -> Result<Value, HttpError> {
    parse_reply(&api.execute_in(DATABASE, Command::new(args)).await?)
}

fn parse_reply(reply: &bytes::Bytes) -> Result<Value, HttpError> {
    match Value::parse(reply).map_err(|_| unexpected_reply())? {
        Value::Error(error) => Err(command_error(&String::from_utf8_lossy(&error))),
        reply => Ok(reply),
    }
}

/// Converts an error reply. The router built the command, so an error is the server's fault unless
/// it is known to concern the client's key, value or TTL.
fn command_error(error: &str) -> HttpError {
    let text = error.split_once(' ').map_or(error, |(_code, text)| text);
    match ErrorKind::of(error) {
        ErrorKind::TryAgain => HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "try again", text),
        ErrorKind::Loading => HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "loading", text),
        ErrorKind::OutcomeUnknown => {
            HttpError::new(StatusCode::BAD_GATEWAY, "outcome unknown", text)
        }
        ErrorKind::DiskFull => HttpError::new(StatusCode::INSUFFICIENT_STORAGE, "disk full", text),
        ErrorKind::DatabaseFull => {
            HttpError::new(StatusCode::INSUFFICIENT_STORAGE, "database full", text)
        }
        ErrorKind::InvalidArgument => bad_request(text),
        ErrorKind::WrongType => {
            let detail = "the key does not hold a string; use a Redis client to access it";
            HttpError::new(StatusCode::CONFLICT, "not a string", detail)
        }
        _ => HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "server error", error),
    }
}

/// Extracts the key from the path and percent-decodes it into arbitrary bytes.
pub(crate) fn key(uri: &Uri) -> Result<Vec<u8>, HttpError> {
    // Silently ignoring a query would hide the client's mistake.
    if uri.query().is_some() {
        return Err(bad_request(
            "query strings are not supported: encode ? in a key as %3F, and set the TTL with \
             the Ringkv-Ttl header, in seconds",
        ));
    }
    let text = uri.path().strip_prefix("/kv/").unwrap_or_default();
    percent_decode(text.as_bytes())
        .ok_or_else(|| bad_request("% in a key must be followed by two hexadecimal digits"))
}

/// Returns `None` for a stray `%`, which the library would leave in the key.
pub(super) fn percent_decode(text: &[u8]) -> Option<Vec<u8>> {
    let has_digits =
        |rest: &[u8]| rest.iter().take(2).filter(|it| it.is_ascii_hexdigit()).count() == 2;
    let is_valid = text.split(|byte| *byte == b'%').skip(1).all(has_digits);
    is_valid.then(|| percent_encoding::percent_decode(text).collect())
}

pub(crate) fn ttl_ms(headers: &HeaderMap) -> Result<Option<u64>, HttpError> {
    let Some(text) = headers.get(TTL_HEADER) else { return Ok(None) };
    let seconds = text.to_str().ok().and_then(|text| text.trim().parse::<u64>().ok());
    let ms = seconds.filter(|seconds| *seconds > 0).and_then(|seconds| seconds.checked_mul(1_000));
    ms.map(Some).ok_or_else(|| bad_request("Ringkv-Ttl must be a positive number of seconds"))
}

/// Parses a version, which is sent as a string if it does not fit a RESP integer.
fn version_of(value: &Value) -> Option<String> {
    match value {
        Value::Integer(version) => Some(version.to_string()),
        other => String::from_utf8(other.as_bytes()?.to_vec()).ok(),
    }
}

fn etag(version: &str) -> String {
    format!("\"{version}\"")
}

fn precondition_failed(version: Option<&str>) -> HttpError {
    let etag = version.map(etag);
    let detail = match &etag {
        Some(etag) => {
            format!("the current version is {etag}; read the value again before retrying")
        }
        None => "there is no value under this key".to_owned(),
    };
    let error = HttpError::new(StatusCode::PRECONDITION_FAILED, "precondition failed", detail);
    HttpError { etag, ..error }
}

fn not_found() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "no value", "there is no value under this key")
}

fn bad_request(detail: impl Into<String>) -> HttpError {
    HttpError::new(StatusCode::BAD_REQUEST, "bad request", detail)
}

fn unexpected_reply() -> HttpError {
    let detail = "a shard sent an unexpected reply";
    HttpError::new(StatusCode::BAD_GATEWAY, "bad answer", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_any_bytes() {
        let check = |text: &str, key: Option<&[u8]>| {
            assert_eq!(percent_decode(text.as_bytes()).as_deref(), key, "{text}");
        };
        check("a", Some(b"a"));
        check("a/b%2Fc%20", Some(b"a/b/c "));
        check("%00%fF", Some(b"\0\xff"));
        check("100%", None);
        check("%2", None);
        check("%zz", None);
        check("%+1", None);
    }

    #[test]
    fn a_query_string_is_rejected() {
        let read = |text: &'static str| key(&Uri::from_static(text)).ok();
        assert_eq!(read("/kv/a%3Fttl=1"), Some(b"a?ttl=1".to_vec()));
        assert_eq!(read("/kv/a?ttl=1"), None);
    }

    #[test]
    fn only_errors_about_the_request_blame_the_client() {
        for (error, status) in [
            ("ERR checksum mismatch; see the server log", 500),
            ("ERR a shard sent an unexpected reply", 500),
            ("ERR unknown command 'RINGKV.GET'", 500),
            ("ERR outcome unknown: connection to kv-0 was lost", 502),
            ("TRYAGAIN shard kv-0 is overloaded", 503),
            (resp::redis::RESTORING, 503),
            ("ERR disk full: only the volume's reserve is left", 507),
            ("ERR key of 65520 bytes is over the limit of 65519 bytes", 400),
            ("ERR value of 9 bytes is over the limit of 8 bytes", 400),
            ("ERR invalid expire time in 'ringkv.put' command", 400),
            (resp::redis::NOT_AN_INTEGER, 400),
            ("WRONGTYPE Operation against a key holding the wrong kind of value", 409),
        ] {
            assert_eq!(command_error(error).problem.status, status, "{error}");
        }
    }
}
