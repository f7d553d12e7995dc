//! Pure. The command line of `cargo xtask cluster`.

use std::path::PathBuf;

use clap::{Parser, Subcommand, value_parser};

use crate::layout::MAX_NODES;

pub(crate) const DEFAULT_NODES: u8 = 6;

/// Run a multi-node Kubernetes cluster on this machine
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
pub struct Arguments {
    #[command(subcommand)]
    pub(crate) action: Action,
    /// The cluster's directory [default: target/cluster]
    #[arg(long = "dir", value_name = "DIRECTORY", global = true)]
    pub(crate) directory: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Action {
    /// Start the cluster, with its nodes spread over three zones
    Up {
        #[arg(long, value_name = "N", default_value_t = DEFAULT_NODES)]
        #[arg(value_parser = value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
        nodes: u8,
    },
    /// Stop the cluster and remove everything it created
    Down,
    /// Show the cluster's processes and nodes
    Status,
    /// Run the volume provisioner (`up` starts it in the background)
    #[command(hide = true)]
    ProvideVolumes,
    /// Stop a control plane without nodes
    #[command(hide = true)]
    StopControlPlane,
    /// Load container images (Docker archives) into every node
    LoadImage {
        #[arg(required = true)]
        archives: Vec<PathBuf>,
    },
    /// Disconnect a node from the network
    Disconnect { node: String },
    /// Reconnect a node to the network
    Connect { node: String },
    /// Kill a node and disconnect it; `control-plane` selects the API server
    PowerOff { machine: String },
    /// Restart a node, or add the spare (node7 in a six-node cluster)
    PowerOn { machine: String },
    /// Remove a node permanently: power it off, delete its Node and wipe its `local` volumes
    Remove { node: String },
}
