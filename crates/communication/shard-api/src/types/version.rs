//! Pure. How a shard reports the cluster version that it has recorded. Releases up to 0.3.0 send
//! and read a flag for each feature instead of the number.

use ring::{ClusterVersion, Feature};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Fields {
    cluster_version: Option<ClusterVersion>,
    supports_collections: bool,
    supports_store_format_13: bool,
    supports_transactions: bool,
    supports_redis_7_4: bool,
    supports_chosen_tokens: bool,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(super) fn serialize<S: Serializer>(
    version: &ClusterVersion,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let fields = Fields {
        cluster_version: Some(*version),
        supports_collections: version.allows(Feature::Collections),
        supports_store_format_13: version.allows(Feature::Summaries),
        supports_transactions: version.allows(Feature::Transactions),
        supports_redis_7_4: version.allows(Feature::Redis74),
        supports_chosen_tokens: version.allows(Feature::ChosenTokens),
    };
    fields.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<ClusterVersion, D::Error> {
    let fields = Fields::deserialize(deserializer)?;
    let flags = [
        (fields.supports_collections, Feature::Collections),
        (fields.supports_store_format_13, Feature::Summaries),
        (fields.supports_transactions, Feature::Transactions),
        (fields.supports_redis_7_4, Feature::Redis74),
        (fields.supports_chosen_tokens, Feature::ChosenTokens),
    ];
    let implied = flags.iter().rfind(|(is_set, _)| *is_set).map(|(_, feature)| feature.version());
    Ok(fields.cluster_version.or(implied).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_alone_tell_every_version_up_to_0_3() {
        for version in ClusterVersion::all() {
            let mut json = serialize(&version, serde_json::value::Serializer).unwrap();
            assert_eq!(deserialize(&json).unwrap(), version);
            json.as_object_mut().unwrap().retain(|_, value| *value == true);
            assert_eq!(deserialize(&json).unwrap(), version.min(ClusterVersion::V0_3));
        }
    }
}
