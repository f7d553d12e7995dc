//! Shell. Collects the shards' profiles, for balancing.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use ring::{ClusterVersion, RangeMap, RingDocument};
use shard_api::ShardClient;

use crate::balance::Measurement;
use crate::observe::Observation;
use crate::view::{View, assignment_of};

/// Fetches the profile of every shard that owns a range. Returns `None` if the shards are too old
/// to have one, or if some range has no reachable owner.
///
/// # Errors
/// Returns a message if a shard does not respond.
pub(crate) async fn measure(
    client: &ShardClient,
    observation: &Observation,
    min_bytes: u64,
    is_fresh: bool,
) -> Result<Option<Measurement>, String> {
    let Observation { document: Some(document), addresses, observed } = observation else {
        return Ok(None);
    };
    let view = View::new(document, observed);
    if document.version() < ClusterVersion::V0_3 || !view.unowned().is_empty() {
        return Ok(None);
    }
    let owners = view.shards.iter().filter(|state| !state.owned.is_empty());
    let profiles = owners.map(|state| async {
        let name = &state.shard.name;
        let address = addresses.get(name).map_or("", |addresses| &addresses.http);
        let profile = client.profile(address, is_fresh).await;
        profile
            .map(|it| (name.clone(), it))
            .map_err(|error| format!("cannot measure {name}: {error}"))
    });
    let profiles: BTreeMap<_, _> = try_join_all(profiles).await?.into_iter().collect();
    Ok(Some(Measurement::new(ownership(document, &view), profiles, min_bytes)))
}

/// The present owner of every range.
pub(crate) fn ownership(document: &RingDocument, view: &View<'_>) -> RangeMap<String> {
    let mut ownership = view.ownership();
    // A range whose handoff was decided between the polls of its two shards has no claim.
    let unclaimed = ownership.ranges().complement();
    if !unclaimed.is_empty() {
        for (range, owner) in assignment_of(Some(document)).restrict(&unclaimed).iter() {
            ownership.insert(range, owner.clone());
        }
    }
    ownership
}
