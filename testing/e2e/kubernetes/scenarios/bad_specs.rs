//! Shell. The API server rejects invalid specs with a message that says what to change, and a
//! resource that the operator cannot parse does not block the others.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::{CRD_NAME, Namespace, exclusive_scenario, scenario};
use crate::harness::settings::files_in;
use crate::harness::undo::Undo;
use crate::harness::wait;

#[test]
fn every_bad_manifest_is_refused_with_a_remedy() -> anyhow::Result<()> {
    scenario("bad-specs", |namespace| {
        // Testing a rejected update creates a valid cluster first. The quota blocks its pods.
        namespace.kubectl.run(&["create", "quota", "nothing", "--hard=pods=0"])?;
        let files = files_in("crates/control/crd/tests/bad")?;
        let mut wrong = Vec::new();
        for file in &files {
            if let Err(error) = require_refused(namespace, file) {
                wrong.push(format!("{}: {error:#}", file.display()));
            }
        }
        println!("    {} bad manifests were refused", files.len() - wrong.len());
        ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
        for file in files_in("crates/control/crd/tests/good")? {
            for document in documents(&file)?.1 {
                let apply = ["apply", "--dry-run=server", "--validate=strict", "--filename=-"];
                let applied = namespace.kubectl.feed(&apply, Some(&document));
                applied.with_context(|| file.display().to_string())?;
            }
        }
        Ok(())
    })
}

/// Only an API server can parse a time zone, or check a pattern.
#[test]
fn a_misspelled_time_zone_or_size_is_refused() -> anyhow::Result<()> {
    scenario("misspelled", |namespace| {
        let backup = json!({
            "location": "/", "volumeClaim": "a", "schedule": "@daily", "timeZone": "Europe/Berln",
        });
        let limits = json!({ "databases": [{ "database": 1, "maxBytes": "10GB" }] });
        for (spec, expected) in [
            (json!({ "backup": backup }), "such as Europe/Berlin"),
            (json!({ "limits": limits }), "must be a number of bytes or a quantity"),
            (json!({ "maxValueBytes": "32MB" }), "must be a number of bytes or a quantity"),
            (json!({ "maxValueBytes": "1e7" }), "should match"),
        ] {
            let refusal = Cluster::apply(namespace, "demo", &spec).err();
            let refusal = format!("{:#}", refusal.with_context(|| format!("{spec} is accepted"))?);
            ensure!(refusal.contains(expected), "expected {expected:?}, got: {refusal}");
        }
        Ok(())
    })
}

#[test]
fn an_unparsable_resource_does_not_block_the_others() -> anyhow::Result<()> {
    exclusive_scenario("unreadable", |namespace| {
        let loosened = loosen(namespace)?;
        let broken = Cluster::existing(namespace, "broken");
        drop(loosened);
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        cluster.scale(2)?;
        cluster.wait_settled(2)?;
        ensure!(broken.get()?["spec"]["storage"] == "much", "the broken spec was changed");
        namespace.kubectl.run(&["delete", "kvcluster", "broken", "--timeout=60s"])?;
        Ok(())
    })
}

/// Returns the comment on a file's first line, and the file's YAML documents.
fn documents(file: &PathBuf) -> anyhow::Result<(String, Vec<String>)> {
    let text = fs::read_to_string(file)?;
    let expected = text.lines().next().and_then(|line| line.strip_prefix("# "));
    let expected = expected.context("the first line is not a comment")?.to_owned();
    Ok((expected, text.split("\n---\n").map(ToOwned::to_owned).collect()))
}

/// Checks that all documents but the last are accepted, and that the last is rejected with the
/// message on the file's first line.
fn require_refused(namespace: &Namespace, file: &PathBuf) -> anyhow::Result<()> {
    let (expected, documents) = documents(file)?;
    let (bad, earlier) = documents.split_last().context("no document")?;
    for document in earlier {
        let applied = namespace.kubectl.feed(&["apply", "--filename=-"], Some(document));
        applied.context("a valid earlier version was refused")?;
    }
    let refusal = namespace.kubectl.refused(&["apply", "--filename=-"], Some(bad));
    if !earlier.is_empty() || refusal.is_err() {
        let flags = ["--all", "--timeout=60s"];
        namespace.kubectl.run(&[&["delete", "kvclusters"], &flags[..]].concat())?;
    }
    let refusal = refusal?;
    ensure!(refusal.contains(&expected), "expected {expected:?}, got: {refusal}");
    Ok(())
}

/// Removes the CRD's schema until the guard is dropped, and applies a resource that violates it.
fn loosen(namespace: &Namespace) -> anyhow::Result<Undo> {
    let kubectl = Kubectl::cluster(namespace.settings);
    let resource = ["customresourcedefinition", CRD_NAME];
    let versions = kubectl.get(&resource)?["spec"]["versions"].clone();
    let mut loose = versions.clone();
    for version in loose.as_array_mut().into_iter().flatten() {
        let schema = &mut version["schema"]["openAPIV3Schema"];
        // The top-level validation rules refer to fields that the loose schema lacks.
        schema["x-kubernetes-validations"] = json!([]);
        schema["properties"]["spec"] =
            json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    }
    let set = move |versions: &Value| {
        // The patch is too long for an argument.
        let patch = json!({ "spec": { "versions": versions } }).to_string();
        let command =
            ["patch", resource[0], resource[1], "--type=merge", "--patch-file=/dev/stdin"];
        kubectl.feed(&command, Some(&patch))?;
        // If the patch kept owning the field, Helm 4 would refuse to install another release.
        let found = kubectl.get(&[resource[0], resource[1], "--show-managed-fields"])?;
        let owners = found["metadata"]["managedFields"].as_array().into_iter().flatten();
        let others: Vec<_> = owners.filter(|it| it["manager"] != "kubectl-patch").collect();
        kubectl.patch(&resource, &json!({ "metadata": { "managedFields": others } }))
    };
    set(&loose)?;
    let loosened = Undo::new("cannot restore the schema", move || set(&versions));
    // The API server picks up the new schema asynchronously.
    wait::until("the invalid spec is accepted", Duration::from_secs(30), || {
        Cluster::apply(namespace, "broken", &json!({ "storage": "much" }))
    })?;
    Ok(loosened)
}
