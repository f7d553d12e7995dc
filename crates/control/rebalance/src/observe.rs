//! Shell. Polls the state of all shards concurrently.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use handoff::ClusterId;
use ring::RingDocument;
use shard_api::{ShardAddresses, ShardClient, ShardState};

use crate::view::Observed;

/// The state observed in one round.
#[derive(Debug, Default)]
pub(crate) struct Observation {
    pub(crate) document: Option<RingDocument>,
    pub(crate) addresses: BTreeMap<String, ShardAddresses>,
    pub(crate) observed: Observed,
}

/// Polls each shard that is in the ring document or has an address.
pub(crate) async fn observe(
    client: &ShardClient,
    cluster: ClusterId,
    document: Option<RingDocument>,
    directory: BTreeMap<String, ShardAddresses>,
) -> Observation {
    let listed = document.iter().flat_map(RingDocument::listed).map(|member| member.name.clone());
    let names: BTreeSet<String> = listed.chain(directory.keys().cloned()).collect();
    let addresses = &directory;
    let polls = names.into_iter().map(|name| async move {
        let state = match addresses.get(&name) {
            Some(at) => client.state(&at.http).await.map_err(|error| error.to_string()),
            None => Err("it is not running".to_owned()),
        };
        let state = state.and_then(|state| check_identity(cluster, &name, state));
        (name, state)
    });
    let mut observed = Observed::default();
    for (name, state) in join_all(polls).await {
        match state {
            Ok(state) => drop(observed.states.insert(name, state)),
            Err(reason) => drop(observed.unreachable.insert(name, reason)),
        }
    }
    Observation { document, addresses: directory, observed }
}

fn check_identity(cluster: ClusterId, name: &str, state: ShardState) -> Result<ShardState, String> {
    if state.cluster != cluster {
        return Err(format!(
            "its volume belongs to cluster {}; start it with its volume from cluster {}",
            state.cluster, cluster
        ));
    }
    if state.shard.name != name {
        return Err(format!(
            "a different shard, {}, is listening at its address",
            state.shard.name
        ));
    }
    Ok(state)
}
