//! Shell. Compares the behavior of a source with that of a cluster (ADR 25).

use bulk::load::{Destination, Plan};
use bulk::{Cluster, Libraries, Progress};
use ring::DatabaseSet;

use crate::behavior::{Behavior, Configuration};
use crate::error::Error;
use crate::libraries::require_no_conflict;
use crate::options::Options;
use crate::survey::Survey;

/// What a source brings besides its keys.
pub(crate) struct Adoption<'a> {
    pub(crate) behavior: Behavior,
    pub(crate) libraries: &'a Libraries,
    pub(crate) options: &'a Options,
}

impl Adoption<'_> {
    /// Compares the source with a cluster that has these `settings`. Also returns the value of
    /// `--eviction` that the cluster lacks, if any. Changes nothing.
    pub(crate) async fn plan(
        &self,
        cluster: &Cluster,
        settings: &Destination,
    ) -> Result<(Plan, Option<String>), Error> {
        let replaces = self.options.load.library_policy().replaces;
        require_no_conflict(self.libraries, cluster, replaces).await?;
        // The routers' option may override the setting.
        let answering = cluster.answering_cluster(DatabaseSet::ALL).await?;
        let configuration = Configuration {
            evictions: cluster.evictions(self.behavior.used).await,
            users: cluster.call(0, resp::Command::new(&["ACL", "LIST"])).await.ok(),
        };
        Ok(self.behavior.plan(&Destination { answering, ..settings.clone() }, &configuration))
    }

    /// Warns and fails as an import into `cluster`, or else into a new one, would. Returns the plan
    /// of a check, which still lacks the keys.
    pub(crate) async fn survey(
        &self,
        cluster: Option<&Cluster>,
        progress: &Progress,
    ) -> Result<Survey, Error> {
        let (plan, eviction) = match cluster {
            Some(cluster) => {
                let own =
                    if cluster.is_empty().await? { DatabaseSet::ALL } else { DatabaseSet::EMPTY };
                let selected = self.behavior.used | self.options.load.named();
                self.plan(cluster, &cluster.destination(selected, own).await?).await?
            }
            None => self.behavior.plan(&Destination::new_cluster(), &Configuration::default()),
        };
        let survey = self.behavior.survey(&plan, eviction, self.options.load.keep_settings);
        plan.approve(&self.options.load, progress)?;
        Ok(survey)
    }
}
