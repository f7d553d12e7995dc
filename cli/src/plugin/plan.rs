//! Shell. `kubectl ringkv plan`: previews scaling or balancing, and prints the command for it.

use clap::Args;
use rebalance::Preview;

use super::OutputOptions;
use super::cluster::Target;
use super::kubectl::KubectlOptions;
use super::login::LoginOptions;
use super::routers::Routers;
use crate::failure::Failure;
use crate::options::shard_count;

/// Preview the data that scaling or balancing would move
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PlanArgs {
    #[command(flatten)]
    target: Target,
    /// Desired number of shards, as for `kubectl scale`
    #[arg(long, visible_alias = "shards", value_name = "N", value_parser = shard_count())]
    #[arg(required_unless_present = "balance")]
    replicas: Option<u16>,
    /// Preview a balance of the present shards instead
    #[arg(long, conflicts_with = "replicas")]
    balance: bool,
    #[command(flatten)]
    output: OutputOptions,
    #[command(flatten)]
    login: LoginOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv plan --replicas 5
  kubectl ringkv plan --balance
  kubectl ringkv plan orders --replicas 2 -o json | jq .bytes";

pub(super) async fn run(args: &PlanArgs, options: KubectlOptions) -> Result<(), Failure> {
    let cluster = args.target.find(options).await?;
    let routers = Routers::new(&cluster, &args.login).await?;
    let mut plan: Preview = routers.get(&crate::commands::plan::path(args.replicas)).await?;
    // The router's own command lacks the context.
    let name = cluster.name();
    let change = match args.replicas {
        Some(replicas) => format!("scale kvcluster/{name} --replicas={replicas}"),
        None => format!("annotate --overwrite kvcluster/{name} {}=$(date +%s)", crd::BALANCE),
    };
    plan.command = Some(cluster.kubectl.command_line(&change));
    args.output.print(&plan, crate::commands::plan::text(&plan))
}
