//! Shell. `kubectl ringkv plan`: previews scaling, and prints the command that carries it out.

use clap::Args;
use rebalance::Preview;

use super::OutputOptions;
use super::cluster::Target;
use super::kubectl::KubectlOptions;
use super::login::LoginOptions;
use super::routers::Routers;
use crate::failure::Failure;
use crate::options::shard_count;

/// Preview the data that scaling would move
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PlanArgs {
    #[command(flatten)]
    target: Target,
    /// Desired number of shards, as for `kubectl scale`
    #[arg(long, visible_alias = "shards", value_name = "N", value_parser = shard_count())]
    replicas: u16,
    #[command(flatten)]
    output: OutputOptions,
    #[command(flatten)]
    login: LoginOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv plan --replicas 5
  kubectl ringkv plan orders --replicas 2 -o json | jq .bytes";

pub(super) async fn run(args: &PlanArgs, options: KubectlOptions) -> Result<(), Failure> {
    let cluster = args.target.find(options).await?;
    let routers = Routers::new(&cluster, &args.login).await?;
    let mut plan: Preview = routers.get(&format!("/plan?replicas={}", args.replicas)).await?;
    // The router's own command lacks the context.
    let scale = format!("scale kvcluster/{} --replicas={}", cluster.name(), args.replicas);
    plan.command = Some(cluster.kubectl.command_line(&scale));
    args.output.print(&plan, crate::commands::plan::text(&plan))
}
