//! Pure. Finds the unset fields whose defaults differ from those of earlier releases (ADR 76).

use std::collections::BTreeMap;

use crd::names::Component;
use crd::{KvClusterStatus, ServiceType};
use serde_json::{Value, json};
use shard_api::{NoPassword, Users};

use crate::build::{USERS, is_isolated};
use crate::observed::ObservedState;
use crate::security::Data;
use crate::validate::ValidCluster;
use crate::verdict::Choice;

/// The choices that depend on no Secret.
pub(super) fn unstated(
    cluster: &ValidCluster,
    observed: &ObservedState,
    stored: &KvClusterStatus,
) -> impl Iterator<Item = Choice> {
    let spec = &cluster.spec;
    let policy = spec.network_policy.clone().unwrap_or_default();
    let is_narrowed =
        |component| cluster.has_network_policies() && is_isolated(cluster, observed, component);
    let is_exposed = spec.router.service.type_ != ServiceType::ClusterIP;
    let gains_replicas =
        spec.copies.is_none() && cluster.can_replicate() && !stored.is_replicated();
    let others = [
        (Choice::Tls, is_exposed && spec.tls.is_none()),
        (Choice::Clients, policy.clients.is_none() && is_narrowed(Component::Router)),
        (Choice::Monitoring, policy.monitoring.is_none() && is_narrowed(Component::Storage)),
        (Choice::Copies, gains_replicas),
        (Choice::PipelineOrder, !is_stated(cluster, "RINGKV_PIPELINE_ORDER")),
    ];
    let others = others.into_iter().filter_map(|(choice, is_due)| is_due.then_some(choice));
    login(cluster).into_iter().chain(others)
}

/// The choice of a cluster that states neither `auth` nor `allowAnonymous`.
pub(super) fn login(cluster: &ValidCluster) -> Option<Choice> {
    let choice = if cluster.spec.auth.is_some() { Choice::Password } else { Choice::Anonymous };
    (!cluster.is_login_stated).then_some(choice)
}

/// The choice of a cluster whose routers have confined users. `secrets` are given by name.
pub(super) fn channels(cluster: &ValidCluster, secrets: &BTreeMap<String, Data>) -> Option<Choice> {
    let file = secrets.get(&cluster.names().router_users_secret())?.get(USERS)?;
    Users::parse(&Users::repair(file, b"", NoPassword::Refused)).ok()?.first_confined_line()?;
    (!is_stated(cluster, "RINGKV_PRIVATE_CHANNELS")).then_some(Choice::PrivateChannels)
}

/// Whether the routers get this variable, from its field or from `router.env`.
fn is_stated(cluster: &ValidCluster, variable: &str) -> bool {
    let router = &cluster.spec.router;
    router.options.variables().iter().any(|(name, value)| name == variable && !value.is_null())
        || router.pod.env.iter().any(|it| it.name == variable)
}

impl Choice {
    /// What the new default would do.
    const fn consequence(self) -> &'static str {
        match self {
            Self::Anonymous => "clients would need a password",
            Self::Password => "an earlier operator would remove the password",
            Self::Tls => "a Service that leaves the cluster needs tls",
            Self::Clients => "only your own network policies would admit clients",
            Self::Monitoring => "only your own network policies would admit metrics scrapers",
            Self::Copies => "each key would get three replicas, on three times the disk space",
            Self::PrivateChannels => "confined users would get private channels",
            Self::PipelineOrder => "pipelines would keep their order across keys, and be slower",
        }
    }

    /// The path and value of the field that keeps the present behavior, and of the one that takes
    /// the new default.
    fn answers(self) -> [(&'static str, Value); 2] {
        let both = |field, present, new| [(field, present), (field, new)];
        let everywhere = ["0.0.0.0/0", "::/0"].map(|cidr| json!({ "ipBlock": { "cidr": cidr } }));
        let anyone = everywhere.into_iter().chain([json!({ "namespaceSelector": {} })]).collect();
        match self {
            Self::Anonymous => [("allowAnonymous", json!(true)), ("auth", json!({}))],
            Self::Password => both("auth", json!({}), json!({})),
            Self::Tls => both("tls.clients.allowPlaintext", json!(true), json!(false)),
            Self::Clients => both("networkPolicy.clients", anyone, json!([])),
            Self::Monitoring => both("networkPolicy.monitoring", anyone, json!([])),
            Self::Copies => both("copies", json!(1), json!(3)),
            Self::PrivateChannels => both("router.privateChannels", json!(false), json!(true)),
            Self::PipelineOrder => both("router.pipelineOrder", json!("per-key"), json!("strict")),
        }
    }
}

/// The consequences of the new defaults, each with the field that decides it.
pub(super) fn consequences(choices: &[Choice]) -> String {
    let one = |choice: &Choice| {
        let [_, (field, _)] = choice.answers();
        format!("{} ({field})", choice.consequence())
    };
    choices.iter().map(one).collect::<Vec<_>>().join("; ")
}

/// Sentences that name the way around the failed requests which the new defaults would cause.
pub(super) fn cautions(choices: &[Choice]) -> String {
    let of = |choice: &Choice| match choice {
        Choice::Anonymous => {
            "A generated password locks clients out until they have it; to avoid that, give them \
             one of your own first, and set auth.existingSecret. "
        }
        Choice::Tls => "TLS locks out plaintext clients unless allowPlaintext is true at first. ",
        _ => "",
    };
    choices.iter().map(of).collect()
}

/// The parts of a spec that keep the present behavior, and those that take the new defaults.
pub(super) fn patches(choices: &[Choice]) -> [Value; 2] {
    let mut patches = [json!({}), json!({})];
    for choice in choices {
        for (patch, (path, value)) in patches.iter_mut().zip(choice.answers()) {
            *path.split('.').fold(patch, |parent, field| &mut parent[field]) = value;
        }
    }
    patches
}

#[cfg(test)]
mod tests;
