//! Checks that the files in git that are derived from the program are up to date.

use std::{env, fs};

use crate::repository::{crd_version, fields, read, root, schema_of_values};
use crate::{reference, stdout_of};

/// With `RINGKV_GENERATE` set, this rewrites the stale files instead of failing.
#[test]
fn generated_files_are_up_to_date() {
    let mut stale = Vec::new();
    for (path, text) in [
        ("crds/kvclusters.ringkv.dev.yaml", stdout_of("crd")),
        // A Helm chart cannot read files outside its directory, so it has its own copy of the CRD.
        ("charts/ringkv/files/kvclusters.ringkv.dev.yaml", stdout_of("crd")),
        ("docs/reference/cli.md", stdout_of("help-markdown")),
        ("docs/reference/commands.md", reference::commands()),
        ("docs/reference/kvcluster.md", reference::kvcluster()),
        ("docs/reference/metrics.md", reference::metrics()),
    ] {
        assert!(!text.is_empty(), "nothing was generated for {path}");
        if fs::read_to_string(root().join(path)).is_ok_and(|committed| committed == text) {
            continue;
        }
        if env::var_os("RINGKV_GENERATE").is_some() {
            fs::write(root().join(path), text).expect(path);
            println!("wrote {path}");
        } else {
            stale.push(path);
        }
    }
    assert!(stale.is_empty(), "run `cargo xtask generate` to update {stale:#?}");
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

/// If the chart's schema lists an object but none of its fields, the chart passes the whole object
/// through, so all of its fields count as settable.
#[test]
fn every_field_of_a_cluster_can_be_set_by_its_chart() {
    let schema = &crd_version("v1alpha1")["schema"]["openAPIV3Schema"];
    let (specified, values) =
        (fields(&schema["properties"]["spec"], ""), fields(&schema_of_values("kvcluster"), ""));
    assert!(specified.len() > 20, "{specified:?}");
    for field in specified {
        let has_parts = |whole: &str| values.iter().any(|value| value.starts_with(whole));
        let mut wholes = field.match_indices('.').map(|(dot, _)| (&field[..dot], &field[..=dot]));
        let is_passed_through =
            wholes.any(|(whole, dot)| values.contains(whole) && !has_parts(dot));
        assert!(
            values.contains(&field) || is_passed_through,
            "charts/kvcluster cannot set {field}"
        );
    }
}
