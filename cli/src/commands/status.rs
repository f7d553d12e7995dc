//! Shell. `ringkv status`: shows the shards, their data, and any rebalance in progress.

mod usage;

use std::time::Duration;

use clap::Args;
use rebalance::{ColocatedDatabase, ListedKey, OversizedSlot, ShardStatus, Status, Total};
use ring::DatabaseSet;
use router::TransactionStatus;
use shard_api::CollectionSize;
use shell::clock::{Clock as _, SystemClock};

use crate::cluster_api::{self, StatusResponse};
use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::humanize;
use crate::output::problems;
use crate::output::progress::Tracker;
use crate::output::reasons;
use crate::output::replica_report;
use crate::output::terminal::Terminal;

/// Show the shards, their data, any rebalance in progress, and any problems
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Print JSON with the fields epoch, state, reasons, servers, rebalance, last_rebalance, lost,
    /// databases, colocated_databases, standalone_databases, json_documents, json_databases,
    /// eviction_policies, balance, version, hot_keys, large_keys, problems, router and users
    #[arg(long)]
    json: bool,
}

/// Minimum lag that is reported. A follower with less counts as in sync.
const MIN_REPORTED_LAG: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  ringkv status
  ringkv status --url http://localhost:5001
  ringkv status --url https://kv.example.org:5000 --ca-file ca.crt --user ops --password-file pw
  ringkv status --json | jq '.servers[].keys'

The exit code is 0 whenever there is a status to show, unless the router cannot apply its users
file. For other problems, scripts should use `ringkv health`.";

pub(crate) fn run(args: &StatusArgs) -> Result<(), Failure> {
    let (response, text) = block_on(async {
        let client = ClusterClient::from_options(&args.cluster)?;
        let response = client.status("/status").await?;
        let text = client.address_commands(&report(&response));
        Ok((response, text))
    })?;
    let pauses =
        response.router.as_ref().and_then(|router| humanize::write_pause(&router.write_pause));
    let pauses = pauses.map_or_else(String::new, |pauses| pauses + "\n");
    Terminal::print_document(args.json, &response.json, |_| format!("{text}{pauses}"));
    if response.problems.iter().flatten().any(shard_api::health::Problem::is_about_users_file) {
        return Err(Failure::other(
            "the users file is not fully applied; correct the lines that the router's log names",
        ));
    }
    Ok(())
}

fn shard_table(status: &Status) -> String {
    let mut header = vec!["shard", "address", "role", "ready", "keys", "bytes", "ring share"];
    let is_replicated = status.shards.iter().any(|shard| shard.replication.is_some());
    if is_replicated {
        header.extend(["replicas", "leader", "hosts"]);
    }
    let rows: Vec<Vec<String>> = status
        .shards
        .iter()
        .map(|shard| {
            let replication = shard.replication.iter().flat_map(|it| {
                [
                    format!("{}/{}", it.in_sync, it.desired),
                    it.leader.clone().unwrap_or_else(|| "-".into()),
                    it.hosts.keys().cloned().collect::<Vec<_>>().join(","),
                ]
            });
            let mut row = vec![
                shard.name.clone(),
                shard.address.clone().unwrap_or_else(|| "-".into()),
                cluster_api::name_of(&shard.role),
                if shard.ready { "yes" } else { "no" }.into(),
                usage::cell(shard.count.map(|it| it.keys), humanize::count),
                usage::cell(shard.count.map(|it| it.bytes), humanize::bytes),
                usage::cell(shard.known_ring_share(), humanize::percent),
            ];
            row.extend(replication);
            row.resize(header.len(), "-".to_owned());
            row.push(usage::cell(shard.commands_per_second, humanize::count));
            row
        })
        .collect();
    header.push("commands/s");
    humanize::table(&header, &rows)
}

