//! Pure. The requirements for running a test cluster.

/// The requirements, in the order in which they are checked.
const REQUIREMENTS: [&str; 5] = [
    "Linux",
    "root, to create network namespaces and mounts",
    "Debian, to install etcd, containerd and other packages",
    "cgroups v1",
    "micromamba, which installs Kubernetes: \
     https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html",
];

/// Fails with the first unmet requirement.
pub(crate) fn check_requirements(has: [bool; REQUIREMENTS.len()]) -> anyhow::Result<()> {
    let missing = has.iter().zip(REQUIREMENTS).find(|(has_it, _)| !**has_it);
    missing.map_or(Ok(()), |(_, need)| anyhow::bail!("a test cluster needs {need}"))
}
