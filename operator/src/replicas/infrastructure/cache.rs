//! Shell. A cache of one kind of cluster-scoped object. Unlike a reflector's store, it keeps only a
//! summary of each object, and it tracks whether it is stale.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::mem::take;
use std::pin::pin;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use kube::runtime::watcher::{self, DefaultBackoff, Error, Event, watcher};
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::error::api::is_forbidden;

/// The summaries of all objects of one kind.
pub(super) struct Cache<T> {
    /// By name. Readers share the map, and an update copies it only while a reader still holds it.
    pub(super) objects: Arc<BTreeMap<String, T>>,
    pub(super) state: State,
}

/// Whether a cache can be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The first list is in progress.
    Loading,
    /// The last list succeeded, and a watch applies the changes since.
    Current,
    /// The last list failed. The cache has the objects from before, if any.
    Stale,
    /// The operator lacks the permission, so the cache stays empty.
    Forbidden,
}

/// Returns a cache, and the future that maintains it. An object without a summary is left out.
pub(super) fn new<K, T>(
    api: Api<K>,
    summarize: fn(&K) -> Option<T>,
) -> (watch::Receiver<Cache<T>>, impl Future<Output = ()>)
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Clone,
{
    let (cache, reader) = watch::channel(Cache { objects: Arc::default(), state: State::Loading });
    let maintain = async move {
        let (kind, mut was_listed) = (K::plural(&()), false);
        // A watcher does not report that it has recovered, so each failure leads to a new list.
        let mut backoff = DefaultBackoff::default();
        loop {
            let result = follow(api.clone(), summarize, &cache).await;
            was_listed |= cache.borrow().state == State::Current;
            match result {
                Err(Error::InitialListFailed(error)) if is_forbidden(&error) && !was_listed => {
                    tracing::warn!(
                        "the operator may not list {kind}, so it cannot replace every lost volume \
                         or separate replicas; see rbac.readNodes in the chart"
                    );
                    return cache.send_modify(|it| it.state = State::Forbidden);
                }
                Err(error @ Error::InitialListFailed(_)) => {
                    tracing::warn!(%error, "cannot list {kind}; retrying");
                    cache.send_modify(|it| it.state = State::Stale);
                }
                // Watches break routinely. If that made the cache stale, it would restart the
                // replacement timers, and could keep them from ever expiring.
                Err(error) => tracing::info!(%error, "the watch of {kind} ended; listing again"),
                Ok(()) => {}
            }
            // The backoff resets itself here if the previous failure was long ago.
            tokio::time::sleep(backoff.next().unwrap_or_default()).await;
        }
    };
    (reader, maintain)
}

/// Lists the objects, and applies their changes to the cache until the watch fails.
async fn follow<K, T: Clone>(
    api: Api<K>,
    summarize: fn(&K) -> Option<T>,
    cache: &watch::Sender<Cache<T>>,
) -> watcher::Result<()>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let update = |name: String, summary: Option<T>| {
        cache.send_modify(|cache| {
            let objects = Arc::make_mut(&mut cache.objects);
            match summary {
                Some(summary) => objects.insert(name, summary),
                None => objects.remove(&name),
            };
        });
    };
    let mut events = pin!(watcher(api, watcher::Config::default()));
    let mut listed = BTreeMap::new();
    while let Some(event) = events.try_next().await? {
        match event {
            Event::Init => listed.clear(),
            Event::InitApply(it) => listed.extend(summarize(&it).map(|one| (it.name_any(), one))),
            Event::InitDone => {
                let objects = Arc::new(take(&mut listed));
                cache.send_replace(Cache { objects, state: State::Current });
            }
            Event::Apply(object) => update(object.name_any(), summarize(&object)),
            Event::Delete(object) => update(object.name_any(), None),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;

    use super::*;
    use crate::tests::{client, error_response};

    #[tokio::test(start_paused = true)]
    async fn only_a_failed_list_makes_the_cache_stale() {
        let n_requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&n_requests);
        let client = client(move |_, _, _| match counter.fetch_add(1, Ordering::Relaxed) {
            1 => {
                let items = json!([{ "metadata": { "name": "m1" } }]);
                (200, json!({ "metadata": { "resourceVersion": "1" }, "items": items }))
            }
            _ => error_response(500),
        });
        let (mut cache, maintain) = new(Api::<Node>::all(client), |_| Some(()));
        tokio::spawn(maintain);
        let failed = cache.wait_for(|it| it.state != State::Loading).await.unwrap().state;
        assert_eq!(failed, State::Stale);
        cache.wait_for(|it| it.objects.contains_key("m1")).await.unwrap();
        let n_objects = cache.wait_for(|it| it.state == State::Stale).await.unwrap().objects.len();
        assert_eq!(n_objects, 1);
        assert_eq!(n_requests.load(Ordering::Relaxed), 4, "two lists, a watch, and another list");
    }

    #[tokio::test]
    async fn a_forbidden_list_is_not_retried() {
        let (cache, maintain) =
            new(Api::<Node>::all(client(|_, _, _| error_response(403))), |_| Some(()));
        maintain.await;
        assert_eq!(cache.borrow().state, State::Forbidden);
    }
}
