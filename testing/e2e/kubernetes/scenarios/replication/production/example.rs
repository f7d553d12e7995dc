//! Shell. Reads examples/production.yaml, and provides what its comments ask for.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testkit::garage::Garage;

use super::STEP_TIMEOUT;
use crate::harness::cluster::Cluster;
use crate::harness::kubectl::{self, Kubectl};
use crate::harness::namespace::Namespace;
use crate::harness::settings::root;
use crate::harness::undo::Undo;
use crate::harness::{pod, secrets, wait};
use crate::scenarios::backup::{ENCRYPTION_KEY, S3_PORT, start_garage_on};

const USERS: &str = "shop write 0123456789abcdef01234567\nreports read 76543210fedcba9876543210\n";
const PREFIX: &str = "orders";

/// The KvCluster of the example, with its PriorityClass and its object storage.
pub(super) struct Example {
    resource: Value,
    garage: Garage,
    _priority_class: Undo,
}

impl Example {
    /// Changes only sizes, a timer and addresses, and keeps the limits. The object storage runs on
    /// `node`. Returns `None` if that is not installed.
    pub(super) fn read(namespace: &Namespace, node: &str) -> anyhow::Result<Option<Self>> {
        let Some(garage) = start_garage_on(namespace, node, S3_PORT)? else { return Ok(None) };
        let text = std::fs::read_to_string(root().join("examples/production.yaml"))?;
        let (class, resource) = text.split_once("\n---\n").context("there is one document")?;
        let class: Value = serde_saphyr::from_str(class)?;
        let mut resource: Value = serde_saphyr::from_str(resource)?;
        let spec = &mut resource["spec"];
        spec["storage"] = json!({ "size": "1Gi", "class": "zonal" });
        spec["replaceAfterSeconds"] = json!(40);
        spec["backup"]["location"] = json!(garage.location(PREFIX));
        for section in ["node", "router"] {
            spec[section]["resources"]["requests"]["cpu"] = json!("100m");
        }
        let kubectl = Kubectl::cluster(namespace.settings);
        kubectl.apply(&class)?;
        let delete = move || kubectl.run(&["delete", "priorityclass", pod::name(&class)]).map(drop);
        let undo = Undo::new("cannot delete the PriorityClass", delete);
        Ok(Some(Self { resource, garage, _priority_class: undo }))
    }

    pub(super) fn spec(&self) -> &Value {
        &self.resource["spec"]
    }

    /// Creates the Secrets and the KvCluster. `changes` replaces top-level fields of its spec.
    pub(super) fn apply(&self, namespace: &Namespace, changes: &Value) -> anyhow::Result<Cluster> {
        let kubectl = &namespace.kubectl;
        secrets::apply(kubectl, "orders-users", [("users", USERS)])?;
        secrets::apply(kubectl, "s3", self.garage.environment())?;
        secrets::apply(kubectl, "backup-key", [("key", ENCRYPTION_KEY)])?;
        let mut spec = self.spec().clone();
        for (field, value) in changes.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        Cluster::apply(namespace, pod::name(&self.resource), &spec)
    }

    /// Waits until this many archives in the location have a restore point from after this call.
    pub(super) fn wait_restore_points(&self, n_archives: usize) -> anyhow::Result<()> {
        let mut date = Command::new("date");
        let now = kubectl::run(date.arg("-u").arg("+%Y%m%dT%H%M%S.%3NZ"), None)?.stdout;
        wait::until("there is a new restore point", STEP_TIMEOUT, || {
            let mut list = Command::new(e2e::cluster::binary()?);
            list.env_clear().envs(self.garage.environment());
            list.args(["backup", "list", "--json", &self.garage.location(PREFIX)]);
            let output = kubectl::run(&mut list, None)?;
            let listed: Value = serde_json::from_str(&output.stdout).context(output.stderr)?;
            let archives = listed["archives"].as_array().into_iter().flatten();
            // The ID of a point starts with its time.
            let newest =
                archives.filter_map(|it| it["intervals"].as_array()?.last()?["to_id"].as_str());
            let n_current = newest.filter(|id| *id > now.trim()).count();
            ensure!(n_current == n_archives, "after {now}: {listed}");
            Ok(())
        })
    }
}
