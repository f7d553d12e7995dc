//! Shell. A proxy between an operator and the API server. It forwards all traffic, and injects the
//! armed fault into one request or watch event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use e2e::fault::{EventAction, Fault, Injector, RequestFault, RequestInfo};
use futures_util::stream;
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::api::BYSTANDER;
use crate::lock;
use crate::process::Operator;

/// How long a watch is delayed, or stays silent before it breaks.
const WATCH_DELAY: Duration = Duration::from_millis(1_500);
/// The delay added to a slow list request.
const LIST_DELAY: Duration = Duration::from_secs(1);

type ProxyResponse = Response<UnsyncBoxBody<Bytes, kube::Error>>;

/// The error that makes the proxy close a connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("injected connection failure")]
struct ConnectionBroken;

pub(crate) struct Proxy {
    state: Arc<State>,
    serving: JoinHandle<()>,
}

struct State {
    upstream: Client,
    operator: Weak<Operator>,
    /// Whether requests are accepted but get no response.
    silent: watch::Sender<bool>,
    armed: Mutex<Armed>,
    /// The path and query of every get and list request since the proxy started.
    reads: Mutex<BTreeSet<String>>,
}

/// The armed fault, and the traffic recorded since it was armed.
#[derive(Default)]
struct Armed {
    injector: Injector,
    /// A list response from the start of the case, which a stale-list fault replays.
    old_list: Option<String>,
    /// Kinds for which a stale list was served. Their next watch is delayed.
    stale: BTreeSet<String>,
    /// Kinds whose next watch fails with 410 Expired, which forces a relist.
    expired: BTreeSet<String>,
    /// The write requests, in order.
    changes: Vec<String>,
    /// Request counts by verb and kind.
    requests: BTreeMap<(String, String), u32>,
    /// The kind whose list requests are delayed.
    slow: Option<&'static str>,
}

impl Proxy {
    pub(crate) fn start(listener: TcpListener, upstream: Client, operator: &Arc<Operator>) -> Self {
        let state = Arc::new(State {
            upstream,
            operator: Arc::downgrade(operator),
            silent: watch::Sender::new(false),
            armed: Mutex::default(),
            reads: Mutex::default(),
        });
        let serving = tokio::spawn(serve(listener, Arc::clone(&state)));
        Self { state, serving }
    }

    /// Resets the counters and arms a fault. A stale-list fault replays `old_list`.
    pub(crate) fn arm(&self, fault: Option<Fault>, old_list: Option<String>) {
        let mut armed = lock(&self.state.armed);
        let expired = std::mem::take(&mut armed.expired);
        *armed = Armed { old_list, expired, ..Armed::default() };
        armed.injector.arm(fault);
    }

    /// Delays the list requests for this kind until the proxy is armed again.
    pub(crate) fn slow_down(&self, kind: Option<&'static str>) {
        lock(&self.state.armed).slow = kind;
    }

    /// The request counts by verb and kind since the proxy was armed.
    pub(crate) fn requests(&self) -> BTreeMap<(String, String), u32> {
        lock(&self.state.armed).requests.clone()
    }

    /// The distinct get and list requests. Every watch starts with a list request.
    pub(crate) fn reads(&self) -> BTreeSet<String> {
        lock(&self.state.reads).clone()
    }

    /// Stops or resumes responding to requests. Established watches are not affected.
    pub(crate) fn silence(&self, is_silent: bool) {
        self.state.silent.send_replace(is_silent);
    }

    /// A snapshot of the injector: its counts, and what the fault hit.
    pub(crate) fn injector(&self) -> Injector {
        lock(&self.state.armed).injector.clone()
    }

