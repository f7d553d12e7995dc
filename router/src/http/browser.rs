//! Shell. The read-only routes of the key browser: searches, sizes by prefix, and values.
//!
//! Each route declares the commands that it always needs, and the reader checks those that depend
//! on what it finds. They run with CLIENT NO-TOUCH, so that browsing protects no key from eviction.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderName, Method, Uri, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use resp::commands::Denial;
use resp::redis::{DataType, ErrorKind, cursor_at, parse_cursor, parse_integer};
use resp::{Command, Value};
use ring::Point;
use serde_json::{Value as Json, json};

use self::error::BrowseError;
use self::page::{Cursor, Page, PageRequest, Source};
use self::query::Query;
pub(super) use self::reader::Limits;
use self::reader::Reader;
use self::search::{Found, Search};
use super::access::{Need, check, inspection};
use super::routes::{Permit, Routes};
use super::{Api, HttpError, body};
use crate::memory::Usage;

mod data;
mod error;
mod groups;
mod page;
mod prefixes;
mod query;
mod reader;
mod sample;
mod search;

/// The COUNT of a search's SCAN, which also limits how many keys it examines.
const SEARCH_KEYS: usize = 100;
/// How many sizes are read at once. That of a collection takes up to 16 lookups, and other
/// clients' commands queue behind them.
const MAX_SIZES_AT_ONCE: usize = 32;
const KEYS_PARAMETERS: [&str; 5] = ["database", "prefix", "pattern", "type", "cursor"];
const VALUE_PARAMETERS: [&str; 4] = ["database", "key", "cursor", "containing"];
const DOWNLOAD_PARAMETERS: [&str; 6] =
    ["database", "key", "field", "index", "source", "containing"];
const VALID_CURSOR: &str = "the cursor of the previous page";
/// A value is an application's data, so no browser may render or run it on the console's origin.
const DOWNLOAD_HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_TYPE, "application/octet-stream"),
    (header::CONTENT_DISPOSITION, "attachment; filename=\"value.bin\""),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
];

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(Method::GET, "/keys", |uri| lists(uri, &KEYS_PARAMETERS), keys)
        .route(
            Method::GET,
            "/keys/prefixes",
            |uri| lists(uri, &prefixes::PARAMETERS),
            prefixes::get,
        )
        .route(Method::GET, "/keys/value", |uri| opens(uri, &VALUE_PARAMETERS), value)
        .route(Method::GET, "/keys/download", |uri| opens(uri, &DOWNLOAD_PARAMETERS), download)
}

/// What a request needs that lists keys.
fn lists(uri: &Uri, parameters: &[&str]) -> Result<Need, HttpError> {
    Ok(Need::names(Query::parse(uri.query(), parameters)?.database()?))
}

/// What a request needs that opens a key.
fn opens(uri: &Uri, parameters: &[&str]) -> Result<Need, HttpError> {
    let query = Query::parse(uri.query(), parameters)?;
    Ok(Need::Commands(query.database()?, vec![Command::new(&[&b"TYPE"[..], query.key()?])]))
}

async fn keys(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let query = Query::parse(uri.query(), &KEYS_PARAMETERS)?;
    let pattern = query.bytes("pattern").filter(|it| !it.is_empty()).unwrap_or(b"*");
    let kind = query.get("type", "a name that TYPE reports, such as hash", DataType::parse)?;
    let cursor = Point(query.get("cursor", VALID_CURSOR, parse_cursor)?.unwrap_or(0));
    let reader = Reader::open(&api, permit, query.database()?).await?;
    let search = Search::new(reader.hash, query.bytes("prefix").unwrap_or_default(), pattern);
    let mut found = Found::default();
    if search.needs_scan {
        let start = cursor.max(search.scope.start());
        let command = search.command(start, SEARCH_KEYS, kind.map(DataType::name));
        found = search.parse(&reader.call(command).await?.0)?;
        found.names.sort();
    }
    let mut names = if cursor == Point::MIN { search.names } else { Vec::new() };
    names.extend(found.names);
    let (rights, database) = (reader.permit.confirm()?, reader.hash.database);
    // A forbidden command fails the request instead, so that the database does not seem empty.
    // With selectors, the denial of a key may be that of a selector for another database.
    names.retain(|name| {
        let checked = check(&rights, database, &inspection(name));
        !matches!(checked, Err(Denial::Key(_) | Denial::Database(..)))
    });
    let mut keys = describe(&reader, &names).await?;
    keys.retain(|key| kind.is_none() || key.kind == kind);
    let response = json!({
        "keys": keys.iter().map(|key| key.to_json(&reader)).collect::<Vec<_>>(),
        "cursor": found.next.map(|next| cursor_at(next.0).to_string()),
        "progress": search::progress(search.scope, found.next),
    });
    Ok(respond(&api, &response))
}

