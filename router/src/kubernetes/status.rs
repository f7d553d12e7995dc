//! Pure. Builds the response to `GET /status` on Kubernetes, in the coordinator's format, from the
//! KvCluster's status and the routing table.

use std::collections::{BTreeMap, BTreeSet};

use crd::api::ClusterName;
use crd::{ConditionType, KvClusterStatus, RebalanceStatus, ShardSummary, condition_reasons};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::core::DynamicObject;
use rebalance::{ClusterState, Rebalance, ShardRole, ShardStatus, Status};
use ring::RingDocument;
use serde::de::DeserializeOwned;

use super::ObservedState;
use crate::table::{Owner, Table};

/// Returns the cluster status. Parts of the KvCluster that this release cannot parse are omitted.
pub(crate) fn status(cluster: &ClusterName, observed: &ObservedState, table: &Table) -> Status {
    let Some(object) = observed.object.as_deref() else {
        let reason = match &observed.document {
            Some(_) => format!("KvCluster {cluster} was deleted"),
            None => format!("this router has not seen KvCluster {cluster} yet"),
        };
        let shards = shards(observed, table, &[]);
        let reasons = vec![reason];
        return Status { epoch: table.ring_epoch, reasons, shards, ..Status::default() };
    };
    let reported = read(object);
    let mut status = Status {
        epoch: table.ring_epoch,
        state: state(&reported, observed.document.is_some()),
        reasons: reasons(&reported.conditions),
        shards: shards(observed, table, &reported.servers),
        rebalance: reported
            .rebalance
            .as_ref()
            .map(|reported| rebalance(reported, table.ring_epoch)),
        hash_tags: table.hash_tags.share(),
        ..Status::default()
    };
    if reported.observed_generation < object.metadata.generation {
        status.mark_unfinished();
        status.reasons.push("the operator has not seen the latest spec yet".to_owned());
    }
    status
}

/// Parses each status field separately, so that one malformed field does not hide the others.
fn read(object: &DynamicObject) -> KvClusterStatus {
    fn parse_field<T: DeserializeOwned + Default>(object: &DynamicObject, path: &str) -> T {
        let value = object.data.pointer(path);
        value.and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
    }
    KvClusterStatus {
        observed_generation: parse_field(object, "/status/observedGeneration"),
        rebalance: parse_field(object, "/status/rebalance"),
        servers: parse_field(object, "/status/servers"),
        conditions: parse_field(object, "/status/conditions"),
        ..KvClusterStatus::default()
    }
}

fn state(reported: &KvClusterStatus, has_ring: bool) -> ClusterState {
    let is = |condition: ConditionType, reason: Option<&str>| {
        reported.conditions.iter().any(|known| {
            known.type_ == condition.as_str()
                && known.status == "True"
                && reason.is_none_or(|reason| known.reason == reason)
        })
    };
    let has_reason = |reason: &str| reported.conditions.iter().any(|known| known.reason == reason);
    if is(ConditionType::Degraded, Some(condition_reasons::DATA_LOST)) {
        ClusterState::Lost
    } else if has_reason(condition_reasons::BOOTSTRAPPING) {
        ClusterState::Bootstrapping
    } else if !has_ring || reported.conditions.is_empty() {
        ClusterState::Starting
    } else if reported.rebalance.is_some() || is(ConditionType::Rebalancing, None) {
        ClusterState::Moving
    } else if is(ConditionType::Degraded, None)
        || is(ConditionType::Progressing, None)
        || !is(ConditionType::Available, None)
        || has_reason(condition_reasons::BLOCKED)
    {
        ClusterState::Blocked
    } else {
        ClusterState::Converged
    }
}

/// Collects the distinct messages of the conditions that report a deviation from the spec.
fn reasons(conditions: &[Condition]) -> Vec<String> {
    let is_deviation = |condition: &&Condition| {
        let is_true = condition.status == "True";
        match &*condition.type_ {
            "Available" => !is_true,
            "Degraded" => is_true,
            "Progressing" => is_true || condition.reason != condition_reasons::AS_SPECIFIED,
            _ => false,
        }
    };
    let text = |condition: &Condition| match &*condition.message {
        "" => condition.reason.clone(),
        message => message.to_owned(),
    };
    let mut seen = BTreeSet::new();
    let texts = conditions.iter().filter(is_deviation).map(text);
    texts.filter(|text| seen.insert(text.clone())).collect()
}

/// Lists the ring members in joining order, followed by all other shards.
fn shards(observed: &ObservedState, table: &Table, reported: &[ShardSummary]) -> Vec<ShardStatus> {
    let document = observed.document.as_deref();
    let members = document.into_iter().flat_map(|document| &document.members);
    let names = members.map(|member| &member.name);
    let names = names.chain(reported.iter().map(|shard| &shard.name)).chain(observed.shards.keys());
    let shares = shares(table);
    let mut listed = BTreeSet::new();
    names
        .filter(|name| listed.insert(*name))
        .map(|name| {
            let reported = reported.iter().find(|shard| shard.name == *name);
            let location = observed.shards.get(name);
            let member = document.and_then(|it| it.listed().find(|member| member.name == *name));
            let is_ready = reported.map(|reported| reported.ready);
            ShardStatus {
                name: name.clone(),
                incarnation: reported
                    .and_then(|reported| reported.incarnation.clone())
                    .or_else(|| member.map(|member| member.incarnation.clone())),
                address: location.map(|location| location.addresses.resp.clone()),
                ready: is_ready
                    .unwrap_or_else(|| location.is_some_and(|location| location.is_serving)),
                role: reported
                    .map_or_else(|| role(document, name), |reported| role_of(&reported.role)),
                ring_share: shares.get(&**name).copied().unwrap_or_default(),
                error: reported.and_then(|reported| reported.error.clone()),
                ..ShardStatus::default()
            }
        })
        .collect()
}

fn role(document: Option<&RingDocument>, name: &str) -> ShardRole {
    let listed = |members: &[ring::Member]| members.iter().any(|member| member.name == name);
    match document {
        Some(document) if listed(&document.members) => ShardRole::Member,
        Some(document) if listed(&document.leaving) => ShardRole::Leaving,
        _ => ShardRole::Joining,
    }
}

fn role_of(reported: &str) -> ShardRole {
    match reported {
        "Member" => ShardRole::Member,
        "Leaving" => ShardRole::Leaving,
        "Retired" => ShardRole::Retired,
        _ => ShardRole::Joining,
    }
}

/// The share of the ring that each shard claims.
fn shares(table: &Table) -> BTreeMap<&str, f64> {
    let mut shares = BTreeMap::new();
    for (range, owner) in table.owners.iter() {
        if let Owner::Claimed { shard, .. } = owner
            && let Some(shard) = table.shard(*shard)
        {
            *shares.entry(&*shard.name).or_default() += range.share();
        }
    }
    shares
}

fn rebalance(reported: &RebalanceStatus, epoch: u64) -> Rebalance {
    let count = |number: i64| u64::try_from(number).unwrap_or_default();
    let shards = |number: i32| usize::try_from(number).unwrap_or_default();
    Rebalance {
        epoch,
        from: shards(reported.from),
        to: shards(reported.to),
        keys_moved: count(reported.keys_moved),
        keys_total: count(reported.keys_total),
        bytes_moved: count(reported.bytes_moved),
        bytes_total: count(reported.bytes_total),
        ..Rebalance::default()
    }
}

#[cfg(test)]
mod tests;
