//! Shell. `ringkv ring`: shows how evenly the hash ring and the keys are spread over the shards.

use clap::Args;
use rebalance::{ShardStatus, Status};
use ring::{Distribution, Placement, Ring, RingDocument, ShardShare};

use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::{ClusterOptions, placement, shard_count, virtual_nodes};
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Show how evenly keys are spread over the shards
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RingArgs {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Simulate a ring with this many shards instead of querying a cluster
    #[arg(long = "shards", value_name = "N")]
    #[arg(value_parser = shard_count())]
    nodes: Option<u16>,
    /// Number of keys to simulate, named key-0, key-1 and so on
    #[arg(long, value_name = "N", default_value_t = 10_000, requires = "nodes")]
    keys: u64,
    /// Token placement to simulate: balanced or classic
    #[arg(long, default_value = "balanced", requires = "nodes", value_parser = placement)]
    placement: Placement,
    /// Number of tokens (virtual nodes) per simulated shard
    #[arg(long, value_name = "N", default_value_t = 100, requires = "nodes")]
    #[arg(value_parser = virtual_nodes())]
    virtual_nodes: u16,
    /// Print JSON with the fields servers (name, arc_share, keys), max_over_mean and
    /// keys_max_over_mean
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv ring                                        show the running cluster
  ringkv ring --shards 5 --keys 10000                simulate five shards
  ringkv ring --shards 5 --placement classic --json  simulate plain MD5 tokens and print JSON";

pub(crate) fn run(args: &RingArgs) -> Result<(), Failure> {
    let distribution = match args.nodes {
        Some(n_shards) => {
            let ring = simulated_ring(n_shards, args.placement, args.virtual_nodes)?;
            Distribution::of(&ring, args.keys)
        }
        None => block_on(async {
            let status: Status = ClusterClient::from_options(&args.cluster)?.get("/status").await?;
            distribution(&status)
        })?,
    };
    Terminal::print_document(args.json, &distribution, text);
    Ok(())
}

/// Builds the ring of a new cluster with `n_shards` shards, not of one that was scaled to that
/// size.
fn simulated_ring(
    n_shards: u16,
    placement: Placement,
    virtual_nodes: u16,
) -> Result<Ring, Failure> {
    let names: Vec<String> = (0..n_shards).map(|index| format!("kv-{index}")).collect();
    let dummy_id = "0".repeat(32);
    let members = names.iter().map(|name| (name.as_str(), dummy_id.as_str()));
    let document = RingDocument::bootstrap(&dummy_id, placement, virtual_nodes, members);
    document.and_then(|document| Ring::from_document(&document)).map_err(Failure::usage)
}

/// The current distribution of the ring and the keys in a running cluster. It fails unless every
/// shard has been counted, because each figure depends on all of them.
fn distribution(status: &Status) -> Result<Distribution, Failure> {
    let mut shards = Vec::new();
    for ShardStatus { name, ring_share, count, .. } in &status.shards {
        let unknown = || format!("the keys of {name} are not known; try again when it is ready");
        let keys = count.ok_or_else(|| Failure::unavailable(unknown()))?.keys;
        shards.push(ShardShare { name: name.clone(), ring_share: *ring_share, keys });
    }
    Ok(Distribution {
        max_over_mean: max_over_mean(shards.iter().map(|shard| shard.ring_share)),
        keys_max_over_mean: max_over_mean(shards.iter().map(|shard| shard.keys as f64)),
        shards,
    })
}

fn max_over_mean(values: impl ExactSizeIterator<Item = f64> + Clone) -> f64 {
    let (count, sum) = (values.len(), values.clone().sum::<f64>());
    if sum == 0.0 { 0.0 } else { values.fold(0.0, f64::max) * count as f64 / sum }
}

fn text(distribution: &Distribution) -> String {
    let rows: Vec<Vec<String>> = distribution
        .shards
        .iter()
        .map(|shard| {
            vec![
                shard.name.clone(),
                humanize::percent(shard.ring_share),
                humanize::count(shard.keys),
            ]
        })
        .collect();
    format!(
        "{}\nmax/mean  {:.4} of the ring, {:.4} of the keys\n",
        humanize::table(&["shard", "ring share", "keys"], &rows),
        distribution.max_over_mean,
        distribution.keys_max_over_mean,
    )
}