async fn value(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let query = Query::parse(uri.query(), &VALUE_PARAMETERS)?;
    let text = query.get("containing", "UTF-8 text", |it| String::from_utf8(it.to_vec()).ok())?;
    let name = query.key()?;
    let cursor = query.get("cursor", VALID_CURSOR, Cursor::parse)?.unwrap_or_default();
    let reader = Reader::open(&api, permit, query.database()?).await?;
    let key = describe(&reader, &[Bytes::copy_from_slice(name)]).await?.pop();
    let key = key.ok_or(BrowseError::NoSuchKey)?;
    // Any command on a damaged key replies with the cause.
    let kind = key.kind.unwrap_or(DataType::String);
    let mut length = 0;
    if let Some(command) = kind.length_command() {
        let (reply, _) = reader.call(Command::new(&[command.as_bytes(), name])).await?;
        length = unsigned(&reply).ok_or_else(|| BrowseError::unexpected(&reply))?;
    }
    let mut request =
        PageRequest::new(kind, cursor, length, key.n_bytes).containing(text.as_deref());
    let page = loop {
        match read_page(&reader, name, request).await {
            // Some limits of shards on a command's work have no kind.
            Err(
                error @ (BrowseError::TooLarge(_)
                | BrowseError::Command(ErrorKind::Other | ErrorKind::OverLimit, _)),
            ) => {
                request = request.smaller().ok_or(error)?;
            }
            result => break result?,
        }
    };
    let mut response = key.to_json(&reader);
    response["length"] = page.length.unwrap_or(length).into();
    response["items"] = page.items.into();
    response["cursor"] = page.next.map(|next| next.to_string()).into();
    // The entries are worth showing even if the groups exceed a limit.
    if kind == DataType::Stream && text.is_none() {
        let reply = reader.call(Command::new(&[&b"XINFO"[..], b"GROUPS", name])).await;
        response["groups"] = reply.ok().and_then(|(reply, _)| groups::parse(&reply)).into();
    }
    Ok(respond(&api, &response))
}

/// Sends a whole string or document, the value of a hash's field, a list's element, or the element
/// that a page has truncated and given this `source`.
async fn download(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let query = Query::parse(uri.query(), &DOWNLOAD_PARAMETERS)?;
    let source = query.get("source", "the source of a truncated element", Source::parse)?;
    let text = query.get("containing", "UTF-8 text", |it| String::from_utf8(it.to_vec()).ok())?;
    let name = query.key()?;
    let index = query.get("index", "a whole number", parse_integer)?.map(|it| it.to_string());
    let reader = Reader::open(&api, permit, query.database()?).await?;
    let (kind, _) = reader.call(Command::new(&[&b"TYPE"[..], name])).await?;
    if let Some(source) = source {
        let kind = kind.as_bytes().and_then(|it| DataType::parse(it));
        let request = source.request(kind.ok_or(BrowseError::NoSuchValue)?);
        let (reply, account) =
            reader.call(request.containing(text.as_deref()).command(name)).await?;
        let value = source.find(&reply).ok_or(BrowseError::NoSuchValue)?.clone();
        return Ok((DOWNLOAD_HEADERS, body::respond([value].into(), account)).into_response());
    }
    let is_document = kind.as_bytes().is_some_and(|it| it == DataType::Json.name());
    let command = match (query.bytes("field"), index) {
        (None, None) if is_document => Command::new(&[&b"DUMP"[..], name]),
        (None, None) => Command::new(&[&b"GET"[..], name]),
        (Some(field), None) => Command::new(&[&b"HGET"[..], name, field]),
        (None, Some(index)) => Command::new(&[&b"LINDEX"[..], name, index.as_bytes()]),
        (Some(_), Some(_)) => return Err(BrowseError::NotDownloadable.into()),
    };
    let (reply, account) = reader.call(command).await.map_err(|error| match error {
        BrowseError::Command(ErrorKind::WrongType, _) => BrowseError::NotDownloadable,
        other => other,
    })?;
    if matches!(reply, Value::Bulk(None)) {
        return Err(BrowseError::NoSuchValue.into());
    }
    let value = if is_document { page::document(&reply)? } else { error::string(&reply)?.clone() };
    Ok((DOWNLOAD_HEADERS, body::respond([value].into(), account)).into_response())
}

