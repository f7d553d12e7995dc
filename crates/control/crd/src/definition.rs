//! Pure. The CustomResourceDefinition, which serves one schema under two API versions (ADR 76).

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionVersion, JSONSchemaProps,
    JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;

use crate::KvCluster;

/// Returns the CustomResourceDefinition of KvCluster. Its first version is `v1alpha1`, which is
/// stored, and its second is `v1`.
#[must_use]
pub fn definition() -> CustomResourceDefinition {
    let mut definition = KvCluster::crd();
    let versions = definition.spec.versions.into_iter().flat_map(|mut stored| {
        schema_of(&mut stored).into_iter().for_each(declare_name);
        let name = "v1".to_owned();
        let preferred = CustomResourceDefinitionVersion { name, storage: false, ..stored.clone() };
        // With a second set of descriptions, the CRD would be too large for `kubectl apply`.
        schema_of(&mut stored).into_iter().for_each(drop_descriptions);
        [stored, preferred]
    });
    definition.spec.versions = versions.collect();
    definition
}

fn schema_of(version: &mut CustomResourceDefinitionVersion) -> Option<&mut JSONSchemaProps> {
    version.schema.as_mut()?.open_api_v3_schema.as_mut()
}

/// A rule can report its error at a field only if the schema declares that field.
fn declare_name(schema: &mut JSONSchemaProps) {
    let of_type = |kind: &str| JSONSchemaProps { type_: Some(kind.into()), ..Default::default() };
    let name = [("name".to_owned(), of_type("string"))];
    let metadata = JSONSchemaProps { properties: Some(name.into()), ..of_type("object") };
    schema.properties.get_or_insert_default().insert("metadata".to_owned(), metadata);
}

fn drop_descriptions(schema: &mut JSONSchemaProps) {
    schema.description = None;
    schema.properties.iter_mut().flatten().for_each(|(_, field)| drop_descriptions(field));
    if let Some(JSONSchemaPropsOrArray::Schema(item)) = &mut schema.items {
        drop_descriptions(item);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(value)) = &mut schema.additional_properties {
        drop_descriptions(value);
    }
}
