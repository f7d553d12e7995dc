//! Pure. OpenAPI schemas for the embedded Kubernetes types. They add size limits, which keep the
//! CEL rules within the API server's cost budget.

use k8s_openapi::api::core::v1::{
    EnvVar, Toleration, TopologySpreadConstraint, Volume, VolumeMount,
};
use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::rules::{self, Rule};

/// Limit on user-supplied labels, annotations and node selectors.
const MAX_MAP_ENTRIES: u32 = 64;
/// Limit on resource names, such as cpu and memory.
const MAX_RESOURCES: u32 = 16;
const MAX_TOLERATIONS: u32 = 32;
const MAX_SPREAD_CONSTRAINTS: u32 = 8;
/// Limit on environment variables, on volumes and on volume mounts.
const MAX_POD_ITEMS: u32 = 64;
/// The volume fields that a user may set. None of them gives access to the node's file system.
const VOLUME_FIELDS: [&str; 8] = [
    "name",
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
const MAX_PULL_SECRETS: u32 = 16;
/// Limit on the peers of a NetworkPolicy, and on the source ranges of a load balancer.
const MAX_PEERS: u32 = 128;
const MAX_DNS_NAMES: u32 = 32;
const MAX_NAME_LENGTH: u32 = 253;
/// A 253-character prefix, a slash and a 63-character name.
const MAX_LABEL_KEY_LENGTH: u32 = 317;
/// Limit on enum-like strings such as `DoNotSchedule`.
const MAX_WORD_LENGTH: u32 = 63;
pub(crate) const MAX_QUANTITY_LENGTH: u32 = 32;
const MAX_LABEL_VALUE_LENGTH: u32 = 63;

pub(crate) fn labels(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAX_MAP_ENTRIES,
        "additionalProperties": { "type": "string", "maxLength": MAX_LABEL_VALUE_LENGTH },
    })
}

pub(crate) fn annotations(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAX_MAP_ENTRIES,
        "additionalProperties": { "type": "string" },
    })
}

/// Requests and limits. Omits `claims`, because ringkv uses no devices.
pub(crate) fn resources(_: &mut SchemaGenerator) -> Schema {
    let rules = [rules::RESOURCES_ARE_QUANTITIES, rules::MEMORY_AT_LEAST];
    let side = |description: &str| {
        json_schema!({
            "description": description,
            "type": "object",
            "maxProperties": MAX_RESOURCES,
            "additionalProperties": {
                "x-kubernetes-int-or-string": true,
                "maxLength": MAX_QUANTITY_LENGTH,
            },
            "x-kubernetes-validations": rules.map(json),
        })
    };
    json_schema!({
        "type": "object",
        "nullable": true,
        "properties": {
            "requests": side("Resources that a node must have available to run the pod."),
            "limits": side("Maximum resources that the container may use."),
        },
    })
}

fn json((rule, message): Rule) -> Value {
    json!({ "rule": rule, "message": message })
}

pub(crate) fn peers(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_PEERS,
        "items": without_descriptions::<NetworkPolicyPeer>(generator),
    })
}

pub(crate) fn address_ranges(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_PEERS,
        "items": { "type": "string", "maxLength": MAX_WORD_LENGTH },
    })
}

pub(crate) fn pull_secrets(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_PULL_SECRETS,
        "items": {
            "type": "object",
            "required": ["name"],
            "properties": { "name": { "type": "string", "maxLength": MAX_NAME_LENGTH } },
        },
    })
}

pub(crate) fn databases(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": ring::DatabaseSet::CAPACITY,
        "items": { "type": "integer", "format": "int32" },
    })
}

pub(crate) fn dns_names(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_DNS_NAMES,
        "items": { "type": "string", "maxLength": MAX_NAME_LENGTH },
    })
}

pub(crate) fn optional<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = without_descriptions::<T>(generator);
    schema.insert("nullable".to_owned(), true.into());
    schema
}

pub(crate) fn env(generator: &mut SchemaGenerator) -> Schema {
    keyed_list(&without_descriptions::<EnvVar>(generator), "name")
}

pub(crate) fn volumes(generator: &mut SchemaGenerator) -> Schema {
    let mut volume = without_descriptions::<Volume>(generator);
    if let Some(Value::Object(fields)) = volume.get_mut("properties") {
        fields.retain(|field, _| VOLUME_FIELDS.contains(&field.as_str()));
    }
    keyed_list(&volume, "name")
}

pub(crate) fn volume_mounts(generator: &mut SchemaGenerator) -> Schema {
    keyed_list(&without_descriptions::<VolumeMount>(generator), "mountPath")
}

/// A list in which the API server rejects duplicate keys, as it does in a Pod.
fn keyed_list(item: &Schema, key: &str) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_POD_ITEMS,
        "items": item,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": [key],
    })
}

pub(crate) fn tolerations(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAX_TOLERATIONS,
        "items": without_descriptions::<Toleration>(generator),
    })
}

pub(crate) fn topology_spread(generator: &mut SchemaGenerator) -> Schema {
    let mut constraint = without_descriptions::<TopologySpreadConstraint>(generator);
    let properties =
        [("topologyKey", MAX_LABEL_KEY_LENGTH), ("whenUnsatisfiable", MAX_WORD_LENGTH)];
    for (property, length_max) in properties {
        let pointer = format!("/properties/{property}");
        if let Some(Value::Object(schema)) = constraint.pointer_mut(&pointer) {
            schema.insert("maxLength".to_owned(), length_max.into());
        }
    }
    json_schema!({
        "type": "array",
        "nullable": true,
        "maxItems": MAX_SPREAD_CONSTRAINTS,
        "items": constraint,
    })
}

/// The schema of `T` without Kubernetes' descriptions, which make up most of its size and are
/// available from `kubectl explain pod.spec`. It is not nullable, so the validation errors of an
/// optional enum do not list `null` as a supported value.
pub(crate) fn without_descriptions<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = generator.subschema_for::<T>().to_value();
    drop_descriptions(&mut schema);
    Schema::try_from(schema).unwrap_or_default()
}

fn drop_descriptions(value: &mut Value) {
    match value {
        Value::Object(map) => {
            // A `description` that is not a string is the schema of a field with that name.
            map.retain(|key, value| key != "description" || !value.is_string());
            map.values_mut().for_each(drop_descriptions);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_descriptions),
        _ => {}
    }
}

pub(crate) fn ring(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "nullable": true,
        "x-kubernetes-preserve-unknown-fields": true,
        // Validation rules can read only declared fields.
        "properties": {
            "format": {
                "type": "integer",
                "description": "The number from which the cluster version follows.",
            },
        },
    })
}
