//! Shell. `ringkv plan`: previews the data that scaling would move, without changing anything.

use clap::Args;
use rebalance::Preview;

use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::{ClusterOptions, DesiredShards};
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Preview the data that scaling would move
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    shards: DesiredShards,
    /// Print JSON with the fields from, to, joining, leaving, moves, keys, bytes and refused
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv plan 5
  ringkv plan --shards 2 --json | jq .keys";

pub(crate) fn run(args: &PlanArgs) -> Result<(), Failure> {
    let path = format!("/plan?replicas={}", args.shards.get());
    let plan: Preview =
        block_on(async { ClusterClient::from_options(&args.cluster)?.get(&path).await })?;
    Terminal::print_document(args.json, &plan, text);
    Ok(())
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
    for refusal in &plan.refused {
        text.push_str(&format!("would not start: {refusal}\n"));
    }
    if let Some(command) = &plan.command {
        text.push_str(&format!("\nto apply the plan, run:\n  {command}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use rebalance::{Preview, PreviewMove};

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
would not start: kv-1 is unreachable

to apply the plan, run:
  kubectl scale kvcluster/kv --replicas=3
"
        );
        let idle = Preview { from: 3, to: 3, ..Preview::default() };
        assert_eq!(text(&idle), "from 3 to 3 shards\nnothing would move\n");
    }
}
