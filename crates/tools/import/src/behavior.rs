//! Pure. Compares the settings of a source with those of the cluster (ADR 25).
//!
//! A difference is removed by changing a setting of the cluster, or fails the import, or is named
//! in a warning if it puts no key at risk.

use std::collections::{BTreeMap, BTreeSet};

use bulk::Eviction;
use bulk::load::{Conflict, Destination, Plan, Wanted};
use bytes::Bytes;
use resp::redis::EventClasses;
use ring::DatabaseSet;
use router_protocol::settings::{DOCUMENTS, NOTIFICATIONS, STANDALONE};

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

/// What the cluster's options and files decide, and no import can change.
#[derive(Debug, Default)]
pub(crate) struct Configuration {
    pub(crate) evictions: BTreeMap<u32, Eviction>,
    /// The reply to ACL LIST, if there is one.
    pub(crate) users: Option<resp::Value>,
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

    /// Also returns the value of `--eviction` that the cluster lacks, if any.
    pub(crate) fn plan(
        &self,
        settings: &Destination,
        cluster: &Configuration,
    ) -> (Plan, Option<String>) {
        let (mut flags, mut unknown) = (EventClasses::default(), BTreeSet::new());
        for letter in self.flags.iter().flatten() {
            match EventClasses::parse(&[*letter]) {
                Ok(class) => flags = flags | class,
                Err(_) => drop(unknown.insert(*letter)),
            }
        }
        let mut plan = settings.plan(&self.wanted(settings, flags));
        plan.warnings.extend((!unknown.is_empty()).then(|| {
            format!(
                "ringkv lacks the flags {} of the source's notify-keyspace-events; make sure that \
                 no application needs those events",
                bulk::escape_key(&Vec::from_iter(unknown))
            )
        }));
        let eviction = self.compare_eviction(cluster, &mut plan);
        plan.warnings.extend(self.remarks(cluster));
        (plan, eviction)
    }

    /// A database in which other applications have keys only gets further flags.
    fn wanted(&self, cluster: &Destination, flags: EventClasses) -> Vec<Wanted> {
        let (mut wanted, has_mode) =
            (Vec::new(), if self.is_file { self.used } else { self.selected });
        for database in (cluster.changeable | self.used).iter() {
            let mut want = |setting, value, may_change| {
                wanted.push(Wanted { setting, database, value, may_change, is_required: true });
            };
            let may_change = cluster.changeable.contains(database);
            want(&DOCUMENTS, self.has_json.into(), may_change);
            // Someone has set the cluster's own flags on purpose.
            want(
                &NOTIFICATIONS,
                cluster.value(&NOTIFICATIONS, database) | i64::from(flags.0),
                true,
            );
            if has_mode.contains(database) {
                want(&STANDALONE, (!self.is_cluster).into(), may_change);
            }
        }
        wanted
    }

    /// The users and the settings, as a check lists them.
    pub(crate) fn survey(
        &self,
        plan: &Plan,
        eviction: Option<String>,
        keeps_settings: bool,
    ) -> Survey {
        let has_discovery = plan.conflicts.iter().any(|it| matches!(it, Conflict::Discovery(_)));
        let options = eviction.map(|it| ("maxmemory-policy", format!("--eviction {it}"), false));
        let options = options.into_iter().chain(
            has_discovery.then(|| ("cluster-enabled", "--discovery auto".to_owned(), false)),
        );
        let changes =
            plan.changes.iter().map(|it| (it.target.setting.name, it.to_string(), !keeps_settings));
        let settings = options.chain(changes).map(|(name, remedy, is_adopted)| DifferentSetting {
            name,
            remedy,
            is_adopted,
        });
        let users = self.users.as_ref().map(|lines| {
            let users = BTreeSet::from_iter(lines.iter().filter_map(|line| User::parse(line)));
            users.into_iter().take(MAX_USERS).collect()
        });
        Survey { users, settings: settings.collect(), ..Survey::default() }
    }

    fn compare_eviction(&self, cluster: &Configuration, plan: &mut Plan) -> Option<String> {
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
            return None;
        };
        let remark = if nearest == policy { "" } else { " (the nearest policy that ringkv has)" };
        plan.warnings.extend((!less.is_empty()).then(|| {
            format!(
                "the source evicts keys by the policy {policy}, but database {less} does not, so \
                 it can grow until writes fail; start the cluster with --eviction {}{remark}",
                eviction_option(less, nearest)
            )
        }));
        if !more.is_empty() {
            let option = eviction_option(more, nearest) + remark;
            plan.conflicts.insert(0, Conflict::Evicts { databases: more, option });
        }
        (!differing.is_empty()).then(|| eviction_option(differing, nearest))
    }

    /// What is unknown, and what no setting of the cluster can replace.
    fn remarks(&self, cluster: &Configuration) -> Vec<String> {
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
