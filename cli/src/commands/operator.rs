//! Shell. `ringkv operator`: runs the operator, which reconciles KvCluster resources.

use std::net::SocketAddr;
use std::num::NonZeroUsize;

use ::operator::Config;
use clap::Args;

use crate::failure::Failure;
use crate::options::address;
use crate::output::logging::{self, LogOptions};

/// Run the Kubernetes operator
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct OperatorArgs {
    /// Container image for storage pods and routers, unless the KvCluster sets its own
    #[arg(long)]
    image: String,
    /// Namespace to watch; can be repeated [default: all namespaces]
    #[arg(long = "namespace", value_name = "NAME")]
    namespaces: Vec<String>,
    /// Listen address for health checks and metrics
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8080")]
    #[arg(value_parser = address::socket)]
    http: SocketAddr,
    /// Identity for leader election [default: $POD_NAME or ringkv-operator]
    #[arg(long, value_name = "NAME")]
    identity: Option<String>,
    /// Namespace of the leader election Lease [default: $POD_NAMESPACE or default]
    #[arg(long, value_name = "NAME")]
    own_namespace: Option<String>,
    /// How many clusters may roll to a new --image at a time
    #[arg(long, value_name = "COUNT", default_value = "1")]
    max_concurrent_upgrades: NonZeroUsize,
    #[command(flatten)]
    pub(crate) log: LogOptions,
}

const EXAMPLES: &str = "\
Examples:
  ringkv operator --image ghcr.io/ringkv/ringkv:0.6.0
  ringkv operator --image ringkv:dev --namespace team-a --namespace team-b --http 0.0.0.0:8080

Outside a pod, the operator uses KUBECONFIG and needs network access to the pods it manages.";

/// The log filter that applies if `RUST_LOG` is not set.
const LOG_FILTER: &str = "info,kube_client=warn,kube_runtime=warn,hyper=warn";

pub(crate) fn run(args: OperatorArgs) -> Result<(), Failure> {
    logging::start(LOG_FILTER, args.log)?;
    let resolve = |option: Option<String>, variable, default: &str| {
        let from_pod = || std::env::var(variable).ok().filter(|value| !value.is_empty());
        option.or_else(from_pod).unwrap_or_else(|| default.to_owned())
    };
    let config = Config {
        image: args.image,
        namespaces: args.namespaces,
        http_address: args.http,
        identity: resolve(args.identity, "POD_NAME", "ringkv-operator"),
        own_namespace: resolve(args.own_namespace, "POD_NAMESPACE", "default"),
        max_concurrent_upgrades: args.max_concurrent_upgrades.get(),
    };
    ::operator::run(config).map_err(Failure::from_process)
}
