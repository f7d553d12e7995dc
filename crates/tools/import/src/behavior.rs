//! Pure. Compares the settings of a source with those of the cluster (ADR 25).
//!
//! A difference is removed by changing a setting of the cluster, or fails the import, or is named
//! in a warning if it puts no key at risk.

use std::collections::{BTreeMap, BTreeSet};

use bulk::Eviction;
use bytes::Bytes;
use resp::redis::{DATABASES, EventClasses};
use ring::DatabaseSet;
use router_protocol::settings::{DOCUMENTS, NOTIFICATIONS, STANDALONE, Setting, Target, Values};

use crate::error::{Conflict, Error};
use crate::status::Version;
use crate::survey::{DifferentSetting, MAX_USERS, Survey, User};
use crate::users;
use crate::wire::Reply;

const NO_EVICTION: &str = "noeviction";
/// The first release of Redis that has users.
const USERS_VERSION: Version = [6, 0];

/// How a source behaves. `None` stands for what it does not reveal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Behavior {
    pub(crate) is_file: bool,
    pub(crate) is_cluster: bool,
    pub(crate) has_json: bool,
    /// Whether its JSON commands, if it has any, are those of Valkey's module.
    pub(crate) has_valkey_dialect: bool,
    /// The letters of `notify-keyspace-events`.
    pub(crate) flags: Option<Vec<u8>>,
    /// The eviction policy that is in effect.
    pub(crate) policy: Option<String>,
    /// The lines of ACL LIST.
    pub(crate) users: Option<BTreeSet<Bytes>>,
    /// The user with which the import logs in.
    pub(crate) importer: Option<String>,
    /// See [`Info`](crate::status::Info) for these two.
    pub(crate) version: Version,
    pub(crate) unknown_release: Option<String>,
    /// The cluster's databases that the import selects.
    pub(crate) selected: DatabaseSet,
    /// Those of them that get keys.
    pub(crate) used: DatabaseSet,
}

/// How the cluster behaves. The default has no settings, and evicts nothing.
#[derive(Debug, Default)]
pub(crate) struct Destination {
    pub(crate) values: Values,
    /// The databases that answer CLUSTER.
    pub(crate) answering: DatabaseSet,
    pub(crate) evictions: BTreeMap<u32, Eviction>,
    /// Whether no database has keys, so that no application depends on the settings.
    pub(crate) is_empty: bool,
    /// The selected databases that have keys, which `--only` allows.
    pub(crate) shared: DatabaseSet,
    /// The reply to ACL LIST, if there is one.
    pub(crate) users: Option<resp::Value>,
}

/// What an import does about the differences.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The values to set before the first key.
    pub(crate) changes: Vec<(Target, i64)>,
    pub(crate) warnings: Vec<String>,
    /// The differences that an option or a command removes.
    pub(crate) settings: Vec<DifferentSetting>,
}

impl Plan {
    fn add_option(&mut self, name: &'static str, remedy: String) {
        self.settings.push(DifferentSetting { name, remedy, is_adopted: false });
    }
}

impl Destination {
    /// A cluster that has just been created without options.
    pub(crate) fn new_cluster() -> Self {
        let mut values = Values::default();
        values.insert(&DOCUMENTS, 1);
        values.insert(&STANDALONE, DatabaseSet::NONZERO.bits().into());
        Self { values, answering: DatabaseSet::from_iter([0]), is_empty: true, ..Self::default() }
    }

    /// The changes that give each database the value that `wanted` derives from its present one.
    fn changes(
        &self,
        selected: DatabaseSet,
        setting: &'static Setting,
        wanted: impl Fn(i64) -> i64,
    ) -> Vec<(Target, i64)> {
        let scope = if self.is_empty { DatabaseSet::ALL } else { selected };
        let mut groups: BTreeMap<i64, Vec<u8>> = BTreeMap::new();
        for database in scope.iter() {
            groups.entry(wanted(self.value(setting, database))).or_default().push(database);
        }
        let changes = groups.into_iter().filter_map(|(value, group)| {
            let is_all = group.len() == usize::from(DATABASES);
            let differing: DatabaseSet =
                group.into_iter().filter(|it| self.value(setting, *it) != value).collect();
            let target = Target { setting, databases: (!is_all).then_some(differing) };
            (!differing.is_empty()).then_some((target, value))
        });
        changes.collect()
    }

    fn value(&self, setting: &'static Setting, database: u8) -> i64 {
        self.values.get(setting, database).unwrap_or(setting.off)
    }
}

