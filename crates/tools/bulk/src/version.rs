//! Shell. Finds out before the first write whether a cluster's version allows JSON documents.

use bytes::Bytes;
use http::Method;
use ring::{ClusterVersion, Feature, NeedsVersion};
use serde_json::Value as Json;

use crate::Cluster;

impl Cluster {
    /// The version that JSON documents need, if the cluster is known to be below it. Writing must
    /// not depend on the status, so without one it is left to the shards to refuse each document.
    pub async fn version_for_documents(&self) -> Option<NeedsVersion> {
        let response = self.send(Method::GET, "/status?count=false", Bytes::new()).await.ok()?;
        let status: Json = serde_json::from_slice(response.body()).ok()?;
        let older = version_in(&status).filter(|version| *version < ClusterVersion::BASELINE)?;
        older.require(Feature::SettingsRecord).err()
    }
}

/// Returns `None` if the version is not reported yet, or is that of a later release.
fn version_in(status: &Json) -> Option<ClusterVersion> {
    // Release 0.3.0 and earlier lack the field.
    let Some(version) = status.get("version") else { return Some(ClusterVersion::V0_3) };
    let name = version.get("current")?.as_str()?;
    ClusterVersion::all().find(|known| known.to_string() == name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_of_any_release_is_understood() {
        for (status, expected) in [
            (json!({}), Some(ClusterVersion::V0_3)),
            (json!({ "version": null }), None),
            (json!({ "version": { "current": "0.4" } }), Some(ClusterVersion::V0_4)),
            (json!({ "version": { "current": "99.0" } }), None),
        ] {
            assert_eq!(version_in(&status), expected, "{status}");
        }
    }
}
