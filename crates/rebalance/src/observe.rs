//! Shell. Polls the state of all shards concurrently.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use handoff::ClusterId;
use shard_api::{NodeClient, NodeState, ServerAddresses};

use crate::view::Observed;

/// Polls each named shard once.
pub(crate) async fn observe(
    client: &NodeClient,
    cluster: ClusterId,
    names: BTreeSet<String>,
    addresses: &BTreeMap<String, ServerAddresses>,
) -> Observed {
    let looks = names.into_iter().map(|name| async move {
        let state = match addresses.get(&name) {
            Some(at) => client.state(&at.http).await.map_err(|error| error.to_string()),
            None => Err("it is not running".to_owned()),
        };
        let state = state.and_then(|state| check(cluster, &name, state));
        (name, state)
    });
    let mut observed = Observed::default();
    for (name, state) in join_all(looks).await {
        match state {
            Ok(state) => drop(observed.states.insert(name, state)),
            Err(why) => drop(observed.silent.insert(name, why)),
        }
    }
    observed
}

fn check(cluster: ClusterId, name: &str, state: NodeState) -> Result<NodeState, String> {
    if state.cluster != cluster {
        return Err(format!(
            "its volume belongs to cluster {}; start it with its volume from cluster {}",
            state.cluster, cluster
        ));
    }
    if state.server.name != name {
        return Err(format!(
            "a different shard, {}, is listening at its address",
            state.server.name
        ));
    }
    Ok(state)
}
