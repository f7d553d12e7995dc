//! What is committed and derived from the program is up to date.

use crate::printed;
use crate::repository::{crd_version, fields, read, schema_of_values};

#[test]
fn what_the_program_prints_is_committed() {
    for (argument, path) in [
        ("help-markdown", "docs/reference/cli.md"),
        ("crd", "crds/kvclusters.ringkv.dev.yaml"),
        // A chart can only hold files of its own, so it has a copy.
        ("crd", "charts/ringkv/files/kvclusters.ringkv.dev.yaml"),
    ] {
        assert!(read(path) == printed(argument), "{path} is out of date: cargo xtask generate");
    }
}

#[test]
fn charts_have_the_version_of_the_binary() {
    for chart in ["ringkv", "kvcluster"] {
        let text = read(&format!("charts/{chart}/Chart.yaml"));
        for field in ["version", "appVersion"] {
            let line = format!("{field}: {}", env!("CARGO_PKG_VERSION"));
            assert!(text.lines().any(|other| other == line), "charts/{chart} lacks `{line}`");
        }
    }
}

/// What the chart passes on without describing its parts has all of them.
#[test]
fn every_field_of_a_cluster_can_be_set_by_its_chart() {
    let schema = &crd_version("v1alpha1")["schema"]["openAPIV3Schema"];
    let (specified, values) =
        (fields(&schema["properties"]["spec"], ""), fields(&schema_of_values("kvcluster"), ""));
    assert!(specified.len() > 20, "{specified:?}");
    for field in specified {
        let has_parts = |whole: &str| values.iter().any(|value| value.starts_with(whole));
        let mut wholes = field.match_indices('.').map(|(dot, _)| (&field[..dot], &field[..=dot]));
        let is_passed_on = wholes.any(|(whole, dot)| values.contains(whole) && !has_parts(dot));
        assert!(values.contains(&field) || is_passed_on, "charts/kvcluster cannot set {field}");
    }
}
