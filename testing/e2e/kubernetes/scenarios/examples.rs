//! Shell. The API server accepts every manifest in `examples/`, and the small ones are also run.

use anyhow::ensure;

use crate::harness::cluster::{AVAILABLE_TIMEOUT, Cluster};
use crate::harness::namespace::scenario;
use crate::harness::settings::files_in;

/// Examples that get only a dry run, because they need object storage or a larger machine.
const NOT_RUN: [&str; 3] = ["backup.yaml", "production.yaml", "restore.yaml"];

#[test]
fn examples_are_accepted_and_run() -> anyhow::Result<()> {
    scenario("examples", |namespace| {
        for file in files_in("examples")? {
            let path = file.display().to_string();
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let apply = ["apply", "--validate=strict", "--filename", &path];
            namespace.kubectl.run(&[&apply[..], &["--dry-run=server"]].concat())?;
            if NOT_RUN.contains(&name.as_str()) {
                println!("    {name}: accepted, but not run here");
                continue;
            }
            namespace.kubectl.run(&apply)?;
            for resource in namespace.kubectl.list(&["kvclusters"])? {
                let name = crate::harness::pod::name(&resource).to_owned();
                let cluster = Cluster::existing(namespace, &name);
                cluster.wait_condition("Available", "True", AVAILABLE_TIMEOUT)?;
                require_access(&cluster)?;
            }
            namespace.kubectl.run(&["delete", "--filename", &path, "--timeout=90s"])?;
        }
        Ok(())
    })
}

/// Checks that clients can connect, and that a password is enforced if the cluster has one.
fn require_access(cluster: &Cluster) -> anyhow::Result<()> {
    let auth = cluster.get()?["spec"]["auth"].clone();
    if auth.is_null() {
        return cluster.require_replies(&[("SET a 1", "OK"), ("GET a", "1")]);
    }
    let refused = cluster.redis(&["GET a", "AUTH wrong", "GET a"])?;
    ensure!(refused.iter().all(|text| text.starts_with('-')), "without a password: {refused:?}");
    let generated = format!("{}-auth", cluster.name);
    let secret = auth["existingSecret"].as_str().unwrap_or(&generated);
    let template = "--template={{ .data.password | base64decode }}";
    let password = cluster.kubectl.run(&["get", "secret", secret, template])?;
    ensure!(password.len() >= 16, "the password has only {} characters", password.len());
    let auth = format!("AUTH {password}");
    cluster.require_replies(&[(&auth, "OK"), ("SET a 1", "OK"), ("GET a", "1")])
}