/// Renders a response as `ringkv status` prints it.
pub(crate) fn report(response: &StatusResponse) -> String {
    let problems = response.problems.as_deref().map(|listed| match listed {
        // During a startup or a change, a router lists a problem only once it has lasted.
        [] if !response.status.shards.iter().all(ShardStatus::is_healthy) => {
            "not every shard and replica is ready\n".to_owned()
        }
        _ => problems::text(listed),
    });
    let now_ms = SystemClock::new().unix_ms();
    let changes = leader_changes(&response.status, now_ms);
    let transactions = response.router.as_ref().and_then(|it| transactions(&it.transactions));
    let sections = [
        Some(text(&response.status)),
        usage::database_table(&response.status),
        usage::user_table(&response.users),
        restore_point(&response.status, now_ms),
        transactions,
        changes,
        usage::host_table(&response.status),
        problems,
    ];
    sections.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

/// Says how old the newest restore point is, if the cluster is being archived.
fn restore_point(status: &Status, now_ms: u64) -> Option<String> {
    let age = Duration::from_millis(now_ms.saturating_sub(status.restorable_ms()?));
    Some(format!("newest restore point: {} ago\n", humanize::duration(age)))
}

/// Describes the router's transactions across shards, unless it has none.
fn transactions(status: &TransactionStatus) -> Option<String> {
    let activity = &status.activity;
    let count = |rate: f64| humanize::count(rate.ceil() as u64);
    let mut text = format!(
        "transactions across shards at this router: {} requests/s in batches of {:.1}, {} \
         retries/s\n",
        count(activity.requests_per_second),
        activity.mean_batch_size?,
        count(activity.retries_per_second),
    );
    let rows = activity.contended_keys.iter().map(|key| {
        vec![key.name.to_string(), key.name.database.to_string(), count(key.conflicts_per_second)]
    });
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        text.push_str(&humanize::table(&["contended key", "database", "conflicts/s"], &rows));
    }
    Some(text)
}

/// Says when and why the leadership of each shard last moved, if any has.
fn leader_changes(status: &Status, now_ms: u64) -> Option<String> {
    let lines = status.shards.iter().filter_map(|shard| {
        let group = shard.replication.as_ref()?;
        let change = group.leader_change.as_ref()?;
        let from = change.from.as_ref().map_or_else(String::new, |host| format!(" from {host}"));
        let to = group.leader.as_ref()?;
        let age = humanize::duration(Duration::from_millis(now_ms.saturating_sub(change.at_ms)));
        let cause = change.cause;
        Some(format!("{}: leadership moved{from} to {to} {age} ago, because {cause}\n", shard.name))
    });
    Some(lines.collect::<String>()).filter(|text| !text.is_empty())
}

fn text(status: &Status) -> String {
    let keys = match status.total() {
        Total::Unknown => "an unknown number of keys".to_owned(),
        Total::AtLeast(count) => format!("at least {}", humanize::plural(count.keys, "key")),
        Total::Complete(count) => humanize::plural(count.keys, "key"),
    };
    let caveat = if status.rebalance.is_some() {
        " (estimated during the rebalance)"
    } else if status.shards.iter().any(|shard| !shard.ready) {
        " (not counted on every shard)"
    } else if status.shards.iter().any(ShardStatus::is_large) {
        " (estimated)"
    } else {
        ""
    };
    let mut text = format!(
        "{}\nepoch {}, {}, {}{}\n",
        shard_table(status),
        status.epoch,
        humanize::plural(status.shards.len() as u64, "shard"),
        keys,
        caveat,
    );
    text.extend(status.version.iter().map(|version| format!("{version}\n")));
    text.extend(usage::compression_progress(status));
    for ColocatedDatabase { database, shard } in &status.colocated_databases {
        let shard = shard.as_deref().unwrap_or("an unreachable shard");
        text.push_str(&format!("database {database} is colocated on {shard}\n"));
    }
    text.extend(status.standalone_databases.map(discovery));
    text.extend(status.json_databases.map(documents));
    if let Some(rebalance) = &status.rebalance {
        let tracker = Tracker::new(Duration::ZERO, rebalance);
        text.push_str(&format!("{}: {}\n", tracker.title(), tracker.overall().text()));
        for pair in tracker.pairs() {
            text.push_str(&format!("  {}  {}\n", pair.title, pair.text()));
        }
    }
    for shard in &status.shards {
        if let Some(replication) =
            shard.replication.as_ref().filter(|replication| !replication.settled)
        {
            text.push_str(&format!("{}: {}\n", shard.name, replica_report::text(replication)));
        }
        text.extend(lag_lines(shard));
        if let Some(error) = shard.error.as_ref().filter(|_| shard.ready) {
            text.push_str(&format!("{}: {error}\n", shard.name));
        }
    }
    for reason in reasons::collect(status) {
        text.push_str(&reason);
        text.push('\n');
    }
    text + &oversized_slots(&status.balance.oversized_slots) + &key_tables(status)
}

fn documents(databases: DatabaseSet) -> String {
    match databases {
        DatabaseSet::ALL => "json-documents: yes\n".to_owned(),
        DatabaseSet::EMPTY => "json-documents: no\n".to_owned(),
        _ => format!("json-documents: only in these databases: {databases}\n"),
    }
}

