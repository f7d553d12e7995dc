//! Shell. Gives empty databases the settings of the source of their keys, on which the source's
//! applications may depend (ADR 72).

use std::collections::BTreeMap;

use resp::redis::DATABASES;
use resp::{Command, Value};
use ring::DatabaseSet;
use router_protocol::settings::{
    Adoption, DOCUMENTS, LISTING, NOTIFICATIONS, SETTINGS, STANDALONE, Setting, Target, Values,
};

use crate::cluster::Cluster;
use crate::databases::DatabaseMap;
use crate::error::Error;
use crate::progress::Progress;

/// The settings that a restore brings to a cluster.
pub struct SourceSettings<'a> {
    /// The values that are known, by the databases of the source.
    pub values: Values,
    /// The databases that are copied.
    pub databases: &'a DatabaseMap,
    /// The cluster's databases whose settings may change, because they had no keys. If these are
    /// all, even those that get no keys follow the source.
    pub vacant: DatabaseSet,
}

/// Databases that do not have the value of their source.
#[derive(Debug, PartialEq)]
struct Difference {
    target: Target,
    wanted: i64,
    may_change: bool,
}

impl SourceSettings<'_> {
    fn wanted(&self, setting: &'static Setting, database: u8) -> Option<i64> {
        let source = match self.databases.source(database.into()) {
            Some(source) if setting.is_per_database || self.databases.is_all() => source,
            _ if self.vacant == DatabaseSet::ALL => database.into(),
            _ => return None,
        };
        self.values.get(setting, u8::try_from(source).unwrap_or(u8::MAX))
    }

    fn differences(&self, setting: &'static Setting, current: &Values) -> Vec<Difference> {
        let current = |database| current.get(setting, database).unwrap_or(setting.off);
        let mut groups: BTreeMap<(i64, bool), Vec<u8>> = BTreeMap::new();
        for database in 0..DATABASES {
            let Some(wanted) = self.wanted(setting, database) else { continue };
            let has_own = setting.adoption == Adoption::AfterKeys
                && ![setting.off, wanted].contains(&current(database));
            let may_change = self.vacant.contains(database) && !has_own;
            groups.entry((wanted, may_change)).or_default().push(database);
        }
        let differences = groups.into_iter().filter_map(|((wanted, may_change), group)| {
            let is_all = group.len() == usize::from(DATABASES);
            let differing =
                DatabaseSet::from_iter(group.into_iter().filter(|it| current(*it) != wanted));
            let target = Target { setting, databases: (!is_all).then_some(differing) };
            (!differing.is_empty()).then_some(Difference { target, wanted, may_change })
        });
        differences.collect()
    }
}

impl Cluster {
    /// Reads the cluster's settings.
    pub async fn settings(&self) -> Result<Values, Error> {
        let mut values = self.config_get(LISTING).await?;
        // A router of release 0.5.0 has no listing.
        if values.is_empty() {
            for setting in [&DOCUMENTS, &NOTIFICATIONS, &STANDALONE] {
                values.extend(self.config_get(setting.name).await?);
            }
        }
        Ok(Values(values))
    }

    async fn config_get(&self, name: &str) -> Result<BTreeMap<String, String>, Error> {
        let reply = self.call(0, Command::new(&["CONFIG", "GET", name])).await?;
        let text = |value: &Value| String::from_utf8(value.as_bytes()?.to_vec()).ok();
        let (pairs, _) = reply.as_slice().unwrap_or_default().as_chunks();
        Ok(pairs.iter().filter_map(|[name, value]| text(name).zip(text(value))).collect())
    }

    /// Changes a setting. Returns false if the cluster refuses that, as an older one may.
    pub async fn set_setting(&self, target: Target, value: i64) -> Result<bool, Error> {
        let text = (target.setting.format)(value);
        let set = Command::new(&["CONFIG", "SET", &target.to_string(), &text]);
        Ok(matches!(self.pipeline(0, &[set]).await?[..], [Value::Simple(_)]))
    }

