//! Pure. Predicts whether ResourceQuotas and LimitRanges would admit the successor of a pod. A dry
//! run cannot tell, because it counts the successor in addition to the pod.

use std::collections::BTreeMap;

use crd::names::Component;
use k8s_openapi::api::core::v1::{
    LimitRange, LimitRangeItem, PodSpec, ResourceQuota, ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;

use crate::quantity::millis;

/// The resources that every container must specify if a quota covers them.
const REQUIRED: [&str; 6] =
    ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];

/// What a quota charges for a storage pod. Sidecars are left out: its successor has the same ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Demand {
    resources: ResourceRequirements,
    priority_class: Option<String>,
}

impl Demand {
    pub(crate) fn of(pod: &PodSpec) -> Self {
        let container = pod.containers.iter().find(|it| it.name == Component::Storage.as_str());
        let resources = container.and_then(|it| it.resources.clone()).unwrap_or_default();
        Self { resources, priority_class: pod.priority_class_name.clone() }
    }

    /// Adds what the API server would. A limit is the first default for its request.
    fn with_defaults(mut self, ranges: &[LimitRange]) -> Self {
        let limits = self.resources.limits.take().unwrap_or_default();
        let requests = self.resources.requests.take().unwrap_or_default();
        let items = || ranges.iter().flat_map(items);
        let defaults = items().filter_map(|it| it.default_request.clone()).flatten();
        self.resources.requests = Some(defaults.chain(limits.clone()).chain(requests).collect());
        let defaults = items().filter_map(|it| it.default.clone()).flatten();
        self.resources.limits = Some(defaults.chain(limits).collect());
        self
    }

    /// The amount of a quota's resource, such as `limits.cpu`, in thousandths.
    fn amount(&self, resource: &str) -> Option<u128> {
        match resource.split_once('.') {
            Some(("limits", name)) => amount(self.resources.limits.as_ref(), name),
            Some(("requests", name)) => amount(self.resources.requests.as_ref(), name),
            _ if matches!(resource, "pods" | "count/pods") => Some(1_000),
            _ => amount(self.resources.requests.as_ref(), resource),
        }
    }

    /// Whether the pod is in all scopes of the quota. It is assumed to be outside unknown ones.
    fn is_covered_by(&self, quota: &ResourceQuota) -> bool {
        let is_best_effort = REQUIRED.iter().all(|it| self.amount(it).unwrap_or(0) == 0);
        let class = self.priority_class.as_ref();
        let is_in = |scope: &str, operator: &str, values: &[String]| match (scope, operator) {
            ("NotTerminating", _) => true,
            ("BestEffort", _) => is_best_effort,
            ("NotBestEffort", _) => !is_best_effort,
            ("PriorityClass", "Exists") => class.is_some(),
            ("PriorityClass", "DoesNotExist") => class.is_none(),
            ("PriorityClass", "In") => class.is_some_and(|it| values.contains(it)),
            ("PriorityClass", "NotIn") => class.is_none_or(|it| !values.contains(it)),
            _ => false,
        };
        let Some(spec) = &quota.spec else { return false };
        let selector = spec.scope_selector.as_ref().and_then(|it| it.match_expressions.as_ref());
        spec.scopes.iter().flatten().all(|scope| is_in(scope, "Exists", &[]))
            && selector.into_iter().flatten().all(|it| {
                is_in(&it.scope_name, &it.operator, it.values.as_deref().unwrap_or_default())
            })
    }
}

/// Returns why a pod from `template` would be refused once the `current` one is gone.
pub(crate) fn refusal(
    current: &Demand,
    template: &Demand,
    quotas: &[ResourceQuota],
    ranges: &[LimitRange],
) -> Option<String> {
    let next = template.clone().with_defaults(ranges);
    let mut quotas = quotas.iter().filter(|quota| next.is_covered_by(quota));
    let violated = ranges.iter().find_map(|range| range_refusal(&next, range));
    violated.or_else(|| quotas.find_map(|quota| quota_refusal(current, &next, quota)))
}

fn quota_refusal(current: &Demand, next: &Demand, quota: &ResourceQuota) -> Option<String> {
    let name = quota.name_any();
    let status = quota.status.as_ref()?;
    status.hard.iter().flatten().find_map(|(resource, Quantity(hard))| {
        let Some(needed) = next.amount(resource) else {
            let is_required = REQUIRED.contains(&resource.as_str());
            return is_required.then(|| format!("ResourceQuota {name} requires {resource}"));
        };
        let Quantity(used) = status.used.as_ref()?.get(resource)?;
        let freed = current.amount(resource).filter(|_| current.is_covered_by(quota));
        let total = millis(used)?.saturating_sub(freed.unwrap_or(0)).saturating_add(needed);
        (needed > 0 && total > millis(hard)?).then(|| {
            format!("ResourceQuota {name} limits {resource} to {hard}, and {used} is in use")
        })
    })
}

