//! Pure. Decides how a key in the cluster differs from its source.

use std::collections::BTreeMap;

use bytes::Bytes;
use rdb::{Entry, HashField, StreamItem, Value};

/// A TTL is copied as the time that remains, so expiry times differ by the latency of the copy.
const MAX_EXPIRY_DIFFERENCE_MS: u64 = 2_000;
/// A key that has no more time left on one side may have expired on the other.
pub(super) const EXPIRY_MARGIN_MS: u64 = 10_000;

/// How a key in the cluster differs from the source, from the slightest difference up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// It is about to expire, and may have done so on one side.
    Expiry,
    /// Only in its TTL. Besides a write, a slow copy can cause that.
    Ttl,
    /// Only the source has it.
    Missing,
    /// Only the cluster has it.
    Extra,
    /// In its type or its value, or in whether it has a TTL.
    Value,
}

impl Difference {
    /// Says this of a key in one of the cluster's databases.
    pub fn describe(self, database: u32, key: &Bytes) -> String {
        let what = match self {
            Self::Expiry | Self::Ttl => "has another TTL at the source",
            Self::Missing => "is only at the source",
            Self::Extra => "is only in the cluster",
            Self::Value => "has another value at the source",
        };
        format!("key {} of database {database} {what}", crate::escape_key(key))
    }
}

/// How long a key exists on one side.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lifetime {
    Absent,
    /// Until this time, in Unix milliseconds.
    Until(u64),
    Forever,
}

impl From<Option<u64>> for Lifetime {
    fn from(expiry_ms: Option<u64>) -> Self {
        expiry_ms.map_or(Self::Forever, Self::Until)
    }
}

pub(super) fn classify(
    at_source: Lifetime,
    in_cluster: Lifetime,
    is_same_value: bool,
    now_ms: u64,
) -> Option<Difference> {
    use Lifetime::{Absent, Forever, Until};
    let is_soon = |expiry_ms: u64| expiry_ms.saturating_sub(now_ms) <= EXPIRY_MARGIN_MS;
    match (at_source, in_cluster) {
        (Absent, Absent) => None,
        (Forever, Forever) if is_same_value => None,
        (Until(a), Until(b)) if is_same_value && a.abs_diff(b) <= MAX_EXPIRY_DIFFERENCE_MS => None,
        (Until(a), Until(b)) if is_soon(a.max(b)) => Some(Difference::Expiry),
        (Until(_), Until(_)) if is_same_value => Some(Difference::Ttl),
        (Absent, Until(end)) | (Until(end), Absent) if is_soon(end) => Some(Difference::Expiry),
        (Absent, _) => Some(Difference::Extra),
        (_, Absent) => Some(Difference::Missing),
        _ => Some(Difference::Value),
    }
}

/// Combines the difference in a key's value with that in its lifetime.
pub(super) fn conclude(
    entry: &Entry,
    in_value: Option<Difference>,
    in_cluster: Lifetime,
    now_ms: u64,
) -> Option<Difference> {
    match (in_cluster, in_value) {
        // If the last field has expired on one side, so has the key.
        (Lifetime::Absent, _) => classify(entry.end_ms().into(), in_cluster, false, now_ms),
        (_, Some(Difference::Value)) => classify(entry.expiry_ms.into(), in_cluster, false, now_ms),
        _ => classify(entry.expiry_ms.into(), in_cluster, true, now_ms).max(in_value),
    }
}

/// Compares the source's value with the one that is `stored` in the cluster.
pub(super) fn compare_values(
    value: &Value,
    stored: Option<&Value>,
    now_ms: u64,
) -> Option<Difference> {
    let sides = [Some(value), stored];
    if !sides.iter().any(|side| matches!(side, Some(Value::ExpiringHash(_)))) {
        let is_same = stored.is_some_and(|it| normalized(it.clone()) == normalized(value.clone()));
        return (!is_same).then_some(Difference::Value);
    }
    let [at_source, in_cluster] = sides.map(fields_of);
    if at_source.is_empty() {
        return Some(Difference::Value);
    }
    let lifetime =
        |field: Option<&HashField>| field.map_or(Lifetime::Absent, |it| it.expiry_ms.into());
    let mut worst = None;
    for name in at_source.keys().chain(in_cluster.keys()) {
        let [one, other] = [&at_source, &in_cluster].map(|fields| fields.get(name));
        let is_same_value = one.map(|it| &it.value) == other.map(|it| &it.value);
        match classify(lifetime(one), lifetime(other), is_same_value, now_ms) {
            found @ (None | Some(Difference::Expiry | Difference::Ttl)) => worst = worst.max(found),
            Some(_) => return Some(Difference::Value),
        }
    }
    worst
}