/// Says where a client that probes with CLUSTER finds a cluster.
fn discovery(standalone: DatabaseSet) -> String {
    let scope = match standalone {
        DatabaseSet::EMPTY => "answered in every database".to_owned(),
        DatabaseSet::NONZERO => "answered only in database 0".to_owned(),
        DatabaseSet::ALL => "refused in every database".to_owned(),
        _ => format!("refused in these databases: {standalone}"),
    };
    format!("discovery: CLUSTER is {scope}\n")
}

/// Renders a line for each slot, with one of its keys unless it is a whole database.
pub(crate) fn oversized_slots(slots: &[OversizedSlot]) -> String {
    let line = |slot: &OversizedSlot| match &slot.example {
        Some(key) if slot.colocated_database.is_none() => {
            format!("{slot} It holds the key {key} of database {}.\n", key.database)
        }
        _ => format!("{slot}\n"),
    };
    slots.iter().map(line).collect()
}

fn lag_lines(shard: &ShardStatus) -> impl Iterator<Item = String> {
    let lags = shard.replication.iter().flat_map(|replication| &replication.lag_ms);
    lags.filter_map(|(host, lag_ms)| {
        let lag = Some(Duration::from_millis(*lag_ms)).filter(|lag| *lag >= MIN_REPORTED_LAG)?;
        let (name, lag) = (&shard.name, humanize::duration(lag));
        Some(format!("{name}: the replica on {host} is {lag} behind the leader\n"))
    })
}

/// Renders the hot keys and the large keys, omitting an empty table.
fn key_tables(status: &Status) -> String {
    let hot = status.hot_keys.iter().map(|ListedKey { key, shard }| {
        let (rate, share) = (humanize::count(key.commands_per_second), key.share * 100.0);
        let share = format!("{share:.0} %");
        vec![key.name.to_string(), key.name.database.to_string(), shard.clone(), rate, share]
    });
    let large = status.large_keys.iter().map(|ListedKey { key, shard }| {
        let bytes = humanize::bytes(key.bytes);
        let contents = match &key.collection {
            Some(CollectionSize { kind, length: Some(length) }) => {
                format!("{kind} of {}", humanize::count(*length))
            }
            Some(CollectionSize { kind, length: None }) => kind.clone(),
            None => "one value".to_owned(),
        };
        vec![key.name.to_string(), key.name.database.to_string(), shard.clone(), bytes, contents]
    });
    let tables: [(&[&str], Vec<_>); 2] = [
        (&["hot key", "database", "shard", "commands/s", "of its shard"], hot.collect()),
        (&["large key", "database", "shard", "bytes", "stored as"], large.collect()),
    ];
    let tables = tables.iter().filter(|(_, rows)| !rows.is_empty());
    tables.flat_map(|(header, rows)| ["\n".to_owned(), humanize::table(header, rows)]).collect()
}

#[cfg(test)]
mod tests {
    use handoff::{Incarnation, Shard};
    use rebalance::{LostVolume, PairProgress, Rebalance, ReplicationStatus, ShardRole};
    use shard_api::{HotKey, KeyName, LargeKey, LeaderChange, LeaderChangeCause, SyncState};

    use super::*;

    #[test]
    fn a_shard_that_is_down_is_not_called_healthy_before_it_is_listed() {
        for ready in [true, false] {
            let shards = vec![ShardStatus { ready, ..ShardStatus::default() }];
            let mut json = serde_json::to_value(Status { shards, ..Status::default() }).unwrap();
            json["problems"] = serde_json::json!([]);
            let text = report(&json.try_into().unwrap());
            assert_eq!(text.ends_with("\nhealthy\n"), ready, "{text}");
        }
    }

    #[test]
    fn transactions_are_shown_while_they_are_busy() {
        let activity = router::TransactionActivity::default();
        let mut status = TransactionStatus { enabled: true, reason: None, activity };
        assert_eq!(transactions(&status), None);

        let key = router::ContendedKey { name: KeyName::new(0, b"q"), conflicts_per_second: 8.0 };
        status.activity.contended_keys.push(key);
        status.activity.mean_batch_size = Some(2.5);
        let text = transactions(&status).unwrap();
        assert!(text.contains("in batches of 2.5") && text.contains("\"q\""), "{text}");
    }

