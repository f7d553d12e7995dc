//! Shell. The kinds of task that the test runs on a cluster, and how each one is run.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context;
use serde_json::json;

use crate::bench::{Bench, CLUSTER, Observed};
use crate::fields::Trial;
use crate::workflow::{Case, ClusterState};

/// A unit of work that runs on one cluster.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    Case(Case),
    /// A named trial, which starts and ends with three shards.
    Trial(&'static str, Trial),
    /// This many restarts of an operator that manages several clusters.
    Restarts(usize),
    /// A restart of the operator of a cluster that has settled in this state.
    Settled(ClusterState),
}

impl Task {
    pub(crate) fn from(&self) -> ClusterState {
        match self {
            Self::Case(case) => case.workflow.from,
            Self::Trial(..) => ClusterState::Unreplicated(3),
            Self::Restarts(_) | Self::Settled(_) => ClusterState::Absent,
        }
    }

    pub(crate) fn is_replicated(&self) -> bool {
        matches!(self, Self::Case(case) if case.workflow.is_replicated())
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Case(case) => case.fmt(f),
            Self::Trial(name, _) => write!(f, "--sweep '{name}'"),
            Self::Restarts(times) => write!(f, "--restarts {times}"),
            Self::Settled(state) => write!(f, "--restarts 0 ({state:?})"),
        }
    }
}

impl Bench {
    /// Runs a task. `references` holds the result of each workflow without faults.
    pub(crate) async fn run_task(
        &mut self,
        task: &Task,
        references: &BTreeMap<&'static str, Observed>,
    ) -> anyhow::Result<Observed> {
        let trial = match task {
            Task::Case(case) => return self.run(*case, references.get(case.workflow.name)).await,
            Task::Restarts(times) => {
                return self.restart(*times).await.map(|()| Observed::default());
            }
            Task::Settled(at) => {
                return self.restart_settled(*at).await.map(|()| Observed::default());
            }
            Task::Trial(_, trial) => trial,
        };
        self.transition_to(ClusterState::Unreplicated(3)).await.context("preparing the cluster")?;
        match trial {
            Trial::Change { apply, revert, reason } => {
                self.patch_spec(apply.clone()).await?;
                if let Some(reason) = reason {
                    self.wait_reason(reason).await?;
                    self.kubelet.auditor.note_outdated_pods(&self.namespace, CLUSTER).await?;
                } else {
                    let shards = u32::try_from(apply["replicas"].as_u64().unwrap_or(3))?;
                    let state = if apply["copies"] == 3 {
                        ClusterState::Replicated
                    } else {
                        ClusterState::Unreplicated
                    };
                    self.settle(state(shards), None).await?;
                    self.require_quiet().await?;
                }
                self.patch_spec(revert.clone()).await.context("reverting")?;
                // Unsetting this field keeps its databases, so it has to be emptied first.
                if revert["colocatedDatabases"].is_array() {
                    self.settle(ClusterState::Unreplicated(3), None).await?;
                    self.patch_spec(json!({ "colocatedDatabases": null })).await?;
                }
                // The CRD lets this field be unset only once it is false.
                if revert["allowAnonymous"] == false {
                    self.patch_spec(json!({ "allowAnonymous": null })).await?;
                }
            }
            Trial::Scenario(scenario) => self.run_scenario(*scenario).await?,
        }
        let expected = references.get("create").map(|created| &created.form);
        let form = self
            .settle(ClusterState::Unreplicated(3), expected)
            .await
            .context("after reverting")?;
        self.require_intact().await.context("after reverting")?;
        Ok(Observed { form, ..Observed::default() })
    }
}
