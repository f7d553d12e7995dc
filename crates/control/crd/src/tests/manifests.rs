//! Shell. Loads the schema and the manifests in tests/good and tests/bad.
//!
//! Each manifest starts with a comment. In a bad manifest, that comment is a fragment of the
//! expected error. If a file has several documents, each updates the previous one, and only the
//! last is rejected.

use std::fs;
use std::path::Path;

use kube::core::cel::apply_defaults;
use serde_json::Value;

pub(super) struct Manifest {
    pub(super) file: String,
    pub(super) expected: String,
    /// The documents with defaults applied, as the API server validates them.
    pub(super) documents: Vec<Value>,
}

/// The stored schema, with other expressions for what kube's CEL engine lacks: it has neither
/// time zones nor `type`, and binds an optional `oldSelf` to the object or to null.
pub(super) fn schema() -> Value {
    let definition = serde_json::to_value(crate::definition()).expect("JSON");
    let text = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        .to_string()
        .replace("timestamp(0).getHours(self) >= 0", "true")
        .replace("type(", "[")
        .replace(") == int", "].all(v, string(v) != v)")
        .replace(") == string", "].all(v, string(v) == v)")
        .replace("oldSelf.hasValue()", "oldSelf != null")
        .replace("oldSelf.value()", "oldSelf");
    serde_json::from_str(&text).expect("JSON")
}

/// Recursively collects the path and value of every field called `name`.
pub(super) fn find(value: &Value, name: &str, path: &str, found: &mut Vec<(String, Value)>) {
    for (key, inner) in value.as_object().into_iter().flatten() {
        if key == name {
            found.push((path.to_owned(), inner.clone()));
        }
        find(inner, name, &format!("{path}/{key}"), found);
    }
}

pub(super) fn manifests(folder: &str) -> Vec<Manifest> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder);
    let schema = schema();
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.expect("readable").path();
        let text = fs::read_to_string(&path).expect("text");
        let expected = text.lines().next().and_then(|first| first.strip_prefix("# "));
        let documents: Vec<Value> = serde_saphyr::from_multiple(&text).expect("YAML");
        assert!(!documents.is_empty(), "{path:?}");
        Manifest {
            file: path.display().to_string(),
            expected: expected.expect("the first line is a comment").to_owned(),
            documents: documents.iter().map(|one| apply_defaults(&schema, one)).collect(),
        }
    };
    let all: Vec<Manifest> =
        fs::read_dir(folder).expect("the directory exists").map(read).collect();
    assert!(all.len() > 3, "{}", all.len());
    all
}
