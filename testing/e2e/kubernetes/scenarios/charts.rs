//! Shell. Tests of the Helm charts: linting, rendering each set of values, upgrades from earlier
//! releases, `helm test`, and the Argo CD health check.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use stages::processes::output_of;

use crate::harness::cluster::Cluster;
use crate::harness::helm::helm;
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::pod::has_condition;
use crate::harness::settings::{files_in, root};

const CHARTS: [&str; 2] = ["ringkv", "kvcluster"];
/// The commits of earlier releases, whose operator Deployment has the strategy `Recreate`.
const RELEASES: [&str; 2] = ["dfd6aa0", "6987668"];
/// Marks manifests that need the Prometheus operator's CRDs.
const MONITORING: &str = "apiVersion: monitoring.coreos.com/";

#[test]
fn charts_are_clean_and_render_valid_manifests() -> anyhow::Result<()> {
    scenario("charts", |namespace| {
        for chart in CHARTS {
            let path = format!("charts/{chart}");
            helm(namespace.settings, &["lint", "--strict", &path])?;
            let sets = files_in(&format!("{path}/ci"))?;
            for values in &sets {
                let values = values.display().to_string();
                helm(namespace.settings, &["lint", "--strict", &path, "--values", &values])?;
                require_accepted(namespace, &path, &values)?;
            }
            println!("    {chart}: {} sets of values", sets.len());
        }
        Ok(())
    })
}

#[test]
fn the_cluster_chart_states_only_the_choices_in_its_values() -> anyhow::Result<()> {
    scenario("chart-choices", |namespace| {
        let render = |values: &str| -> anyhow::Result<Value> {
            let (only, set) = ("--show-only=templates/kvcluster.yaml", format!("--set={values}"));
            let text = helm(namespace.settings, &["template", "charts/kvcluster", only, &set])?;
            Ok(serde_saphyr::from_str(&text)?)
        };
        let unset = render("replicas=3")?;
        ensure!(unset["apiVersion"] == "ringkv.dev/v1alpha1", "0.5.0's CRD lacks this version");
        for (values, field, expected) in [
            ("auth.enabled=true", "/spec/auth", json!({})),
            ("auth.existingSecret=mine", "/spec/auth", json!({ "existingSecret": "mine" })),
            ("auth.enabled=false", "/spec/allowAnonymous", json!(true)),
            ("allowAnonymous=true", "/spec/allowAnonymous", json!(true)),
            ("copies=1", "/spec/copies", json!(1)),
            ("copies=3", "/spec/copies", json!(3)),
            ("node.leases=false", "/spec/node/leases", json!(false)),
            ("router.privateChannels=false", "/spec/router/privateChannels", json!(false)),
            ("router.privateChannels=true", "/spec/router/privateChannels", json!(true)),
            ("router.pipelineOrder=strict", "/spec/router/pipelineOrder", json!("strict")),
            ("router.pipelineOrder=per-key", "/spec/router/pipelineOrder", json!("per-key")),
            ("maxValueBytes=32Mi", "/spec/maxValueBytes", json!("32Mi")),
        ] {
            ensure!(unset.pointer(field).is_none(), "{field} is rendered by default");
            let rendered = render(values)?;
            ensure!(rendered.pointer(field) == Some(&expected), "{values} renders {rendered}");
        }
        for login in ["auth.existingSecret=mine", "auth.usersSecret=mine"] {
            let rendered = render(&format!("auth.enabled=false,{login}"));
            let is_refused = rendered.is_err_and(|it| it.to_string().contains("auth.enabled"));
            ensure!(is_refused, "{login} renders a cluster without a password");
        }
        Ok(())
    })
}

