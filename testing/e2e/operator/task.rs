//! Shell. The kinds of task that the test runs on a cluster, and how each one is run.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context;

use crate::bench::{Bench, Seen};
use crate::fields::Trial;
use crate::workflow::{Case, Stand};

/// A unit of work that runs on one cluster.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    Case(Case),
    /// A named trial, which starts and ends with three shards.
    Trial(&'static str, Trial),
    /// This many restarts of an operator that manages several clusters.
    Restarts(usize),
    /// A restart of the operator of a cluster that has settled in this state.
    Settled(Stand),
}

impl Task {
    pub(crate) fn from(&self) -> Stand {
        match self {
            Self::Case(case) => case.workflow.from,
            Self::Trial(..) => Stand::Servers(3),
            Self::Restarts(_) | Self::Settled(_) => Stand::Nothing,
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
            Self::Trial(name, _) => write!(f, "--sweep ({name})"),
            Self::Restarts(times) => write!(f, "--restarts {times}"),
            Self::Settled(stand) => write!(f, "--restarts 0 ({stand:?})"),
        }
    }
}

impl Bench {
    /// Runs a task. `references` holds the result of each workflow without faults.
    pub(crate) async fn try_out(
        &mut self,
        task: &Task,
        references: &BTreeMap<&'static str, Seen>,
    ) -> anyhow::Result<Seen> {
        let trial = match task {
            Task::Case(case) => return self.run(*case, references.get(case.workflow.name)).await,
            Task::Restarts(times) => return self.restart(*times).await.map(|()| Seen::default()),
            Task::Settled(at) => return self.restart_settled(*at).await.map(|()| Seen::default()),
            Task::Trial(_, trial) => trial,
        };
        self.bring(Stand::Servers(3)).await.context("before the trial")?;
        match trial {
            Trial::Change { out, back, reason } => {
                self.patch_spec(out.clone()).await?;
                if let Some(reason) = reason {
                    self.wait_reason(reason).await?;
                } else {
                    let servers = u32::try_from(out["replicas"].as_u64().unwrap_or(3))?;
                    let stand = if out["copies"] == 3 { Stand::Replicated } else { Stand::Servers };
                    self.settle(stand(servers), None).await?;
                    self.require_quiet().await?;
                }
                self.patch_spec(back.clone()).await.context("reverting")?;
            }
            Trial::Story(story) => self.live_through(*story).await?,
        }
        let expected = references.get("create").map(|created| &created.form);
        let form = self.settle(Stand::Servers(3), expected).await.context("after reverting")?;
        self.require_sound().await.context("after reverting")?;
        Ok(Seen { form, ..Seen::default() })
    }
}