impl Behavior {
    /// Adds a server's replies to CONFIG GET of the flags and to ACL LIST.
    pub(crate) fn add_replies(&mut self, flags: &Reply, users: &Reply) {
        match (flags.items(), &mut self.flags) {
            ([_, Reply::Text(letters)], Some(flags)) => flags.extend(letters),
            _ => self.flags = None,
        }
        match (users, &mut self.users) {
            (Reply::Array(lines), Some(users)) => {
                users.extend(lines.iter().filter_map(Reply::text).cloned());
            }
            _ if ([1, 0]..USERS_VERSION).contains(&self.version) => {}
            _ => self.users = None,
        }
    }

    /// With `keeps_settings`, the plan has a warning in place of each change and each conflict.
    pub(crate) fn plan(&self, cluster: &Destination, keeps_settings: bool) -> Result<Plan, Error> {
        let mut plan = Plan::default();
        let conflicts = [
            self.compare_eviction(cluster, &mut plan),
            self.compare_mode(cluster, &mut plan),
            self.compare_shared(cluster),
        ];
        for conflict in conflicts.into_iter().filter_map(Result::err) {
            if !keeps_settings {
                return Err(Error::Settings(conflict));
            }
            plan.warnings.push(conflict.to_string());
            if let Conflict::Discovery(_) = conflict {
                plan.add_option("cluster-enabled", "--discovery auto".to_owned());
            }
        }
        let own = self.selected - cluster.shared;
        plan.changes.extend(cluster.changes(own, &DOCUMENTS, |_| self.has_json.into()));
        self.compare_flags(cluster, &mut plan);
        plan.warnings.extend(self.remarks(cluster));
        for (target, value) in &plan.changes {
            let remedy = format!("CONFIG SET {target} '{}'", (target.setting.format)(*value));
            if keeps_settings {
                plan.warnings.push(format!("for the behavior of the source, run {remedy}"));
            }
            let (name, is_adopted) = (target.setting.name, !keeps_settings);
            plan.settings.push(DifferentSetting { name, remedy, is_adopted });
        }
        plan.changes.retain(|_| !keeps_settings);
        Ok(plan)
    }

    /// The users and the settings, as a check lists them.
    pub(crate) fn survey(&self, plan: Plan) -> Survey {
        let users = self.users.as_ref().map(|lines| {
            let users = BTreeSet::from_iter(lines.iter().filter_map(|line| User::parse(line)));
            users.into_iter().take(MAX_USERS).collect()
        });
        Survey { users, settings: plan.settings, ..Survey::default() }
    }

    fn compare_eviction(&self, cluster: &Destination, plan: &mut Plan) -> Result<(), Conflict> {
        let known = self.policy.as_deref().and_then(|it| Some((it, nearest_policy(it)?)));
        let at_source = known.and_then(|(_, (_, eviction))| eviction);
        let in_cluster = |database: &u8| cluster.evictions.get(&u32::from(*database)).copied();
        let differing = self.used.iter().filter(|it| in_cluster(it) != at_source);
        let evicts_more =
            |it: &u8| in_cluster(it).is_some() && at_source != Some(Eviction::AllKeys);
        let more: DatabaseSet = self.used.iter().filter(evicts_more).collect();
        let differing: DatabaseSet = differing.collect();
        let (more, less) = (more & differing, differing - more);
        let Some((policy, (nearest, _))) = known else {
            plan.warnings.extend((!more.is_empty()).then(|| {
                format!(
                    "database {more} evicts keys, and the source's eviction policy is unknown; \
                     unless it is a cache, start the cluster with --eviction {}",
                    eviction_option(more, NO_EVICTION)
                )
            }));
            return Ok(());
        };
        let remark = if nearest == policy { "" } else { " (the nearest policy that ringkv has)" };
        plan.warnings.extend((!less.is_empty()).then(|| {
            format!(
                "the source evicts keys by the policy {policy}, but database {less} does not, so \
                 it can grow until writes fail; start the cluster with --eviction {}{remark}",
                eviction_option(less, nearest)
            )
        }));
        if !differing.is_empty() {
            let option = format!("--eviction {}", eviction_option(differing, nearest));
            plan.add_option("maxmemory-policy", option);
        }
        let option = eviction_option(more, nearest) + remark;
        if more.is_empty() { Ok(()) } else { Err(Conflict::Evicts { databases: more, option }) }
    }

    /// A database in which other applications have keys keeps its behavior.
    fn compare_shared(&self, cluster: &Destination) -> Result<(), Conflict> {
        let shared = cluster.shared & self.used;
        let json =
            shared.iter().filter(|it| cluster.value(&DOCUMENTS, *it) != i64::from(self.has_json));
        let mode = self.with_another_mode(cluster, shared);
        let differences = [(json.collect(), DOCUMENTS.name), (mode, STANDALONE.name)];
        let found = differences.into_iter().find(|(databases, _)| !databases.is_empty());
        found.map_or(Ok(()), |(databases, setting)| Err(Conflict::Shared { databases, setting }))
    }

