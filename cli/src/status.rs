//! Shell. `ringkv status`: shows the shards, their data, and any rebalance in progress.

use clap::Args;
use rebalance::Status;

use crate::bars::Console;
use crate::cluster_api;
use crate::cluster_client::{ClusterClient, block_on};
use crate::copy_news;
use crate::failure::Failure;
use crate::figures;
use crate::options::ClusterOptions;
use crate::progress::Tracker;
use crate::reasons;

/// Show the shards, their data, and any rebalance in progress
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Print JSON with the fields epoch, state, reasons, servers, rebalance, last_rebalance, lost
    /// and router
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv status
  ringkv status --url http://localhost:5001
  ringkv status --json | jq '.servers[].keys'";

pub(crate) fn run(args: &StatusArgs) -> Result<(), Failure> {
    let whole = block_on(async { ClusterClient::of(&args.cluster)?.status("/status").await })?;
    let pauses = whole.router.and_then(|router| figures::write_pause(&router.write_pause));
    let pauses = pauses.map_or_else(String::new, |pauses| pauses + "\n");
    Console::answer(args.json, &whole.json, |_| text(&whole.status, &args.cluster.url) + &pauses);
    Ok(())
}

fn text(status: &Status, url: &str) -> String {
    let mut header = vec!["shard", "address", "role", "ready", "keys", "bytes", "ring share"];
    let has_copies = status.servers.iter().any(|server| server.copies.is_some());
    if has_copies {
        header.extend(["replicas", "leader", "hosts"]);
    }
    let rows: Vec<Vec<String>> = status
        .servers
        .iter()
        .map(|server| {
            let copies = server.copies.iter().flat_map(|it| {
                [
                    format!("{}/{}", it.complete, it.wanted),
                    it.leader.clone().unwrap_or_else(|| "-".into()),
                    it.hosts.keys().cloned().collect::<Vec<_>>().join(","),
                ]
            });
            let mut row = vec![
                server.name.clone(),
                server.address.clone().unwrap_or_else(|| "-".into()),
                cluster_api::name_of(&server.role),
                if server.ready { "yes" } else { "no" }.into(),
                figures::count(server.keys),
                figures::bytes(server.bytes),
                figures::percent(server.arc_share),
            ];
            row.extend(copies);
            row.resize(header.len(), "-".to_owned());
            row
        })
        .collect();
    let keys = status.servers.iter().map(|server| server.keys).sum();
    let mut text = format!(
        "{}\nepoch {}, {}, {}{}\n",
        figures::table(&header, &rows),
        status.epoch,
        figures::of(status.servers.len() as u64, "shard"),
        figures::of(keys, "key"),
        if status.rebalance.is_some() { " (estimated during the rebalance)" } else { "" },
    );
    if let Some(rebalance) = &status.rebalance {
        let tracker = Tracker::new(std::time::Duration::ZERO, rebalance);
        text.push_str(&format!("{}: {}\n", tracker.title(), tracker.whole().text()));
        for pair in tracker.pairs() {
            text.push_str(&format!("  {}  {}\n", pair.title, pair.text()));
        }
    }
    for server in &status.servers {
        if let Some(copies) = server.copies.as_ref().filter(|copies| !copies.settled) {
            text.push_str(&format!("{}: {}\n", server.name, copy_news::text(copies)));
        }
        if let Some(error) = server.error.as_ref().filter(|_| server.ready) {
            text.push_str(&format!("{}: {error}\n", server.name));
        }
    }
    for reason in reasons::of(status, url) {
        text.push_str(&reasons::line(&reason));
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use handoff::{Incarnation, Server};
    use rebalance::{Lost, PairProgress, Rebalance, ServerRole, ServerStatus, Status};

    use super::text;

    #[test]
    fn the_output_shows_shards_progress_and_reasons_for_waiting() {
        let server = |name: &str, role, keys| ServerStatus {
            name: name.into(),
            address: (role == ServerRole::Member).then(|| "127.0.0.1:7001".into()),
            ready: role == ServerRole::Member,
            role,
            keys,
            bytes: keys * 1_024,
            arc_share: 0.5,
            error: Some("a file cannot be read".into()),
            ..ServerStatus::default()
        };
        let (source, target) = ("kv-0".into(), "kv-1".into());
        let (keys_moved, keys_total, bytes_moved) = (10, 40, 10);
        let pairs = vec![PairProgress { source, target, keys_moved, keys_total, bytes_moved }];
        let rebalance = Rebalance {
            from: 1,
            to: 2,
            pairs,
            keys_moved,
            keys_total,
            bytes_moved,
            ..Rebalance::default()
        };
        let status = Status {
            epoch: 7,
            servers: vec![
                server("kv-0", ServerRole::Member, 1_200),
                server("kv-1", ServerRole::Joining, 0),
            ],
            rebalance: Some(rebalance),
            reasons: vec!["kv-1 is unreachable".into()],
            lost: vec![Lost {
                server: Server { name: "kv-2".into(), incarnation: Incarnation(10) },
                share: 0.25,
                ranges: ring::RangeSet::default(),
            }],
            ..Status::default()
        };
        assert_eq!(
            text(&status, "http://localhost:5000"),
            "\
shard         address     role  ready   keys    bytes  ring share
kv-0   127.0.0.1:7001   member    yes  1,200  1.2 MiB     50.00 %
kv-1                -  joining     no      0      0 B     50.00 %

epoch 7, 2 shards, 1,200 keys (estimated during the rebalance)
rebalance 1 -> 2 shards: 10/40 keys  10 B  handoffs 0/0
  kv-0 -> kv-1  10/40 keys  10 B  done
kv-0: a file cannot be read
waiting: kv-1 is unreachable
lost: the volume of kv-2 is missing, with 25.00 % of the keys; \
restore it, or accept the loss:
  curl -X POST http://localhost:5000/accept-data-loss \\
    -d '{\"name\":\"kv-2\",\"incarnation\":\"0000000000000000000000000000000a\"}'
"
        );
    }
}