    /// The write requests since the proxy was armed.
    pub(crate) fn changes(&self) -> Vec<String> {
        lock(&self.state.armed).changes.clone()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve(listener: TcpListener, state: Arc<State>) {
    while let Ok((stream, _)) = listener.accept().await {
        let state = Arc::clone(&state);
        let service = service_fn(move |request| handle(Arc::clone(&state), request));
        // The task ends when a fault breaks the connection or the operator is killed.
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn handle(
    state: Arc<State>,
    request: Request<Incoming>,
) -> Result<ProxyResponse, ConnectionBroken> {
    let uri = request.uri().clone();
    let line = format!("{} {uri}", request.method());
    let info =
        RequestInfo::of(request.method().as_str(), uri.path(), uri.query().unwrap_or_default());
    state.record_read(&request, &info);
    let (mut head, body) = request.into_parts();
    let body = body.collect().await.map_err(|_| ConnectionBroken)?.to_bytes();
    if *state.silent.borrow() {
        // Break the connection when the silence ends, so that a waiting client retries.
        let _ = state.silent.subscribe().wait_for(|is_silent| !is_silent).await;
        return Err(ConnectionBroken);
    }
    if info.is_list && lock(&state.armed).slow == Some(&*info.kind) {
        tokio::time::sleep(LIST_DELAY).await;
    }
    let fault = {
        let mut armed = lock(&state.armed);
        let verb = if info.is_watch { "WATCH" } else { head.method.as_str() };
        *armed.requests.entry((verb.to_owned(), info.kind.clone())).or_default() += 1;
        // The stale list is served once, and holds one namespace. Do not use it up on the
        // operator's cluster-wide list of pods, or on its check for the CRD (`limit=1`).
        if info.is_list
            && !uri.query().unwrap_or_default().split('&').any(|pair| pair == "limit=1")
            && uri.path().contains("/namespaces/")
            && armed.injector.stale_kind() == Some(&*info.kind)
            && let Some(old) = armed.old_list.take()
        {
            armed.stale.insert(info.kind);
            return Ok(json_response(StatusCode::OK, old));
        }
        if info.is_watch && armed.expired.remove(&info.kind) {
            let event = json!({ "type": "ERROR", "object": failure(410, "Expired") });
            return Ok(json_response(StatusCode::OK, format!("{event}\n")));
        }
        if info.is_change {
            armed.changes.push(line.clone());
        }
        if line.contains(BYSTANDER) { None } else { armed.injector.request(&info, &line) }
    };
    match fault {
        Some(RequestFault::CrashBefore) => return Err(state.crash()),
        Some(RequestFault::Conflict) => {
            return Ok(error_response(StatusCode::CONFLICT, "Conflict"));
        }
        Some(RequestFault::TooMany) => {
            return Ok(error_response(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests"));
        }
        _ => {}
    }
    drop_framing(&mut head.headers);
    let request = Request::from_parts(head, Body::from(body));
    let mut response = state.upstream.send(request).await.map_err(|_| ConnectionBroken)?;
    drop_framing(response.headers_mut());
    match fault {
        Some(RequestFault::CrashAfter) => Err(state.crash()),
        Some(RequestFault::ResponseLost) => Err(ConnectionBroken),
        Some(RequestFault::Unanswered) => std::future::pending().await,
        Some(RequestFault::TimedOut) => Ok(error_response(StatusCode::GATEWAY_TIMEOUT, "Timeout")),
        _ if info.is_watch && response.status().is_success() => {
            Ok(response.map(|body| Relay::new(state, info.kind, body).into_body()))
        }
        _ => Ok(response.map(BodyExt::boxed_unsync)),
    }
}

impl State {
    fn record_read(&self, request: &Request<Incoming>, info: &RequestInfo) {
        if request.method() == "GET" && !info.is_watch {
            lock(&self.reads).insert(request.uri().to_string());
        }
    }

    fn crash(&self) -> ConnectionBroken {
        if let Some(operator) = self.operator.upgrade() {
            operator.kill();
        }
        ConnectionBroken
    }
}

/// Forwards the events of one watch to the operator.
struct Relay {
    state: Arc<State>,
    kind: String,
    body: Body,
    /// Received bytes that have not been forwarded yet.
    pending: Vec<u8>,
    /// No event is delivered before this time.
    held: Option<Instant>,
}

impl Relay {
    fn new(state: Arc<State>, kind: String, body: Body) -> Self {
        let is_stale = lock(&state.armed).stale.remove(&kind);
        let held = is_stale.then(|| Instant::now() + WATCH_DELAY);
        Self { state, kind, body, pending: Vec::new(), held }
    }

    /// Returns the next event once it is due for delivery, or `None` when the watch ends.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let end = loop {
            if let Some(end) = self.pending.iter().position(|byte| *byte == b'\n') {
                break end;
            }
            let frame = self.body.frame().await?.ok()?;
            self.pending.extend(frame.into_data().unwrap_or_default());
        };
        let event: Vec<u8> = self.pending.drain(..=end).collect();
        // Bookmarks and errors of the watch itself do not count as events.
        let kinds = ["ADDED", "MODIFIED", "DELETED"].map(|kind| format!("{{\"type\":\"{kind}\""));
        if kinds.iter().any(|start| event.starts_with(start.as_bytes())) {
            let action = lock(&self.state.armed).injector.event(&self.kind);
            match action {
                EventAction::Forward => {}
                EventAction::Delay => self.held = Some(Instant::now() + WATCH_DELAY),
                EventAction::Discard => {
                    // Drop this event and all later ones, and force the next watch to relist.
                    tokio::time::sleep(WATCH_DELAY).await;
                    lock(&self.state.armed).expired.insert(self.kind.clone());
                    return None;
                }
            }
        }
        if let Some(until) = self.held.take() {
            tokio::time::sleep_until(until).await;
        }
        Some(event)
    }

    fn into_body(self) -> UnsyncBoxBody<Bytes, kube::Error> {
        let events = stream::unfold(self, |mut relay| async {
            relay.next().await.map(|event| (Ok(Frame::data(event.into())), relay))
        });
        StreamBody::new(events).boxed_unsync()
    }
}

/// Removes the headers that apply to a single connection and must not be forwarded.
fn drop_framing(headers: &mut HeaderMap) {
    for own in [header::HOST, header::CONTENT_LENGTH, header::TRANSFER_ENCODING] {
        headers.remove(own);
    }
}

fn error_response(status: StatusCode, reason: &str) -> ProxyResponse {
    let mut response = json_response(status, failure(status.as_u16(), reason).to_string());
    if status == StatusCode::TOO_MANY_REQUESTS {
        response.headers_mut().insert(header::RETRY_AFTER, header::HeaderValue::from_static("1"));
    }
    response
}

fn failure(code: u16, reason: &str) -> Value {
    json!({
        "kind": "Status",
        "apiVersion": "v1",
        "status": "Failure",
        "message": format!("{reason}, injected by the test"),
        "reason": reason,
        "code": code,
    })
}

fn json_response(status: StatusCode, body: String) -> ProxyResponse {
    let mut response = Response::new(Body::from(body.into_bytes()).boxed_unsync());
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
