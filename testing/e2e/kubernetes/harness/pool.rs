//! Shell. A node pool private to one scenario. Adding a node to the pool makes it available to the
//! pods that select the pool, while other scenarios keep using all nodes.

use serde_json::{Value, json};

use super::kubectl::Kubectl;
use super::namespace::Namespace;
use super::undo::Undo;

/// The nodes that have a label named after the scenario's namespace.
pub(crate) struct Pool {
    kubectl: Kubectl,
    label: String,
    _labels: Undo,
}

impl Pool {
    /// Labels these nodes, until the pool is dropped.
    pub(crate) fn of(namespace: &Namespace, nodes: &[String]) -> anyhow::Result<Self> {
        let kubectl = Kubectl::cluster(namespace.settings);
        let label = format!("ringkv.test/{}", namespace.name);
        let (cleaner, removal) = (kubectl.clone(), format!("{label}-"));
        let unlabel = move || cleaner.run(&["label", "nodes", "--all", &removal]).map(drop);
        let pool = Self { kubectl, label, _labels: Undo::new("cannot unlabel nodes", unlabel) };
        nodes.iter().try_for_each(|node| pool.add(node))?;
        Ok(pool)
    }

    /// The `nodeSelector` of pods that run in the pool.
    pub(crate) fn selector(&self) -> Value {
        json!({ &self.label: "true" })
    }

    pub(crate) fn add(&self, node: &str) -> anyhow::Result<()> {
        self.kubectl.run(&["label", "node", node, &format!("{}=true", self.label)]).map(drop)
    }

    pub(crate) fn remove(&self, node: &str) -> anyhow::Result<()> {
        self.kubectl.run(&["label", "node", node, &format!("{}-", self.label)]).map(drop)
    }
}
