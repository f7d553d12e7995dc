//! Shell. Runs the README's Kubernetes section on a cluster without an operator, and
//! checks that clusters survive uninstalling the operator.

use std::fs;

use anyhow::ensure;
use e2e::transcript::steps;

use super::isolation::require_crd;
use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::settings::root;
use crate::harness::{operator, story};

const HEADING: &str = "## On Kubernetes";

#[test]
fn the_readme_is_true_word_for_word() -> anyhow::Result<()> {
    exclusive_scenario("walkthrough", |namespace| {
        let readme = fs::read_to_string(root().join("README.md"))?;
        // The developer's own Redis may listen on the default port, and must not get these keys.
        let port = testkit::free_port()?;
        let readme = readme.replace("service/demo 6379", &format!("service/demo {port}:6379"));
        let readme = readme.replace("redis-cli ", &format!("redis-cli -p {port} "));
        let steps = steps(&readme, HEADING);
        ensure!(!steps.is_empty(), "the README shows no command under {HEADING:?}");
        // The README installs a release of the same name, which adopts the existing CRD.
        operator::uninstall(namespace.settings)?;
        story::run_steps(namespace.settings, &steps, &namespace.name)?;
        require_crd(namespace)?;
        let status = operator::is_installed(namespace.settings)?;
        ensure!(!status, "the README does not uninstall the operator");
        println!("    {} commands", steps.len());
        operator::ensure(namespace.settings)
    })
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