async fn read_page(
    reader: &Reader,
    key: &[u8],
    request: PageRequest<'_>,
) -> Result<Page, BrowseError> {
    let mut page = request.parse(&reader.call(request.command(key)).await?.0)?;
    if page.fields.is_empty() {
        return Ok(page);
    }
    let mut args: Vec<Bytes> = vec!["HPTTL".into(), Bytes::copy_from_slice(key), "FIELDS".into()];
    args.push(page.fields.len().to_string().into());
    args.append(&mut page.fields);
    let command = Command::new(&args);
    // The fields are slices that keep the whole reply in memory.
    drop(args);
    let (reply, _) = reader.call(command).await?;
    let mut ttls = error::array(&reply)?.iter();
    for item in &mut page.items {
        item["ttl_ms"] = ttls.next().and_then(unsigned).into();
    }
    Ok(page)
}

/// What is known about a key, apart from its value.
struct KeyInfo {
    name: Bytes,
    /// `None` if the record is damaged.
    kind: Option<DataType>,
    ttl_ms: Option<u64>,
    n_bytes: Option<u64>,
}

impl KeyInfo {
    fn to_json(&self, reader: &Reader) -> Json {
        json!({
            "name": data::name(&self.name),
            "type": self.kind.map(DataType::name),
            "ttl_ms": self.ttl_ms,
            "bytes": self.n_bytes,
            "shard": reader.table.claimant(reader.hash.point(&self.name)),
        })
    }
}

/// Describes those of the keys that exist.
async fn describe(reader: &Reader, names: &[Bytes]) -> Result<Vec<KeyInfo>, BrowseError> {
    let sizes = measure(reader, names).await?;
    let mut commands = Vec::new();
    for name in names {
        commands.push(Command::new(&[&b"TYPE"[..], &name[..]]));
        commands.push(Command::new(&[&b"PTTL"[..], &name[..]]));
    }
    let (replies, _account) = reader.run(commands).await?;
    let mut keys = Vec::new();
    for (name, [kind, ttl]) in names.iter().zip(replies.as_chunks::<2>().0) {
        if kind.as_bytes().is_none_or(|it| it != "none") {
            keys.push(KeyInfo {
                name: name.clone(),
                kind: kind.as_bytes().and_then(|it| DataType::parse(it)),
                ttl_ms: unsigned(ttl),
                n_bytes: sizes.get(name).copied(),
            });
        }
    }
    Ok(keys)
}

/// Reads the sizes of the first keys, and of as many others as time allows.
async fn measure(reader: &Reader, names: &[Bytes]) -> Result<BTreeMap<Bytes, u64>, BrowseError> {
    let mut sizes = BTreeMap::new();
    for batch in names.chunks(MAX_SIZES_AT_ONCE) {
        let commands =
            batch.iter().map(|name| Command::new(&[&b"MEMORY"[..], b"USAGE", &name[..]])).collect();
        let (replies, _account) = reader.run(commands).await?;
        for (name, reply) in batch.iter().zip(&replies) {
            sizes.extend(unsigned(reply).map(|size| (name.clone(), size)));
        }
        if !reader.has_spare_time() {
            break;
        }
    }
    Ok(sizes)
}

fn unsigned(reply: &Value) -> Option<u64> {
    u64::try_from(reply.as_integer()?).ok()
}

/// Sends JSON that counts against the memory budget until the client has read it.
fn respond(api: &Api, json: &Json) -> Response {
    let text = Bytes::from(json.to_string());
    let mut account = api.0.router.budget.account();
    account.set(Usage { replies: text.len(), ..Usage::default() });
    let headers =
        [(header::CONTENT_TYPE, "application/json"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (headers, body::respond([text].into(), account)).into_response()
}
