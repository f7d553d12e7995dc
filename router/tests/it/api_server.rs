//! A fake API server that lists and watches one KvCluster and the endpoints of its storage pods.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::stream;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::servers::serve;

/// A handle for controlling and inspecting the fake API server.
#[derive(Clone, Default)]
pub(crate) struct ApiServer {
    script: Arc<Mutex<Script>>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
pub(crate) struct Script {
    /// Every change as (resource plural, object). A change's position is its resource version.
    /// There is one object of each kind.
    events: Vec<(String, Value)>,
    /// The list and watch requests received so far.
    pub(crate) requests: Vec<String>,
    /// While set, all watches end and every request fails.
    is_down: bool,
    pub(crate) refusals: usize,
}

impl ApiServer {
    /// Starts serving on the given runtime, and returns the address.
    pub(crate) fn start(&self, background: &Handle) -> SocketAddr {
        let routes = axum::Router::new()
            .route("/apis/{group}/{version}/namespaces/apps/{plural}", get(handle))
            .with_state(self.clone());
        serve(background, routes)
    }

    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().expect("no test panicked with the lock")
    }

    /// Creates or replaces an object.
    pub(crate) fn put(&self, plural: &str, name: &str, mut object: Value) {
        let events = &mut self.script().events;
        let version = (events.len() + 1).to_string();
        object["metadata"] =
            json!({ "name": name, "namespace": "apps", "resourceVersion": version });
        events.push((plural.to_owned(), object));
        self.changes.send_replace(());
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.script().is_down = is_down;
        self.changes.send_replace(());
    }

    /// Waits for the next watch event after the given resource version. Returns its line and
    /// version, or `None` if the watch ends.
    async fn next(&self, plural: &str, after: usize) -> Option<(Bytes, usize)> {
        let mut changes = self.changes.subscribe();
        loop {
            {
                let script = self.script();
                let mut events = script.events.iter().zip(1..).skip(after);
                let next = events.find(|((of, _), _)| of == plural);
                if script.is_down {
                    return None;
                }
                if let Some(((_, object), position)) = next {
                    let line = json!({ "type": "MODIFIED", "object": object }).to_string() + "\n";
                    return Some((line.into(), position));
                }
            }
            changes.changed().await.ok()?;
        }
    }
}

async fn handle(
    State(server): State<ApiServer>,
    Path((_, _, plural)): Path<(String, String, String)>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Response {
    let mut script = server.script();
    if script.is_down {
        script.refusals += 1;
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    }
    let selector = query.get("fieldSelector").or(query.get("labelSelector"));
    let verb = if query.contains_key("watch") { "watch" } else { "list" };
    script.requests.push(format!("{verb} {plural} {}", selector.expect("a selector")));
    if verb == "list" {
        let newest = script.events.iter().rev().find(|(of, _)| *of == plural);
        let items: Vec<&Value> = newest.iter().map(|(_, object)| object).collect();
        let metadata = json!({ "resourceVersion": script.events.len().to_string() });
        return axum::Json(json!({ "metadata": metadata, "items": items })).into_response();
    }
    drop(script);
    let from = query.get("resourceVersion").and_then(|version| version.parse().ok());
    let lines = stream::unfold(from.expect("a version"), move |after| {
        let (server, plural) = (server.clone(), plural.clone());
        async move {
            let (line, after) = server.next(&plural, after).await?;
            Some((Ok::<_, !>(line), after))
        }
    });
    Body::from_stream(lines).into_response()
}
