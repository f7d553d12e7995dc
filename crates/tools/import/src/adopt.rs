//! Shell. Gives the cluster the behavior of a source, or finds out that it cannot (ADR 25).

use bulk::{Cluster, Progress};
use ring::DatabaseSet;
use router_protocol::settings::STANDALONE;

use crate::behavior::{Behavior, Destination, Plan};
use crate::error::{Conflict, Error};
use crate::libraries::require_no_conflict;
use crate::options::Options;
use crate::survey::Survey;

/// What a source brings besides its keys.
pub(crate) struct Adoption<'a> {
    pub(crate) behavior: Behavior,
    pub(crate) libraries: &'a bulk::Libraries,
    pub(crate) options: &'a Options,
    pub(crate) progress: &'a Progress,
}

impl Adoption<'_> {
    /// Warns and fails as an import into `cluster`, or else into a new one, would. Changes nothing.
    pub(crate) async fn check(&self, cluster: Option<&Cluster>) -> Result<Plan, Error> {
        let destination = match cluster {
            Some(cluster) => {
                let replaces = self.options.library_policy().replaces;
                require_no_conflict(self.libraries, cluster, replaces).await?;
                let mut shared = DatabaseSet::EMPTY;
                if !self.options.only.is_all() {
                    let selected = self.behavior.selected;
                    shared = selected - cluster.empty_among(selected).await?;
                }
                Destination {
                    shared,
                    users: cluster.call(0, resp::Command::new(&["ACL", "LIST"])).await.ok(),
                    values: cluster.settings().await?,
                    answering: cluster.answering_cluster(DatabaseSet::ALL).await?,
                    evictions: cluster.evictions(self.behavior.used).await,
                    is_empty: cluster.is_empty().await?,
                }
            }
            None => Destination::new_cluster(),
        };
        let plan = self.behavior.plan(&destination, self.options.keep_settings)?;
        plan.warnings.iter().for_each(|warning| self.progress.warn(warning));
        Ok(plan)
    }

    /// Like [`Self::check`], but returns the plan of a check, which still lacks the keys.
    pub(crate) async fn survey(&self, cluster: Option<&Cluster>) -> Result<Survey, Error> {
        Ok(self.behavior.survey(self.check(cluster).await?))
    }

    /// Changes the cluster's settings. This must precede the first write.
    pub(crate) async fn adopt(&self, cluster: &Cluster) -> Result<(), Error> {
        for (target, value) in self.check(Some(cluster)).await?.changes {
            let text = (target.setting.format)(value);
            if !cluster.set_setting(target, value).await? {
                return Err(Error::Settings(match *target.setting == STANDALONE {
                    true => Conflict::ModeRefused(text),
                    false => Conflict::Refused { target, text },
                }));
            }
            self.progress.warn(format!(
                "{target} is now '{text}', for the behavior of the source; CONFIG SET changes it"
            ));
        }
        Ok(())
    }
}
