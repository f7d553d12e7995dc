//! Pure. The parts of `ringkv status` that show what the databases, users and hosts use.

use std::collections::BTreeMap;

use rebalance::Status;
use router::{UserList, UserStatus};

use crate::output::humanize;

/// Renders the databases, if the router lists any.
pub(super) fn database_table(status: &Status) -> Option<String> {
    let rows = status.databases.iter().map(|database| {
        vec![
            database.database.to_string(),
            humanize::count(database.keys),
            humanize::bytes(database.bytes),
            humanize::count(database.commands_per_second),
            database.eviction_policy.clone(),
            humanize::count(database.evicted_keys),
            if database.colocated { "yes" } else { "no" }.to_owned(),
        ]
    });
    let rows: Vec<_> = rows.collect();
    let header = ["database", "keys", "bytes", "commands/s", "eviction", "evicted", "colocated"];
    let caveat = "the figures of the databases are incomplete: not every shard has reported\n";
    table_with(&header, &rows, status.are_databases_partial.then_some(caveat))
}

/// Renders the users, if the router lists any.
pub(super) fn user_table(list: &UserList) -> Option<String> {
    let rows = Vec::from_iter(list.users.iter().map(|UserStatus { name, load }| {
        vec![
            name.clone(),
            humanize::count(load.connections),
            humanize::count(load.commands_per_second.ceil() as u64),
            format!("{:.1}", load.execution_seconds_per_second * 1_000.0),
        ]
    }));
    let header = ["user", "connections", "commands/s", "execution ms/s"];
    let caveat = "the load of the users is incomplete: a router or a thread did not respond\n";
    table_with(&header, &rows, list.is_partial.then_some(caveat))
}

/// Renders a table unless it is empty, and then what it lacks.
fn table_with(header: &[&str], rows: &[Vec<String>], caveat: Option<&str>) -> Option<String> {
    let mut text = if rows.is_empty() { String::new() } else { humanize::table(header, rows) };
    text.extend(caveat);
    Some(text).filter(|text| !text.is_empty())
}

/// Renders the usage of the hosts, if any reports it. Memory that they share appears once.
pub(super) fn host_table(status: &Status) -> Option<String> {
    let mut first_hosts = BTreeMap::new();
    let rows = status.host_usage().into_iter().map(|(host, usage)| {
        let mut row = vec![
            host.to_owned(),
            format!("{:.0} %", usage.disk_used_share() * 100.0),
            humanize::bytes(usage.disk_free_bytes),
        ];
        let source = usage.memory.and_then(|memory| memory.source);
        let first = source.map_or(host, |source| *first_hosts.entry(source).or_insert(host));
        if first == host {
            row.push(cell(usage.memory.map(|memory| memory.bytes), humanize::bytes));
            row.push(cell(usage.memory.and_then(|memory| memory.limit_bytes), humanize::bytes));
        } else {
            row.push(format!("shared with {first}"));
        }
        row
    });
    let rows: Vec<_> = rows.collect();
    let header = ["host", "disk used", "disk left", "memory", "memory limit"];
    (!rows.is_empty()).then(|| humanize::table(&header, &rows))
}

/// Says how much the leaders have left to compress after an upgrade, if anything.
pub(super) fn compression_progress(status: &Status) -> Option<String> {
    let stores = || status.shards.iter().filter_map(|shard| shard.usage?.storage);
    let left_bytes: u64 = stores().map(|store| store.bytes_to_compress).sum();
    let total_bytes: u64 = stores().map(|store| store.uncompressed_table_bytes).sum();
    let percent = (total_bytes.saturating_sub(left_bytes) * 100).checked_div(total_bytes)?;
    let left = humanize::bytes(left_bytes);
    (left_bytes > 0).then(|| format!("compressing older tables: {percent} %, {left} left\n"))
}

/// Renders a figure, or a dash if it is unknown.
pub(super) fn cell<T>(figure: Option<T>, format: fn(T) -> String) -> String {
    figure.map_or_else(|| "-".to_owned(), format)
}

#[cfg(test)]
mod tests {
    use rebalance::{DatabaseStatus, ShardStatus, VolumeStatus};
    use shard_api::{MemoryUsage, StorageUsage, Usage};

    use super::*;

    #[test]
    fn databases_are_listed_with_their_figures() {
        let queue = DatabaseStatus {
            keys: 7,
            eviction_policy: "noeviction".into(),
            colocated: true,
            ..DatabaseStatus::default()
        };
        let cache = DatabaseStatus {
            database: 1,
            keys: 1_200,
            bytes: 2 << 20,
            commands_per_second: 30,
            evicted_keys: 4,
            eviction_policy: "allkeys-lru".into(),
            ..DatabaseStatus::default()
        };
        let status = Status { databases: vec![queue, cache], ..Status::default() };
        let expected = "\
database   keys    bytes  commands/s     eviction  evicted  colocated
0             7      0 B           0   noeviction        0        yes
1         1,200  2.0 MiB          30  allkeys-lru        4         no
";
        assert_eq!(database_table(&status).unwrap(), expected);
    }

    #[test]
    fn a_table_that_lacks_figures_says_so_even_if_it_is_empty() {
        let status = Status { are_databases_partial: true, ..Status::default() };
        let users = UserList { is_partial: true, ..UserList::default() };
        for text in [database_table(&status), user_table(&users)] {
            assert!(text.unwrap().contains("incomplete"));
        }
        assert_eq!(user_table(&UserList::default()), None);
    }

    #[test]
    fn the_progress_of_compression_is_shown_until_it_is_complete() {
        let progress = |left_mib: [u64; 2]| {
            let shards = left_mib.map(|mib| {
                let storage = Some(StorageUsage {
                    uncompressed_table_bytes: 10 << 20,
                    bytes_to_compress: mib << 20,
                    ..StorageUsage::default()
                });
                ShardStatus {
                    usage: Some(Usage { storage, ..Usage::default() }),
                    ..ShardStatus::default()
                }
            });
            compression_progress(&Status { shards: shards.into(), ..Status::default() })
        };
        assert_eq!(progress([5, 0]).unwrap(), "compressing older tables: 75 %, 5.0 MiB left\n");
        assert_eq!(progress([0, 0]), None);
    }

    #[test]
    fn shared_memory_is_shown_once() {
        let hosts = [("a", Some(1)), ("b", Some(2)), ("c", None), ("d", None), ("e", Some(1))];
        let volumes = hosts.map(|(host, source)| {
            let memory = Some(MemoryUsage { bytes: 2 << 20, limit_bytes: None, source });
            let usage = Usage { memory, ..Usage::default() };
            VolumeStatus { host: host.into(), usage, ..VolumeStatus::default() }
        });
        let text = host_table(&Status { volumes: volumes.into(), ..Status::default() }).unwrap();
        assert_eq!(text.matches("2.0 MiB").count(), 4, "{text}");
        assert!(text.ends_with("shared with a\n"), "{text}");
    }
}