#[test]
fn names_that_look_like_numbers_or_booleans_stay_strings() -> anyhow::Result<()> {
    scenario("chart-names", |namespace| {
        for (chart, values, more) in [
            ("ringkv", "everything", "--set=watchNamespaces={n},crds.enabled=false"),
            ("kvcluster", "autoscaling", "--set=auth.existingSecret=y"),
        ] {
            let path = format!("charts/{chart}");
            let values = format!("--values={path}/ci/{values}-values.yaml");
            let arguments = ["template", "n", &path, "--namespace=1234", &values, more];
            let text = helm(namespace.settings, &arguments)?;
            let is_bare =
                |line: &&str| [": n", ": y", ": 1234"].iter().any(|it| line.ends_with(it));
            let bare = Vec::from_iter(text.lines().filter(is_bare));
            ensure!(bare.is_empty() && text.contains(r#"namespace: "1234""#), "{chart}: {bare:?}");
        }
        Ok(())
    })
}

#[test]
fn a_cluster_installed_by_the_chart_passes_helm_test() -> anyhow::Result<()> {
    scenario("kvcluster-chart", |namespace| {
        let settings = namespace.settings;
        let release = ["demo", "charts/kvcluster", "--namespace", &namespace.name];
        let values = ["--values", "charts/kvcluster/ci/small-values.yaml"];
        let image = format!("tests.image={}", settings.image);
        let set = ["--set", &image];
        let wait = ["--wait", "--timeout=2m"];
        helm(settings, &[&["install"], &release[..], &values, &set, &wait].concat())?;
        let cluster = Cluster::existing(namespace, "demo");
        let installed = cluster.get()?;
        ensure!(has_condition(&installed, "Ready", "True"), "after --wait: {installed}");
        require_argo_cd_health(&cluster, &installed)?;
        helm(settings, &["test", "demo", "--namespace", &namespace.name, "--timeout=3m"])?;
        // An upgrade must preserve fields that another manager set and the values omit.
        cluster.patch_spec(&json!({ "paused": true }))?;
        helm(settings, &[&["upgrade", "--set=replicas=2"], &release[..], &values, &set].concat())?;
        let spec = &cluster.get()?["spec"];
        ensure!(spec["paused"] == true && spec["replicas"] == 2, "after the upgrade: {spec}");
        cluster.patch_spec(&json!({ "paused": false }))?;
        cluster.wait_settled(2)?;
        helm(settings, &["uninstall", "demo", "--namespace", &namespace.name, "--wait"])?;
        cluster.wait_pvcs(0..0)
    })
}

#[test]
fn helm_test_passes_with_tls_and_a_password() -> anyhow::Result<()> {
    scenario("tls-chart", |namespace| {
        let Namespace { settings, name, .. } = namespace;
        let run = |words: &[&str]| helm(settings, &[words, &["--namespace", name]].concat());
        let values = "--values=charts/kvcluster/ci/tls-values.yaml";
        let image = format!("--set=tests.image={}", settings.image);
        run(&["install", "demo", "charts/kvcluster", values, &image, "--wait", "--timeout=2m"])?;
        let cluster = Cluster::existing(namespace, "demo");
        cluster.wait_settled(1)?;
        cluster.wait_tls("Required")?;
        run(&["test", "demo", "--timeout=3m"]).map(drop)
    })
}

#[test]
fn the_operator_chart_upgrades_from_earlier_releases() -> anyhow::Result<()> {
    scenario("chart-upgrade", |namespace| {
        let Namespace { settings, name, kubectl, .. } = namespace;
        let (repository, tag) = settings.image.rsplit_once(':').context("the image has no tag")?;
        let image = format!("--set-string=image.repository={repository},image.tag={tag}");
        // Install nothing cluster-scoped, because the shared operator owns those objects.
        let values = format!(
            "--set=watchNamespaces={{{name}}},crds.enabled=false,admissionPolicy.enabled=false"
        );
        let run = |words: &[&str]| helm(settings, &[words, &["--namespace", name]].concat());
        let directory = tempfile::tempdir()?;
        for commit in RELEASES {
            let old = directory.path().join(format!("{commit}.tgz")).display().to_string();
            let mut git = Command::new("git");
            git.args(["archive", "--prefix=ringkv/", "--output", &old]);
            output_of(git.arg(format!("{commit}:charts/ringkv")).current_dir(root()))?;
            // Without server-side apply, Helm 4 patches objects as Helm 3 does.
            for apply in ["--server-side=true", "--server-side=false"] {
                run(&["install", "ringkv", &old, &image, &values, apply])?;
                run(&["upgrade", "ringkv", "charts/ringkv", "--reuse-values", apply])?;
                let strategy = &kubectl.get(&["deployment", "ringkv"])?["spec"]["strategy"];
                ensure!(strategy["rollingUpdate"]["maxSurge"] == 0, "{commit} {apply}: {strategy}");
                kubectl.run(&["rollout", "status", "deployment/ringkv", "--timeout=3m"])?;
                run(&["uninstall", "ringkv", "--wait"])?;
            }
        }
        Ok(())
    })
}

/// Tests the Argo CD health check on a ready resource and on synthetic ones.
fn require_argo_cd_health(cluster: &Cluster, ready_resource: &Value) -> anyhow::Result<()> {
    let status = |generation: i64, conditions: &[[&str; 3]]| {
        let conditions = conditions.iter().map(|[kind, status, reason]| {
            json!({ "type": kind, "status": status, "reason": reason, "message": "" })
        });
        json!({ "observedGeneration": generation, "conditions": conditions.collect::<Value>() })
    };
    let (ready, unready) = (["Ready", "True", "Running"], ["Ready", "False", "Scaling"]);
    let shared = ["Degraded", "True", "SharedMachine"];
    let unavailable = ["Degraded", "True", "ServersUnavailable"];
    let cases = [
        (json!({ "observedGeneration": -1 }), "Progressing"),
        (status(1, &[ready]), "Progressing"),
        (status(2, &[ready]), "Healthy"),
        (status(2, &[ready, shared]), "Healthy"),
        (status(2, &[unready, shared]), "Progressing"),
        (status(2, &[unready, ["Degraded", "False", "Running"]]), "Progressing"),
        (status(2, &[unready, unavailable]), "Degraded"),
        (status(2, &[unready, unavailable, ["Progressing", "True", "Rolling"]]), "Progressing"),
        (status(2, &[unready, ["Stalled", "True", "InvalidSpec"]]), "Degraded"),
        (status(2, &[["Ready", "False", "Paused"]]), "Suspended"),
        (status(2, &[["Ready", "False", "Hibernated"]]), "Suspended"),
    ];
    let cases = cases.map(|(status, health)| {
        (json!({ "metadata": { "generation": 2 }, "status": status }), health)
    });
    let (resources, expected): (Vec<_>, Vec<_>) =
        cases.into_iter().chain([(ready_resource.clone(), "Healthy")]).unzip();
    let found = cluster.argo_cd_health(&resources)?;
    ensure!(found == expected, "expected {expected:?}, but found {found:?}");
    Ok(())
}

/// Checks that the API server accepts everything that the chart renders for these values.
fn require_accepted(namespace: &Namespace, path: &str, values: &str) -> anyhow::Result<()> {
    let arguments = ["template", "demo", path, "--namespace", &namespace.name, "--values", values];
    let rendered = helm(namespace.settings, &arguments)?;
    let documents = rendered.split("\n---\n").filter(|text| !text.contains(MONITORING));
    let documents: Vec<&str> = documents.collect();
    let apply = [
        "apply",
        "--server-side",
        "--force-conflicts",
        "--dry-run=server",
        "--validate=strict",
        "--filename=-",
    ];
    let text = documents.join("\n---\n");
    if !text.contains("kind: ") {
        return Ok(());
    }
    // The values may put Roles into other namespaces, so do not pass `--namespace`.
    let kubectl = crate::harness::kubectl::Kubectl::cluster(namespace.settings);
    kubectl.feed(&apply, Some(&text)).map(drop).with_context(|| values.to_owned())
}
