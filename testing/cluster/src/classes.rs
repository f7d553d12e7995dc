//! Pure. The storage classes of the test cluster.

use serde_json::{Value, json};

use crate::layout::{Node, ZONE_LABEL};

/// The name of the volume provisioner.
pub(crate) const PROVISIONER: &str = "ringkv.test/host-path";

const DEFAULT: Class = Class { name: "standard", medium: Medium::Disk, topology: Topology::Any };
/// Like the volumes of kind.
pub(crate) const LOCAL: Class =
    Class { name: "local", medium: Medium::SharedTmpfs, topology: Topology::Node };
pub(crate) const CLASSES: [Class; 5] = [
    DEFAULT,
    LOCAL,
    Class { name: "memory", medium: Medium::SharedTmpfs, topology: Topology::Any },
    Class { name: "sized", medium: Medium::SizedTmpfs, topology: Topology::Any },
    // Like the network disks of a cloud.
    Class { name: "zonal", medium: Medium::SizedTmpfs, topology: Topology::Zone },
];

/// A storage class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) name: &'static str,
    pub(crate) medium: Medium,
    topology: Topology,
}

/// Where the data of a volume is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Medium {
    /// On the machine's disk, where other tests can stall writes and cause failovers.
    Disk,
    /// In one tmpfs for the whole class.
    SharedTmpfs,
    /// In a tmpfs that has the volume's requested size.
    SizedTmpfs,
}

/// Which nodes can mount a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Topology {
    Any,
    Zone,
    Node,
}

impl Class {
    pub(crate) fn named(name: &str) -> Option<Self> {
        CLASSES.into_iter().find(|class| class.name == name)
    }

    /// The label and value that a node needs to mount a volume that was provisioned for `node`.
    pub(crate) fn required_label(self, node: Node) -> Option<(&'static str, String)> {
        match self.topology {
            Topology::Any => None,
            Topology::Zone => Some((ZONE_LABEL, node.zone())),
            Topology::Node => Some(("kubernetes.io/hostname", node.name())),
        }
    }
}

/// Returns the manifest of all classes.
pub(crate) fn manifest() -> Value {
    let items = CLASSES.map(|class| {
        let is_default = (class == DEFAULT).to_string();
        json!({
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {
                "name": class.name,
                "annotations": { "storageclass.kubernetes.io/is-default-class": is_default },
            },
            "provisioner": PROVISIONER,
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": class.medium != Medium::SharedTmpfs,
        })
    });
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}
