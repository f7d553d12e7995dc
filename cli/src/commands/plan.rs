//! Shell. `ringkv plan`: previews the data that scaling or balancing would move.

use clap::Args;
use rebalance::{Preview, PreviewShard};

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
    /// oversized_slots and refused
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
    let plan: Preview =
        block_on(async { ClusterClient::from_options(&args.cluster)?.get(&path).await })?;
    Terminal::print_document(args.json, &plan, text);
    Ok(())
}

/// The request for a preview of this number of shards, or else of a balance.
pub(crate) fn path(shards: Option<u16>) -> String {
    shards.map_or_else(|| "/plan?balance=true".to_owned(), |it| format!("/plan?replicas={it}"))
}

/// Renders a plan, ending with the command that applies it, if it has one.
pub(crate) fn text(plan: &Preview) -> String {
    let names = [("add", &plan.joining), ("remove", &plan.leaving)];
    let mut text = humanize::shard_change(plan.from, plan.to, names);
    if plan.moves.is_empty() {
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
            "total: {}, {}\n",
            humanize::plural(plan.keys, "key"),
            humanize::bytes(plan.bytes),
        ));
    }
    if plan.shards.iter().any(|shard| shard.bytes_before > 0) {
        text.push_str(&format!("\n{}", shard_table(&plan.shards)));
    }
    text.push_str(&oversized_slots(&plan.oversized_slots));
    for refusal in &plan.refused {
        text.push_str(&format!("would not start: {refusal}\n"));
    }
    if let Some(command) = &plan.command {
        text.push_str(&format!("\nto apply the plan, run:\n  {command}\n"));
    }
    text
}

/// Renders each shard before and after the change, with its load if that was considered.
fn shard_table(shards: &[PreviewShard]) -> String {
    let mut header = vec!["shard", "size before", "size after"];
    if shards.iter().any(|shard| shard.commands_per_second_before > 0) {
        header.extend(["commands/s before", "commands/s after"]);
    }
    let row = |shard: &PreviewShard| {
        let sizes = [shard.bytes_before, shard.bytes_after].map(humanize::bytes);
        let loads = [shard.commands_per_second_before, shard.commands_per_second_after];
        let cells = [shard.name.clone()].into_iter().chain(sizes).chain(loads.map(humanize::count));
        cells.take(header.len()).collect()
    };
    humanize::table(&header, &shards.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use rebalance::{Preview, PreviewMove, PreviewShard};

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
            shards: vec![PreviewShard {
                name: "kv-0".into(),
                bytes_before: 307_200,
                bytes_after: 204_800,
                ..PreviewShard::default()
            }],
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

total: 1,024 keys, 100.0 KiB

shard  size before  size after
kv-0     300.0 KiB   200.0 KiB
would not start: kv-1 is unreachable

to apply the plan, run:
  kubectl scale kvcluster/kv --replicas=3
"
        );
        let idle = Preview { from: 3, to: 3, ..Preview::default() };
        assert_eq!(text(&idle), "from 3 to 3 shards\nnothing would move\n");
    }
}
