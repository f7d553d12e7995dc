//! Shell. `ringkv plan`: previews the data that scaling or balancing would move.

use clap::Args;
use rebalance::{Preview, PreviewShard, PreviewVolume};

use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::status::oversized_slots;
use crate::failure::Failure;
use crate::options::{ClusterOptions, DesiredShards};
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Preview the data that scaling or balancing would move
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    shards: DesiredShards,
    /// Preview `ringkv balance` instead
    #[arg(long, conflicts_with_all = ["count", "shards"])]
    balance: bool,
    /// Print JSON with the fields from, to, joining, leaving, moves, keys, bytes, shards,
    /// volumes, warnings, oversized_slots and refused
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv plan 5
  ringkv plan --balance
  ringkv plan --shards 2 --json | jq .keys";

pub(crate) fn run(args: &PlanArgs) -> Result<(), Failure> {
    let path = path((!args.balance).then(|| args.shards.get()));
    block_on(async {
        let client = ClusterClient::from_options(&args.cluster)?;
        let plan: Preview = client.get(&path).await?;
        Terminal::print_document(args.json, &plan, |plan| client.address_commands(&text(plan)));
        Ok(())
    })
}

/// The request for a preview of this number of shards, or else of a balance.
pub(crate) fn path(shards: Option<u16>) -> String {
    shards.map_or_else(|| "/plan?balance=true".to_owned(), |it| format!("/plan?shards={it}"))
}

/// Renders a plan, ending with the command that applies it, if it has one.
pub(crate) fn text(plan: &Preview) -> String {
    let names = [("add", &plan.joining), ("remove", &plan.leaving)];
    let mut text = humanize::shard_change(plan.from, plan.to, names);
    if plan.is_partial {
        text.push_str("what would move is unknown, because not every shard has responded\n");
    } else if plan.moves.is_empty() {
        text.push_str("nothing would move\n");
    } else {
        let rows: Vec<Vec<String>> = plan
            .moves
            .iter()
            .map(|pair| {
                vec![
                    format!("{} -> {}", pair.source, pair.target),
                    humanize::percent(pair.ring_share),
                    humanize::count(pair.keys),
                    humanize::bytes(pair.bytes),
                ]
            })
            .collect();
        let header = ["move", "ring share", "keys", "bytes"];
        text.push_str(&format!("\n{}\n", humanize::table(&header, &rows)));
        text.push_str(&format!(
            "total: {}, {}{}\n",
            humanize::plural(plan.keys, "key"),
            humanize::bytes(plan.bytes),
            if plan.estimated { " (estimated)" } else { "" },
        ));
    }
    if plan.shards.iter().any(|shard| shard.bytes_before > 0) {
        text.push_str(&format!("\n{}", shard_table(&plan.shards)));
        text.extend(volume_table(&plan.volumes).map(|table| format!("\n{table}")));
    }
    text.push_str(&oversized_slots(&plan.oversized_slots));
    text.extend(plan.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    for refusal in &plan.refused {
        text.push_str(&format!("would not start: {refusal}\n"));
    }
    if let Some(command) = &plan.command {
        text.push_str(&format!("\nto apply the plan, run:\n  {command}\n"));
    }
    text
}

/// Renders each shard before and after the change, with the figures that a balance weighs.
fn shard_table(shards: &[PreviewShard]) -> String {
    let mut header = vec!["shard", "size before", "size after"];
    let has_stored = shards.iter().all(|shard| shard.stored_bytes_before.is_some());
    let has_load = shards.iter().any(|shard| shard.commands_per_second_before > 0);
    if has_stored {
        header.extend(["compressed before", "compressed after"]);
    }
    if has_load {
        header.extend(["commands/s before", "commands/s after"]);
    }
    let row = |shard: &PreviewShard| {
        let stored = [shard.stored_bytes_before, shard.stored_bytes_after];
        let stored = stored.into_iter().flatten().filter(|_| has_stored);
        let sizes = [shard.bytes_before, shard.bytes_after].into_iter().chain(stored);
        let loads = [shard.commands_per_second_before, shard.commands_per_second_after];
        let cells = sizes.map(humanize::bytes).chain(loads.map(humanize::count));
        [shard.name.clone()].into_iter().chain(cells).take(header.len()).collect()
    };
    humanize::table(&header, &shards.iter().map(row).collect::<Vec<_>>())
}

/// Renders each volume before and after the change, if they are known.
fn volume_table(volumes: &[PreviewVolume]) -> Option<String> {
    let row = |volume: &PreviewVolume| {
        let replicas = format!("{} -> {}", volume.replicas_before, volume.replicas_after);
        let sizes = [volume.used_bytes_before, volume.used_bytes_after, volume.usable_bytes];
        [volume.host.clone(), replicas].into_iter().chain(sizes.map(humanize::bytes)).collect()
    };
    let rows: Vec<Vec<String>> = volumes.iter().map(row).collect();
    let header = ["volume", "replicas", "used before", "used after", "capacity"];
    (!rows.is_empty()).then(|| humanize::table(&header, &rows))
}

#[cfg(test)]
mod tests {
    use rebalance::{Preview, PreviewMove, PreviewShard, PreviewVolume};

    use super::text;

    #[test]
    fn the_plan_lists_moves_totals_and_blockers() {
        let pair = |source: &str, keys| PreviewMove {
            source: source.into(),
            target: "kv-2".into(),
            ring_share: 1.0 / 6.0,
            keys,
            bytes: keys * 100,
        };
        let plan = Preview {
            from: 2,
            to: 3,
            joining: vec!["kv-2".into()],
            leaving: vec![],
            moves: vec![pair("kv-0", 1_000), pair("kv-1", 24)],
            keys: 1_024,
            bytes: 102_400,
            estimated: true,
            is_partial: false,
            shards: vec![PreviewShard {
                name: "kv-0".into(),
                bytes_before: 307_200,
                bytes_after: 204_800,
                stored_bytes_before: Some(3_072),
                stored_bytes_after: Some(2_048),
                ..PreviewShard::default()
            }],
            volumes: vec![PreviewVolume {
                host: "kv-0".into(),
                usable_bytes: 1 << 30,
                replicas_before: 3,
                replicas_after: 5,
                used_bytes_before: 600 << 20,
                used_bytes_after: 700 << 20,
            }],
            warnings: vec!["uneven zones".into()],
            oversized_slots: vec![],
            refused: vec!["kv-1 is unreachable".into()],
            command: Some("kubectl scale kvcluster/kv --replicas=3".into()),
        };
        assert_eq!(
            text(&plan),
            "\
from 2 to 3 shards, add kv-2

move          ring share   keys     bytes
kv-0 -> kv-2     16.67 %  1,000  97.7 KiB
kv-1 -> kv-2     16.67 %     24   2.3 KiB

total: 1,024 keys, 100.0 KiB (estimated)

shard  size before  size after  compressed before  compressed after
kv-0     300.0 KiB   200.0 KiB            3.0 KiB           2.0 KiB

volume  replicas  used before  used after  capacity
kv-0      3 -> 5    600.0 MiB   700.0 MiB   1.0 GiB
warning: uneven zones
would not start: kv-1 is unreachable

to apply the plan, run:
  kubectl scale kvcluster/kv --replicas=3
"
        );
        let idle = Preview { from: 3, to: 3, ..Preview::default() };
        assert_eq!(text(&idle), "from 3 to 3 shards\nnothing would move\n");
        assert!(text(&Preview { is_partial: true, ..idle }).contains("would move is unknown"));
    }
}
