//! Reads the files and schemas that the tests compare with the program.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// The root directory of the repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The contents of a file, given its path from the root.
pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect(path)
}

pub(crate) fn schema_of_values(chart: &str) -> Value {
    serde_json::from_str(&read(&format!("charts/{chart}/values.schema.json"))).expect("JSON")
}

/// An entry of `spec.versions` in the CRD.
pub(crate) fn crd_version(name: &str) -> Value {
    let mut versions = crd::definition().spec.versions.into_iter();
    serde_json::to_value(versions.find(|version| version.name == name).expect(name)).expect("JSON")
}

/// The dotted path of every property in a JSON schema.
pub(crate) fn fields(schema: &Value, path: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}{name}");
        all.extend(fields(field, &format!("{path}.")));
        all.extend(fields(&field["items"], &format!("{path}.")));
        all.insert(path);
    }
    all
}