fn range_refusal(next: &Demand, range: &LimitRange) -> Option<String> {
    let ResourceRequirements { requests, limits, .. } = &next.resources;
    let violation = items(range).find_map(|item| {
        requests.iter().flatten().find_map(|(resource, Quantity(request))| {
            let request = millis(request)?;
            let limit = amount(limits.as_ref(), resource).unwrap_or(request);
            let min = item.min.as_ref().filter(|_| item.type_ == "Container");
            let ratio = amount(item.max_limit_request_ratio.as_ref(), resource);
            let problem = if request > limit {
                "a request above the default limit"
            } else if amount(item.max.as_ref(), resource).is_some_and(|max| limit > max) {
                "such a high limit"
            } else if amount(min, resource).is_some_and(|min| request < min) {
                "such a low request"
            } else if limit.saturating_mul(1_000) > request.saturating_mul(ratio?) {
                "this ratio of limit to request"
            } else {
                return None;
            };
            Some(format!("{problem} for {resource}"))
        })
    })?;
    Some(format!("LimitRange {} does not allow {violation}", range.name_any()))
}

/// The parts of a LimitRange that apply to pods and their containers.
fn items(range: &LimitRange) -> impl Iterator<Item = &LimitRangeItem> {
    let all = range.spec.iter().flat_map(|spec| &spec.limits);
    all.filter(|item| matches!(&*item.type_, "Container" | "Pod"))
}

fn amount(amounts: Option<&BTreeMap<String, Quantity>>, resource: &str) -> Option<u128> {
    millis(&amounts?.get(resource)?.0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// A pod with a request or a limit for CPU.
    fn cpu(kind: &str, amount: &str) -> Demand {
        let resources = from_value(json!({ kind: { "cpu": amount } })).unwrap();
        Demand { resources, priority_class: None }
    }

    /// A quota with a hard limit of 4.
    fn quota(resource: &str, used: &str, spec: &Value) -> [ResourceQuota; 1] {
        let status = json!({ "hard": { resource: "4" }, "used": { resource: used } });
        [from_value(json!({ "metadata": {}, "spec": spec, "status": status })).unwrap()]
    }

    fn range(field: &str, cpu: &str) -> [LimitRange; 1] {
        let item = json!({ "type": "Container", field: { "cpu": cpu } });
        [from_value(json!({ "metadata": {}, "spec": { "limits": [item] } })).unwrap()]
    }

    #[test]
    fn a_successor_may_use_what_its_pod_frees() {
        for (resource, used, next, is_admitted) in [
            ("requests.cpu", "3", cpu("requests", "2"), true),
            ("requests.cpu", "3", cpu("requests", "2001m"), false),
            ("cpu", "3", cpu("limits", "3"), false),
            ("limits.cpu", "0", cpu("requests", "1"), false),
            ("pods", "4", cpu("requests", "1"), true),
            ("pods", "5", cpu("requests", "1"), false),
            ("requests.storage", "5", cpu("requests", "1"), true),
        ] {
            let quotas = quota(resource, used, &json!({}));
            let refusal = refusal(&cpu("requests", "1"), &next, &quotas, &[]);
            assert_eq!(refusal.is_none(), is_admitted, "{resource} {next:?}: {refusal:?}");
        }
    }

    #[test]
    fn a_quota_counts_only_the_pods_in_its_scopes() {
        let plain = cpu("requests", "1");
        let high = Demand { priority_class: Some("high".to_owned()), ..plain.clone() };
        let scope = json!({ "scopeName": "PriorityClass", "operator": "In", "values": ["high"] });
        let full = quota("pods", "4", &json!({ "scopeSelector": { "matchExpressions": [scope] } }));
        assert!(refusal(&plain, &high, &full, &[]).is_some());
        assert_eq!(refusal(&high, &high, &full, &[]), None);
        assert_eq!(refusal(&plain, &plain, &full, &[]), None);
        let of_jobs = quota("pods", "9", &json!({ "scopes": ["Terminating"] }));
        assert_eq!(refusal(&plain, &plain, &of_jobs, &[]), None);
    }

    #[test]
    fn limit_ranges_supply_defaults_and_bounds() {
        let pod = cpu("requests", "2");
        let quotas = quota("limits.cpu", "0", &json!({}));
        assert_eq!(refusal(&pod, &pod, &quotas, &range("default", "4")), None);
        assert!(refusal(&pod, &pod, &quotas, &range("default", "5")).is_some());
        for (field, refusing) in [("default", "1"), ("max", "1"), ("min", "3")] {
            assert_eq!(refusal(&pod, &pod, &[], &range(field, "2")), None, "{field}");
            assert!(refusal(&pod, &pod, &[], &range(field, refusing)).is_some(), "{field}");
        }
    }
}
