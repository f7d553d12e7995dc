//! Shell. Installs the Debian packages that the cluster and its tests need.

use stages::packages;

/// Required files, each with the package that provides it.
const FILES: [(&str, &str); 14] = [
    ("/usr/bin/containerd", "containerd"),
    ("/usr/bin/curl", "curl"),
    ("/usr/bin/etcd", "etcd-server"),
    ("/usr/bin/nsenter", "util-linux"),
    ("/usr/bin/openssl", "openssl"),
    ("/usr/bin/redis-cli", "redis-tools"),
    // containerd uses socat for port forwarding.
    ("/usr/bin/socat", "socat"),
    ("/usr/bin/tcpdump", "tcpdump"),
    ("/usr/lib/cni/bridge", "containernetworking-plugins"),
    ("/usr/sbin/conntrack", "conntrack"),
    ("/usr/sbin/ip", "iproute2"),
    ("/usr/sbin/iptables", "iptables"),
    ("/usr/sbin/runc", "runc"),
    ("/bin/tar", "tar"),
];

/// The packages that a control plane without nodes needs.
const WITHOUT_NODES: [&str; 2] = ["etcd-server", "openssl"];

/// Installs missing packages.
pub(crate) fn ensure_installed(may_install: bool) -> anyhow::Result<()> {
    packages::ensure_installed(&FILES, may_install)
}

/// Installs the missing packages for a control plane without nodes.
pub(crate) fn ensure_installed_without_nodes(may_install: bool) -> anyhow::Result<()> {
    let files = FILES.into_iter().filter(|(_, package)| WITHOUT_NODES.contains(package));
    packages::ensure_installed(&files.collect::<Vec<_>>(), may_install)
}
