//! Shell. Finds the KvCluster that a command is about.

use clap::Args;
use crd::names::Names;
use serde_json::Value;

use super::kubectl::{Kubectl, KubectlOptions};
use super::resource::{self, KVCLUSTERS};
use crate::failure::Failure;

/// The argument that selects a cluster.
#[derive(Debug, Args)]
pub(super) struct Target {
    /// Name of the KvCluster [default: the only one in the namespace]
    #[arg(value_parser = resource::parse_name)]
    name: Option<String>,
}

/// A KvCluster, as it was when the command started.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) resource: Value,
    /// Runs in the cluster's namespace.
    pub(super) kubectl: Kubectl,
}

impl Target {
    /// Fetches the cluster. If there is none or more than one, the error lists the choices.
    pub(super) async fn find(&self, options: KubectlOptions) -> Result<Cluster, Failure> {
        let place = options.namespace.as_ref();
        let place = place.map_or("the current namespace".into(), |it| format!("namespace {it}"));
        let kubectl = Kubectl::new(options).await?;
        let mut found = match &self.name {
            Some(name) => kubectl.get(&[KVCLUSTERS, name]).await.map(|it| vec![it]),
            None => kubectl.list(&[KVCLUSTERS]).await,
        }
        .map_err(explain)?;
        if found.len() > 1 {
            let choices = resource::choices(&found);
            return Err(Failure::usage(format!(
                "{place} has several clusters; name one:{choices}"
            )));
        }
        if let Some(resource) = found.pop().filter(Value::is_object) {
            let kubectl = kubectl.in_namespace(resource::namespace(&resource));
            return Ok(Cluster { resource, kubectl });
        }
        let others = match kubectl.list(&[KVCLUSTERS, "--all-namespaces"]).await {
            Ok(all) => all,
            Err(_) => kubectl.list(&[KVCLUSTERS]).await.unwrap_or_default(),
        };
        let remedy = match resource::choices(&others) {
            choices if choices.is_empty() => "check --namespace and --context".to_owned(),
            choices => format!("choose one of these:{choices}"),
        };
        let name = self.name.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        Err(Failure::unavailable(format!("there is no KvCluster{name} in {place}; {remedy}")))
    }
}

fn explain(failure: Failure) -> Failure {
    let remedy = match failure.to_string() {
        text if text.contains("have a resource type") => "install the operator, or check --context",
        text if text.contains("cannot list") => "with the cluster's name, `get` is enough",
        _ => return failure,
    };
    Failure::unavailable(format!("{failure}; {remedy}"))
}

impl Cluster {
    pub(super) fn name(&self) -> &str {
        resource::name(&self.resource)
    }

    pub(super) fn namespace(&self) -> &str {
        resource::namespace(&self.resource)
    }

    pub(super) fn names(&self) -> Names<'_> {
        Names(self.name())
    }
}
