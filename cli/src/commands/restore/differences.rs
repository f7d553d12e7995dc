//! Pure. Shows the keys that a restore has kept, although they differ from the backup.

use backup::BackupId;
use bulk::load::{Differences, DifferentKey};
use bulk::{DatabaseMap, Size, escape_key};
use serde_json::{Value, json};

use crate::output::humanize::{self, count, plural};

/// The largest of the keys with both sizes, after an empty line. It is empty if none differs.
pub(super) fn table(differences: &Differences) -> String {
    let row = |it: &DifferentKey| {
        let in_cluster = it.in_cluster.map_or_else(|| "deleted".to_owned(), describe);
        vec![escape_key(&it.key), it.database.to_string(), describe(it.in_source), in_cluster]
    };
    let rows = Vec::from_iter(differences.listed().map(row));
    let rest = match differences.count - rows.len() as u64 {
        _ if rows.is_empty() => return String::new(),
        0 => String::new(),
        n_unlisted => format!("and {} more\n", count(n_unlisted)),
    };
    let header = ["KEY THAT DIFFERS", "DATABASE", "IN THE BACKUP", "IN THE CLUSTER"];
    format!("\n{}{rest}", humanize::table(&header, &rows))
}

fn describe(Size { data_type, length }: Size) -> String {
    let unit = if data_type.is_collection() { "element" } else { "byte" };
    format!("{}, {}", data_type.name(), plural(length, unit))
}

/// The rows of [`table`]. A name that is not UTF-8 appears as `key_hex` instead of `key`.
pub(super) fn to_json(differences: &Differences) -> Value {
    let size = |it: Size| json!({"type": it.data_type.name(), "length": it.length});
    let rows = differences.listed().map(|it| {
        let (field, key) = match str::from_utf8(&it.key) {
            Ok(key) => ("key", key.to_owned()),
            Err(_) => ("key_hex", format!("{:x}", bytes::Bytes::copy_from_slice(&it.key))),
        };
        let (backup, cluster) = (size(it.in_source), it.in_cluster.map(size));
        json!({"database": it.database, field: key, "backup": backup, "cluster": cluster})
    });
    rows.collect()
}

/// Says that the restore is incomplete, and how to get the old values.
pub(super) fn explain(differences: &Differences, id: BackupId, databases: &DatabaseMap) -> String {
    let target = differences.listed().next().map_or(0, |it| it.database);
    let source = databases.source(target).unwrap_or(target);
    format!(
        "the restore is incomplete: it has added the missing keys, but kept {} with other contents \
         than in the backup; to merge one by hand, restore it into an empty database N with --id \
         {id} --db {source}:N --only KEY; --overwrite discards what clients have written, and \
         --allow-differences accepts the keys as they are",
        plural(differences.count, "key")
    )
}
