//! Checks that the files in git that are derived from the program are up to date.

use std::{env, fs};

use crate::repository::{crd_version, fields, read, root};
use crate::{chart_schema, reference, stdout_of};

/// With `RINGKV_GENERATE` set, this rewrites the stale files instead of failing.
#[test]
fn generated_files_are_up_to_date() {
    let overrides = read("charts/kvcluster/schema-overrides.json");
    let mut stale = Vec::new();
    for (path, text) in [
        ("crds/kvclusters.ringkv.dev.yaml", stdout_of("crd")),
        // A Helm chart cannot read files outside its directory, so it has its own copy of the CRD.
        ("charts/ringkv/files/kvclusters.ringkv.dev.yaml", stdout_of("crd")),
        ("charts/kvcluster/values.schema.json", chart_schema::generate(&spec_schema(), &overrides)),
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

/// The chart's schema accepts every field, so one that the template forgets would be ignored. The
/// template passes on whole sections, except for `rebalance`.
#[test]
fn every_field_of_a_cluster_can_be_set_by_its_chart() {
    let template = read("charts/kvcluster/templates/kvcluster.yaml");
    let mut specified = fields(&spec_schema(), "");
    specified.retain(|field| !field.trim_start_matches("rebalance.").contains('.'));
    assert!(specified.len() > 20, "{specified:?}");
    for field in specified {
        let is_named =
            [' ', '.', ')'].iter().any(|end| template.contains(&format!(".Values.{field}{end}")));
        let is_in_loop = template.contains(&format!("{field:?}"));
        assert!(is_named || is_in_loop, "charts/kvcluster cannot set {field}");
    }
}

fn spec_schema() -> serde_json::Value {
    crd_version("v1")["schema"]["openAPIV3Schema"]["properties"]["spec"].take()
}