    /// Adopts the settings that are due at this stage. Warns of each change, and of whatever the
    /// source's applications may miss.
    ///
    /// # Errors
    /// At [`Adoption::BeforeKeys`], which precedes the first write, a setting on which the keys may
    /// depend cannot be adopted.
    pub async fn adopt_settings(
        &self,
        source: &SourceSettings<'_>,
        stage: Adoption,
        progress: &Progress,
    ) -> Result<(), Error> {
        let current = self.settings().await?;
        let is_required = stage == Adoption::BeforeKeys;
        let settings = SETTINGS.into_iter().filter(|setting| setting.adoption == stage);
        let mut differences: Vec<_> =
            settings.flat_map(|setting| source.differences(setting, &current)).collect();
        differences.retain(|it| it.may_change || it.wanted != it.target.setting.off);
        // A failure that is certain precedes all changes.
        differences.sort_by_key(|it| it.may_change);
        for Difference { target, wanted, may_change } in differences {
            let is_set = may_change && self.set_setting(target, wanted).await?;
            let (target, text) = (target.to_string(), (target.setting.format)(wanted));
            progress.warn(match (is_set, may_change) {
                (true, _) => {
                    format!("{target} is now '{text}', as in the source; CONFIG SET changes it")
                }
                (_, true) if is_required => return Err(Error::SettingRefused { target, text }),
                (_, false) if is_required => return Err(Error::SettingInUse { target, text }),
                (_, true) => format!(
                    "{target} stays as it is, because the cluster has refused to change it; \
                     finalize its upgrade, and run CONFIG SET {target} '{text}'"
                ),
                (_, false) => format!(
                    "{target} stays as it is; for the behavior of the source, run CONFIG SET \
                     {target} '{text}'"
                ),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: DatabaseSet = DatabaseSet::ALL;

    fn values(pairs: &str) -> Values {
        let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
        Values(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The differences, each with `!` if it must stay.
    fn plan(source: &str, selection: &str, vacant: DatabaseSet, current: &str) -> String {
        let mappings = selection.split_whitespace().map(|it| it.parse().unwrap());
        let databases = &DatabaseMap::new(mappings).unwrap();
        let source = SourceSettings { values: values(source), databases, vacant };
        let all = SETTINGS.into_iter().flat_map(|it| source.differences(it, &values(current)));
        let described = all.map(|Difference { target, wanted, may_change }| {
            let mark = if may_change { "" } else { "!" };
            format!("{mark}{target}={}", (target.setting.format)(wanted))
        });
        Vec::from_iter(described).join(" ")
    }

    #[test]
    fn an_empty_cluster_follows_its_source_but_keeps_its_own_flags() {
        let source = "json-documents=no slowlog-log-slower-than=5 notify-keyspace-events=xE";
        let new = "json-documents=yes";
        let all = "json-documents=no notify-keyspace-events=xE slowlog-log-slower-than=5";
        assert_eq!(plan(source, "", ALL, new), all);
        assert_eq!(plan(source, "1:2", ALL, new), all);
        assert_eq!(plan(source, "", ALL, source), "");
        let flags = "notify-keyspace-events=xE";
        assert_eq!(plan(flags, "", ALL, "notify-keyspace-events=gK"), format!("!{flags}"));
    }

    #[test]
    fn a_value_follows_its_database_and_changes_no_other_that_is_in_use() {
        let source = "json-documents=yes json-documents@1=no slowlog-log-slower-than=5";
        let current = "json-documents=yes";
        let five = DatabaseSet::from_iter([5]);
        assert_eq!(plan(source, "1:5 0:6", five, current), "json-documents@5=no");
        assert_eq!(plan(source, "1:6", five, current), "!json-documents@6=no");
        assert_eq!(
            plan(source, "", DatabaseSet::EMPTY, current),
            "!json-documents@1=no !slowlog-log-slower-than=5"
        );
    }
}