/// The fields of a hash by name. Any other value has none.
pub(super) fn fields_of(value: Option<&Value>) -> BTreeMap<Bytes, HashField> {
    let fields = match value {
        Some(Value::Hash(fields)) => fields.iter().cloned().map(HashField::from).collect(),
        Some(Value::ExpiringHash(fields)) => fields.clone(),
        _ => Vec::new(),
    };
    fields.into_iter().map(|field| (field.name.clone(), field)).collect()
}

/// Sorts what has no order. Leaves out a stream's consumers and the times and counts of its
/// deliveries, which Redis changes without telling its replicas.
fn normalized(mut value: Value) -> Value {
    match &mut value {
        Value::String(_) | Value::List(_) | Value::Json(_) => {}
        Value::Hash(fields) => fields.sort_unstable(),
        Value::ExpiringHash(fields) => fields.sort_unstable(),
        Value::Set(members) => members.sort_unstable(),
        Value::SortedSet(members) => members.sort_unstable_by(|a, b| a.0.cmp(&b.0)),
        Value::Stream(items) => {
            items.retain(|it| {
                !matches!(it, StreamItem::Pending { .. } | StreamItem::Consumer { .. })
            });
            items.sort_unstable();
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::Lifetime::{Absent, Forever, Until};
    use super::*;

    #[test]
    fn the_order_of_fields_is_not_a_difference() {
        let hash = |names: [&'static str; 2]| {
            Value::Hash(names.map(|name| (Bytes::from(name), Bytes::from("v"))).into())
        };
        let compare = |names| compare_values(&hash(names), Some(&hash(["a", "b"])), 0);
        assert_eq!(compare(["b", "a"]), None);
        assert_eq!(compare(["a", "c"]), Some(Difference::Value));
    }

    #[test]
    fn the_ttls_of_fields_are_compared_like_those_of_keys() {
        let hash = |expiry_ms| {
            Value::ExpiringHash(vec![HashField { name: "a".into(), value: "v".into(), expiry_ms }])
        };
        let dump = |expiry_ms| Some(hash(expiry_ms));
        for (at_source, in_cluster, expected) in [
            (Some(1), dump(Some(1 + MAX_EXPIRY_DIFFERENCE_MS)), None),
            (Some(1), dump(Some(2 + MAX_EXPIRY_DIFFERENCE_MS)), Some(Difference::Expiry)),
            (Some(EXPIRY_MARGIN_MS), None, Some(Difference::Expiry)),
            (Some(EXPIRY_MARGIN_MS + 1), None, Some(Difference::Value)),
            (Some(1), dump(None), Some(Difference::Value)),
        ] {
            let found = compare_values(&hash(at_source), in_cluster.as_ref(), 0);
            assert_eq!(found, expected, "{at_source:?} and {in_cluster:?}");
        }
    }

    #[test]
    fn latency_and_expiry_are_told_apart_from_writes() {
        let soon = Until(EXPIRY_MARGIN_MS);
        let later = Until(EXPIRY_MARGIN_MS + 1);
        for (at_source, in_cluster, is_same_value, expected) in [
            (Absent, Absent, false, None),
            (Forever, Forever, true, None),
            (Until(0), Until(MAX_EXPIRY_DIFFERENCE_MS), true, None),
            (Until(0), Until(MAX_EXPIRY_DIFFERENCE_MS + 1), true, Some(Difference::Expiry)),
            (Until(0), later, true, Some(Difference::Ttl)),
            (Absent, soon, false, Some(Difference::Expiry)),
            (soon, Absent, false, Some(Difference::Expiry)),
            (Absent, later, false, Some(Difference::Extra)),
            (later, Absent, false, Some(Difference::Missing)),
            (soon, later, false, Some(Difference::Value)),
            (soon, Forever, true, Some(Difference::Value)),
            (Forever, Forever, false, Some(Difference::Value)),
        ] {
            let found = classify(at_source, in_cluster, is_same_value, 0);
            assert_eq!(found, expected, "{at_source:?} and {in_cluster:?}");
        }
    }
}
