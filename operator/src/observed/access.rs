//! Pure. Who can reach a cluster, and whether they have to log in.

use std::collections::BTreeMap;

use crd::names::{CLUSTER_LABEL, Component, Names};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};

/// The annotation of workloads that have no password because the spec says `allowAnonymous`.
pub(crate) const ALLOW_ANONYMOUS: &str = "ringkv.dev/allow-anonymous";

/// The login that the routers were last given, and the NetworkPolicies of the namespace.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedAccess {
    /// Whether the workloads exist, and have no password.
    pub(crate) is_open: bool,
    /// Whether they have the annotation [`ALLOW_ANONYMOUS`].
    is_allowed: bool,
    /// The components whose own policy admits anyone to some port, as those of earlier operators
    /// did by default.
    pub(crate) admitting_anyone: Vec<Component>,
    /// The pods to which policies other than the cluster's own restrict ingress.
    pub(crate) isolated: Vec<Selector>,
}

impl ObservedAccess {
    /// `workload` is the routers' Deployment, or else the StatefulSet. `policies` are all those of
    /// the namespace.
    pub(crate) fn of<'a>(
        names: Names<'_>,
        workload: Option<(&ObjectMeta, &PodTemplateSpec)>,
        policies: impl IntoIterator<Item = &'a NetworkPolicy>,
    ) -> Self {
        let is_open = workload.is_some_and(|(_, template)| {
            let containers = template.spec.iter().flat_map(|pod| &pod.containers);
            let mut arguments = containers.flat_map(|it| it.args.iter().flatten());
            !arguments.any(|argument| argument == "--password-file")
        });
        let annotations = workload.and_then(|(metadata, _)| metadata.annotations.as_ref());
        let is_allowed = annotations.is_some_and(|it| it.contains_key(ALLOW_ANONYMOUS));
        let mut access = Self { is_open, is_allowed, ..Self::default() };
        for policy in policies {
            let Some(spec) = &policy.spec else { continue };
            let is_own = |component| {
                policy.name_any() == names.account(component)
                    && policy.labels().contains_key(CLUSTER_LABEL)
            };
            if let Some(own) =
                [Component::Router, Component::Storage].into_iter().find(|it| is_own(*it))
            {
                let mut rules = spec.ingress.iter().flatten();
                let is_open = rules.any(|it| it.from.as_ref().is_none_or(Vec::is_empty));
                access.admitting_anyone.extend(is_open.then_some(own));
            } else if spec.policy_types.iter().flatten().any(|it| it == "Ingress") {
                let selector = spec.pod_selector.clone().unwrap_or_default();
                // A selector that cannot be understood may select any pod.
                access.isolated.push(Selector::try_from(selector).unwrap_or_default());
            }
        }
        access
    }

    /// Whether a cluster that states no login is open without its owner having taken the permission
    /// back: an earlier operator has built it so, or an earlier CRD has erased `allowAnonymous`.
    pub(crate) const fn is_left_open(&self, is_permission_erased: bool) -> bool {
        self.is_open && (is_permission_erased || !self.is_allowed)
    }

    /// Whether a policy of someone else restricts ingress to pods with these labels.
    pub(crate) fn isolates(&self, labels: &BTreeMap<String, String>) -> bool {
        self.isolated.iter().any(|selector| selector.matches(labels))
    }
}