    fn with_another_mode(&self, cluster: &Destination, scope: DatabaseSet) -> DatabaseSet {
        if self.is_cluster { scope - cluster.answering } else { scope & cluster.answering }
    }

    /// Programs such as JuiceFS name their keys by the answer to CLUSTER.
    fn compare_mode(&self, cluster: &Destination, plan: &mut Plan) -> Result<(), Conflict> {
        let scope = if self.is_file { self.used } else { self.selected };
        let databases = self.with_another_mode(cluster, scope - cluster.shared);
        let list = DatabaseSet::from_bits(cluster.value(&STANDALONE, 0) as u16);
        if databases.is_empty() {
            Ok(())
        } else if cluster.answering == DatabaseSet::ALL - list {
            plan.changes.push(((&STANDALONE).into(), (list ^ databases).bits().into()));
            Ok(())
        } else {
            Err(Conflict::Discovery(databases))
        }
    }

    /// Adds the source's flags to those of the cluster, which someone has set on purpose.
    fn compare_flags(&self, cluster: &Destination, plan: &mut Plan) {
        let (mut known, mut unknown) = (EventClasses::default(), BTreeSet::new());
        for letter in self.flags.iter().flatten() {
            match EventClasses::parse(&[*letter]) {
                Ok(class) => known = known | class,
                Err(_) => drop(unknown.insert(*letter)),
            }
        }
        let scope = self.selected - (cluster.shared - self.used);
        plan.changes.extend(cluster.changes(scope, &NOTIFICATIONS, |it| it | i64::from(known.0)));
        plan.warnings.extend((!unknown.is_empty()).then(|| {
            format!(
                "ringkv lacks the flags {} of the source's notify-keyspace-events; make sure that \
                 no application needs those events",
                bulk::escape_key(&Vec::from_iter(unknown))
            )
        }));
    }

    /// What is unknown, and what no setting of the cluster can replace.
    fn remarks(&self, cluster: &Destination) -> Vec<String> {
        let mut remarks = Vec::from_iter(self.unknown_release.as_ref().map(|release| {
            format!(
                "the source runs {release}, which is newer than any release that ringkv knows; if \
                 that has added state to keys, it is not copied, so read its release notes"
            )
        }));
        if self.flags.is_none() {
            let cause = match self.is_file {
                true => "a file does not record its server's settings or users",
                false => "the source refuses CONFIG GET",
            };
            remarks.push(format!(
                "{cause}, so notify-keyspace-events is unknown; if applications need keyspace \
                 events, set it with CONFIG SET"
            ));
        }
        if let Some(at_source) = &self.users {
            let lines = cluster.users.as_ref().and_then(resp::Value::as_slice).unwrap_or_default();
            let lines = Vec::from_iter(lines.iter().filter_map(resp::Value::as_bytes).cloned());
            let importer = self.importer.as_deref();
            remarks.extend(users::warnings(at_source, &lines, self.version, importer));
        } else if !self.is_file {
            remarks.push(
                "the source refuses ACL LIST, so its users cannot be compared with the cluster's; \
                 allow +acl|list, or check that --users-file or auth.usersSecret has them"
                    .to_owned(),
            );
        }
        if self.has_json && self.has_valkey_dialect {
            remarks.push(
                "the source has Valkey's JSON commands, and ringkv follows RedisJSON; see \"Coming \
                 from Valkey\" in the manual for the commands that give other results"
                    .to_owned(),
            );
        }
        remarks
    }
}

/// The policy of ringkv that is nearest to a known one of a source, and which keys both evict.
fn nearest_policy(policy: &str) -> Option<(&str, Option<Eviction>)> {
    let (eviction, order, by_recency) = match policy.split_once('-') {
        Some(("allkeys", order)) => (Eviction::AllKeys, order, "allkeys-lru"),
        Some(("volatile", order)) => (Eviction::KeysWithTtl, order, "volatile-lru"),
        _ => return (policy == NO_EVICTION).then_some((policy, None)),
    };
    let is_shared = matches!(order, "lfu" | "random") || policy == "volatile-ttl";
    Some((if is_shared { policy } else { by_recency }, Some(eviction)))
}

/// The value of `--eviction` that gives these databases a policy.
fn eviction_option(databases: DatabaseSet, policy: &str) -> String {
    Vec::from_iter(databases.iter().map(|database| format!("{database}={policy}"))).join(",")
}

#[cfg(test)]
mod tests;
