//! Shell. `GET /admin/v1/profile`: the size and load of the shard's slots, for balancing.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::routing::get;
use axum::{Json, Router};
use resp::redis::DATABASES;
use ring::Point;
use shard_api::{KeyName, Profile, Weights};
use store::{Store, StoreError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::ApiError;
use crate::counting::SizeRequest;
use crate::executor::{ControlRequest, ControlSender};
use crate::ownership::ChangeError;
use crate::store_work;

/// For how long commands are counted to find the current load.
const PROBE_TIME: Duration = Duration::from_millis(100);
/// The share of a shard's data or load at which a slot gets an example key.
const DOMINANT_SHARE: f64 = 0.25;
/// Maximum number of records that are read to find that key.
const MAX_EXAMPLE_RECORDS: usize = 256;

/// The sources of a profile.
#[derive(Clone)]
pub(crate) struct Profiler {
    pub(crate) sizes: mpsc::Sender<SizeRequest>,
    pub(crate) control: ControlSender,
    pub(crate) store: Store,
}

#[inline]
pub(crate) fn routes(profiler: Profiler) -> Router {
    Router::new().route("/admin/v1/profile", get(profile)).with_state(profiler)
}

async fn profile(
    State(profiler): State<Profiler>,
    RawQuery(query): RawQuery,
) -> Result<Json<Profile>, ApiError> {
    let is_fresh = query.as_deref() == Some("fresh=true");
    Ok(Json(profiler.measure(is_fresh).await.ok_or(ChangeError::Stopping)?))
}

impl Profiler {
    /// Returns `None` if the shard is stopping.
    async fn measure(self, is_fresh: bool) -> Option<Profile> {
        let recent_load = async || {
            let (reply, recent) = oneshot::channel();
            self.control.send(ControlRequest::RecentLoad { reply }).ok()?;
            recent.await.ok()
        };
        let started = Instant::now();
        let (_, n_earlier) = recent_load().await?;
        let (reply, sizes) = oneshot::channel();
        self.sizes.send(SizeRequest { is_fresh, reply }).await.ok()?;
        let mut profile = sizes.await.ok()?;

        let (recent, _) = recent_load().await?;
        profile.load = recent.commands_per_second();
        profile.is_sampled = recent.is_complete();
        if profile.load.total > 0.0 {
            sleep(PROBE_TIME.saturating_sub(started.elapsed())).await;
            let n_commands = recent_load().await?.1.saturating_sub(n_earlier);
            profile.current_load = n_commands as f64 / started.elapsed().as_secs_f64();
        }

        let slots: Vec<u32> = dominant(&profile.bytes).chain(dominant(&profile.load)).collect();
        // The store reports a failed read itself, so here it only leaves the slots unnamed.
        let examples = store_work::run(move || examples(&self.store, &slots));
        profile.examples = examples.await.unwrap_or_default();
        Some(profile)
    }
}

fn dominant(weights: &Weights) -> impl Iterator<Item = u32> {
    let slots = weights.slots.iter().filter(|(_, it)| *it >= DOMINANT_SHARE * weights.total);
    slots.map(|(slot, _)| *slot)
}

/// Finds the first key of each slot.
fn examples(store: &Store, slots: &[u32]) -> Result<BTreeMap<u32, KeyName>, StoreError> {
    let mut examples = BTreeMap::new();
    for &slot in slots {
        let records = store.scan_headers(Point::of_slot(slot).slot(), None);
        for record in records.take(MAX_EXAMPLE_RECORDS) {
            let (key, _) = record?;
            if let Some(database) = key.database().filter(|database| *database < DATABASES) {
                examples.insert(slot, KeyName::new(database, key.key()));
                break;
            }
        }
    }
    Ok(examples)
}