    #[test]
    fn the_output_shows_shards_progress_and_reasons_for_waiting() {
        let shard = |name: &str, role, keys| ShardStatus {
            name: name.into(),
            address: (role == ShardRole::Member).then(|| "127.0.0.1:7001".into()),
            ready: role == ShardRole::Member,
            role,
            count: (keys > 0).then_some(rebalance::KeyCount { keys, bytes: keys * 1_024 }),
            commands_per_second: (keys > 0).then_some(keys * 2),
            ring_share: 0.5,
            error: Some("a file cannot be read".into()),
            ..ShardStatus::default()
        };
        let (source, target) = ("kv-0".into(), "kv-1".into());
        let (keys_moved, keys_total, bytes_moved) = (10, 40, 10);
        let bytes_total = 40;
        let pairs =
            vec![PairProgress { source, target, keys_moved, keys_total, bytes_moved, bytes_total }];
        let rebalance = Rebalance {
            from: 1,
            to: 2,
            pairs,
            keys_moved,
            keys_total,
            bytes_moved,
            bytes_total,
            ..Rebalance::default()
        };
        let status = Status {
            epoch: 7,
            shards: vec![
                shard("kv-0", ShardRole::Member, 1_200),
                shard("kv-1", ShardRole::Joining, 0),
            ],
            rebalance: Some(rebalance),
            reasons: vec!["kv-1 is unreachable".into()],
            lost: vec![LostVolume {
                shard: Shard { name: "kv-2".into(), incarnation: Incarnation(10) },
                share: 0.25,
                ranges: ring::RangeSet::default(),
            }],
            ..Status::default()
        };
        assert_eq!(
            text(&status),
            "\
shard         address     role  ready   keys    bytes  ring share  commands/s
kv-0   127.0.0.1:7001   member    yes  1,200  1.2 MiB     50.00 %       2,400
kv-1                -  joining     no      -        -     50.00 %           -

epoch 7, 2 shards, at least 1,200 keys (estimated during the rebalance)
rebalance 1 -> 2 shards: 10/40 keys  10 B of 40 B  handoffs 0/0
  kv-0 -> kv-1  10/40 keys  10 B of 40 B  done
kv-0: a file cannot be read
waiting: kv-1 is unreachable
lost: the volume of kv-2 is missing, with 25.00 % of the keys; \
restore it, or accept the loss with `ringkv accept-loss kv-2`
"
        );
    }

    #[test]
    fn the_output_has_the_newest_restore_point_that_any_shard_knows() {
        let shards = [Some(500), Some(1_000), None].map(|restorable_ms| ShardStatus {
            usage: Some(shard_api::Usage { restorable_ms, ..shard_api::Usage::default() }),
            ..ShardStatus::default()
        });
        let status = Status { shards: shards.into(), ..Status::default() };
        assert_eq!(restore_point(&status, 4_200).unwrap(), "newest restore point: 3.2 s ago\n");
        assert_eq!(restore_point(&Status::default(), 0), None);
    }

    #[test]
    fn the_output_says_why_leadership_moved() {
        let cause = LeaderChangeCause::Crashed;
        let replication = Some(ReplicationStatus {
            leader: Some("b".into()),
            leader_change: Some(LeaderChange { cause, from: Some("a".into()), at_ms: 1_000 }),
            ..ReplicationStatus::default()
        });
        let shard = ShardStatus { name: "kv-0".into(), replication, ..ShardStatus::default() };
        let status = Status { shards: vec![shard], ..Status::default() };
        assert_eq!(
            leader_changes(&status, 4_200).unwrap(),
            "kv-0: leadership moved from a to b 3.2 s ago, because the previous leader crashed\n"
        );
        assert_eq!(leader_changes(&Status::default(), 0), None);
    }

    #[test]
    fn the_output_shows_lagging_replicas_and_hot_and_large_keys() {
        let replication = ReplicationStatus {
            desired: 3,
            in_sync: 2,
            leader: Some("a".into()),
            hosts: [("a", SyncState::InSync), ("b", SyncState::InSync), ("c", SyncState::Lagging)]
                .map(|(host, state)| (host.to_owned(), state))
                .into(),
            lag_ms: [("b".into(), 999), ("c".into(), 3_200)].into(),
            ..ReplicationStatus::default()
        };
        let (name, replication) = ("kv-0".to_owned(), Some(replication));
        let hot =
            HotKey { name: KeyName::new(0, b"a\n"), commands_per_second: 1_500, share: 0.252 };
        let large =
            LargeKey { name: KeyName::new(3, b"report:\xff"), bytes: 2 << 20, collection: None };
        let text = text(&Status {
            hot_keys: vec![ListedKey { key: hot, shard: name.clone() }],
            large_keys: vec![ListedKey { key: large, shard: name.clone() }],
            shards: vec![ShardStatus { name, replication, ..ShardStatus::default() }],
            ..Status::default()
        });
        let expected = r#"c lagging
kv-0: the replica on c is 3.2 s behind the leader

hot key  database  shard  commands/s  of its shard
"a\n"           0   kv-0       1,500          25 %

large key      database  shard    bytes  stored as
"report:\xff"         3   kv-0  2.0 MiB  one value
"#;
        assert!(text.ends_with(expected), "{text}");
    }
}
