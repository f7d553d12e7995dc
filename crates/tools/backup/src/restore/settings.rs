//! Pure. The settings that the keys of a backup bring to a cluster.

use bulk::DatabaseMap;
use bulk::load::{Destination, Inventory, Wanted};
use ring::DatabaseSet;
use router_protocol::settings::{Adoption, SETTINGS, STANDALONE, Values};

use crate::manifest::Manifest;

/// The recorded values, by the cluster's databases. In a cluster without other keys, even the
/// databases that get no keys follow the backup.
pub(super) fn values(
    values: &Values,
    databases: &DatabaseMap,
    filled: DatabaseSet,
    cluster: &Destination,
) -> Vec<Wanted> {
    let all = SETTINGS.into_iter().flat_map(|it| DatabaseSet::ALL.iter().map(move |db| (it, db)));
    let wanted = all.filter_map(|(setting, database)| {
        let source = match databases.source(database.into()) {
            Some(source) if setting.is_per_database || databases.is_all() => source,
            _ => cluster.is_vacant().then_some(database.into())?,
        };
        let value = values.get(setting, u8::try_from(source).ok()?)?;
        let is_required = setting.adoption == Adoption::BeforeKeys;
        let has_own = ![setting.off, value].contains(&cluster.value(setting, database));
        let is_changeable = match setting.is_per_database {
            true => cluster.changeable.contains(database),
            false => cluster.is_vacant(),
        };
        let may_change = is_changeable && (is_required || !has_own);
        // No key misses a feature that was off, and a database that gets no keys misses none.
        let matters = value != setting.off && (!is_required || filled.contains(database));
        (may_change || matters).then_some(Wanted {
            setting,
            database,
            value,
            may_change,
            is_required,
        })
    });
    wanted.collect()
}

/// The answers to CLUSTER, which are not copied, but derived from the selected keys. Databases that
/// are `unused` may start to answer, for the sake of the keys in database 0.
pub(super) fn answers(
    manifest: &Manifest,
    databases: &DatabaseMap,
    inventory: &Inventory,
    unused: DatabaseSet,
    cluster: &Destination,
) -> Vec<Wanted> {
    let current = cluster.standalone();
    let mut list = manifest.standalone_databases(current, databases);
    if !cluster.is_vacant() && manifest.database_keys.first() == Some(&0) {
        // Only keys in database 0 can depend on an answer.
        list = list | current;
    }
    let wanted = (list ^ current).iter().map(|database| {
        let refuses = list.contains(database);
        // Whoever moves keys into database 0 with --db knows how that database answers.
        let is_moved = database == 0 && databases.source(0) != Some(0);
        let (is_required, may_change) = if refuses {
            let is_required = inventory.databases().contains(database) && !is_moved;
            (is_required, is_required && cluster.changeable.contains(database))
        } else {
            (inventory.emulated.contains(database), unused.contains(database))
        };
        let may_change = may_change || cluster.is_vacant();
        Wanted { setting: &STANDALONE, database, value: refuses.into(), may_change, is_required }
    });
    wanted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &str) -> Values {
        let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
        Values(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The changes, the conflicts and the number of warnings, if all selected databases get keys.
    fn plan(source: &str, selection: &str, changeable: DatabaseSet, current: &str) -> String {
        let mappings = selection.split_whitespace().map(|it| it.parse().unwrap());
        let databases = &DatabaseMap::new(mappings).unwrap();
        let cluster =
            Destination { values: parse(current), answering: DatabaseSet::ALL, changeable };
        let plan = cluster.plan(&values(&parse(source), databases, databases.targets(), &cluster));
        let changes = plan.changes.iter().map(|it| it.target.to_string());
        let rest = format!("{} conflicts, {} warnings", plan.conflicts.len(), plan.warnings.len());
        Vec::from_iter(changes.chain([rest])).join(" ")
    }

    #[test]
    fn an_empty_cluster_follows_its_source_but_keeps_its_own_flags() {
        const ALL: DatabaseSet = DatabaseSet::ALL;
        let source = "json-documents=no slowlog-log-slower-than=5 notify-keyspace-events=xE";
        let new = "json-documents=yes";
        let all =
            "json-documents notify-keyspace-events slowlog-log-slower-than 0 conflicts, 0 warnings";
        assert_eq!(plan(source, "", ALL, new), all);
        assert_eq!(plan(source, "1:2", ALL, new), all);
        assert_eq!(plan(source, "", ALL, source), "0 conflicts, 0 warnings");
        let flags = plan("notify-keyspace-events=xE", "", ALL, "notify-keyspace-events=gK");
        assert_eq!(flags, "0 conflicts, 1 warnings");
    }

    #[test]
    fn a_value_follows_its_database_and_changes_no_other_that_is_in_use() {
        let source = "json-documents=yes json-documents@1=no slowlog-log-slower-than=5";
        let five = DatabaseSet::from_iter([5]);
        for (selection, current, expected) in [
            ("1:5 0:6", "json-documents=yes", "json-documents@5 0 conflicts, 0 warnings"),
            ("1:6", "json-documents=yes", "0 conflicts, 0 warnings"),
            ("0:6", "json-documents=no", "1 conflicts, 0 warnings"),
            ("", "json-documents=yes", "0 conflicts, 1 warnings"),
        ] {
            assert_eq!(plan(source, selection, five, current), expected, "{selection}");
        }
    }
}
