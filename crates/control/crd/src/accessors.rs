//! Pure. Accessors for the KvCluster resource, used by the operator, storage pods and routers.

use handoff::Incarnation;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResourceExt, ResourceExt};

use crate::names::Names;
use crate::{ACCEPT_DATA_LOSS, ConditionType, KvCluster, KvClusterStatus};

/// Returns the CustomResourceDefinition of KvCluster.
#[must_use]
pub fn definition() -> CustomResourceDefinition {
    let mut definition = KvCluster::crd();
    // A rule can report its error at a field only if the schema declares that field.
    let of_type = |kind: &str| JSONSchemaProps { type_: Some(kind.into()), ..Default::default() };
    let name = [("name".to_owned(), of_type("string"))];
    let metadata = JSONSchemaProps { properties: Some(name.into()), ..of_type("object") };
    for version in &mut definition.spec.versions {
        let schema = version.schema.as_mut().and_then(|it| it.open_api_v3_schema.as_mut());
        if let Some(properties) = schema.and_then(|it| it.properties.as_mut()) {
            properties.insert("metadata".to_owned(), metadata.clone());
        }
    }
    definition
}

/// A lost volume for which the user has accepted data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// The name of the shard, which is also the name of its storage pod.
    pub shard: String,
    /// The incarnation of the lost volume.
    pub incarnation: Incarnation,
}

/// An entry of the [`ACCEPT_DATA_LOSS`] annotation is malformed or names a pod of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "annotation {ACCEPT_DATA_LOSS}: {part:?} is not a <pod>/<incarnation> pair of this cluster; \
     status.servers lists both values"
)]
pub struct InvalidDataLossAnnotation {
    /// The invalid entry.
    pub part: String,
}

impl KvClusterStatus {
    /// Whether the desired replication factor was 3 when the operator last wrote the status.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.ends_with("/3"))
    }

    /// Returns the condition of the given type, if the status has one.
    #[must_use]
    pub fn condition(&self, condition: ConditionType) -> Option<&Condition> {
        self.conditions.iter().find(|existing| existing.type_ == condition.as_str())
    }
}

impl KvCluster {
    /// Parses the [`ACCEPT_DATA_LOSS`] annotation.
    ///
    /// # Errors
    /// Fails if any entry is not `<pod>/<incarnation>`. The valid entries are then ignored too,
    /// because the user's intent is unclear.
    pub fn accepted_losses(&self) -> Result<Vec<AcceptedLoss>, InvalidDataLossAnnotation> {
        let name = self.name_any();
        let text = self.annotations().get(ACCEPT_DATA_LOSS).map_or("", String::as_str);
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(|part| accepted_loss(Names(&name), part)).collect()
    }
}

fn accepted_loss(names: Names<'_>, part: &str) -> Result<AcceptedLoss, InvalidDataLossAnnotation> {
    let parse = || {
        let (shard, incarnation) = part.split_once('/')?;
        names.ordinal(shard)?;
        Some(AcceptedLoss { shard: shard.to_owned(), incarnation: incarnation.parse().ok()? })
    };
    parse().ok_or_else(|| InvalidDataLossAnnotation { part: part.to_owned() })
}
