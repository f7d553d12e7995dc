//! Shell. Runs the Kubernetes walkthrough of the README and the manual on a cluster without an
//! operator, and checks that clusters survive uninstalling the operator.

use std::fs;

use anyhow::ensure;
use e2e::transcript::steps;

use super::isolation::require_crd;
use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::settings::root;
use crate::harness::{operator, story};

const GUIDE: &str = "docs/start/getting-started.md";
const HEADING: &str = "## On Kubernetes";

#[test]
fn the_readme_is_true_word_for_word() -> anyhow::Result<()> {
    exclusive_scenario("walkthrough", |namespace| {
        let guide = fs::read_to_string(root().join(GUIDE))?;
        require_readme_is_prefix_of(&guide)?;
        // The developer's own Redis may listen on the default port, and must not get these keys.
        let port = testkit::free_port()?;
        let guide = guide.replace("service/demo 6379", &format!("service/demo {port}:6379"));
        let guide = guide.replace("redis-cli ", &format!("redis-cli -p {port} "));
        let steps = steps(&guide, HEADING);
        // The guide installs a release of the same name, which adopts the existing CRD.
        operator::uninstall(namespace.settings)?;
        story::run_steps(namespace.settings, &steps, &namespace.name)?;
        require_crd(namespace)?;
        let status = operator::is_installed(namespace.settings)?;
        ensure!(!status, "{GUIDE} does not uninstall the operator");
        println!("    {} commands", steps.len());
        operator::ensure(namespace.settings)
    })
}

/// The README shows the first steps of the guide, so one run checks both.
fn require_readme_is_prefix_of(guide: &str) -> anyhow::Result<()> {
    let transcript = |page: &str| -> Vec<_> {
        steps(page, HEADING).into_iter().map(|step| (step.command, step.output)).collect()
    };
    let readme = transcript(&fs::read_to_string(root().join("README.md"))?);
    ensure!(!readme.is_empty(), "the README shows no command under {HEADING:?}");
    ensure!(transcript(guide).starts_with(&readme), "{GUIDE} must start with the README's steps");
    Ok(())
}

#[test]
fn uninstalling_the_operator_leaves_clusters_and_data() -> anyhow::Result<()> {
    exclusive_scenario("uninstall", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(2))?;
        cluster.require_replies(&[("SET a 1", "OK")])?;
        let pods = cluster.pods("node")?.len();
        operator::uninstall(namespace.settings)?;
        require_crd(namespace)?;
        cluster.scale(3)?;
        cluster.require_replies(&[("GET a", "1"), ("SET b 2", "OK")])?;
        ensure!(cluster.pods("node")?.len() == pods, "pods changed without an operator");
        operator::ensure(namespace.settings)?;
        cluster.wait_settled(3)?;
        cluster.require_replies(&[("GET a", "1"), ("GET b", "2")])
    })
}
