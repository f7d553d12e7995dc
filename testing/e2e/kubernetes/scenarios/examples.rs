//! Shell. The API server accepts every manifest in `examples/`, and the small ones are also run.

use anyhow::{Context, ensure};

use crate::harness::cluster::{AVAILABLE_TIMEOUT, Cluster};
use crate::harness::namespace::scenario;
use crate::harness::secrets;
use crate::harness::settings::files_in;

/// Examples that get only a dry run, because they need object storage, cert-manager, a load
/// balancer or a larger machine. production.yaml has a scenario of its own.
const NOT_RUN: [&str; 5] =
    ["backup.yaml", "cert-manager.yaml", "platform.yaml", "production.yaml", "restore.yaml"];
const CERT_MANAGER: &str = "apiVersion: cert-manager.io/";

#[test]
fn examples_are_accepted_and_run() -> anyhow::Result<()> {
    scenario("examples", |namespace| {
        for file in files_in("examples")?.into_iter().filter(|path| path.is_file()) {
            let path = file.display().to_string();
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let text = without_cert_manager(&std::fs::read_to_string(&file)?);
            let dry_run = ["apply", "--validate=strict", "--dry-run=server", "--filename=-"];
            namespace.kubectl.feed(&dry_run, Some(&text)).with_context(|| name.clone())?;
            if NOT_RUN.contains(&name.as_str()) {
                println!("    {name}: accepted, but not run here");
                continue;
            }
            namespace.kubectl.run(&["apply", "--filename", &path])?;
            for resource in namespace.kubectl.list(&["kvclusters"])? {
                let name = crate::harness::pod::name(&resource).to_owned();
                let cluster = Cluster::existing(namespace, &name);
                cluster.wait_condition("Available", "True", AVAILABLE_TIMEOUT)?;
                require_access(&cluster)?;
            }
            namespace.kubectl.run(&["delete", "--filename", &path, "--timeout=3m"])?;
        }
        Ok(())
    })
}

/// Returns the documents of an example, except those that need cert-manager's CRDs.
fn without_cert_manager(example: &str) -> String {
    let documents = example.split("\n---\n").filter(|text| !text.contains(CERT_MANAGER));
    documents.collect::<Vec<_>>().join("\n---\n")
}

/// Checks that clients can connect, with TLS if the cluster has it, and that a password is enforced
/// if the cluster has one.
fn require_access(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = cluster.get()?["spec"].clone();
    let ca = spec["tls"].is_object().then(|| cluster.client_ca()).transpose()?;
    let mut commands = vec!["SET a 1".to_owned(), "GET a".to_owned()];
    if spec["allowAnonymous"] != true {
        let refused = cluster.redis_trusting(ca.as_deref(), &["GET a", "AUTH wrong", "GET a"])?;
        let is_refused = refused.iter().all(|text| text.starts_with('-'));
        ensure!(is_refused, "without a password: {refused:?}");
        let generated = format!("{}-auth", cluster.name);
        let secret = spec["auth"]["existingSecret"].as_str().unwrap_or(&generated);
        let password = secrets::text(&cluster.kubectl, secret, "password")?;
        ensure!(password.len() >= 16, "the password has only {} characters", password.len());
        commands.insert(0, format!("AUTH {password}"));
    }
    let replies = cluster.redis_trusting(ca.as_deref(), &commands)?;
    let is_served = replies
        .split_last()
        .is_some_and(|(value, others)| value == "1" && others.iter().all(|reply| reply == "OK"));
    ensure!(is_served, "{}: {replies:?}", cluster.name);
    Ok(())
}
