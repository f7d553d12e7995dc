//! Shell. Checks the alerts, the dashboard and the monitors as Helm renders them. These tests use
//! the Kubernetes tests' Helm, but no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{alerts, dashboard, items, promql, read, render, rule_file, targets, text, variables};
use crate::harness::kubectl::run;
use crate::harness::namespace::offline_scenario;

const TESTS: &str = include_str!("alerts.yaml");
/// The labels that scraping adds to the operator's metrics.
const OPERATOR_LABELS: [&str; 3] = ["namespace", "pod", "service"];
/// The labels that scraping adds to the metrics of routers and storage pods.
const POD_LABELS: [&str; 4] = ["namespace", "pod", "kvcluster", "component"];

#[test]
fn every_alert_fires_and_stays_silent_in_promtool() -> anyhow::Result<()> {
    offline_scenario(|settings| {
        let (directory, tests) = (tempfile::tempdir()?, serde_saphyr::from_str::<Value>(TESTS)?);
        std::fs::write(directory.path().join("tests.yaml"), TESTS)?;
        let cases = items(&tests["tests"]).flat_map(|test| items(&test["alert_rule_test"]));
        let tested: BTreeSet<(&str, bool)> = cases
            .map(|it| (text(&it["alertname"]), items(&it["exp_alerts"]).count() > 0))
            .collect();
        for namespaces in ["", ",watchNamespaces={shop,other}"] {
            let values =
                format!("prometheusRule.runbookUrl=https://example.com/runbook{namespaces}");
            let rules = rule_file(settings, &values)?;
            for name in alerts(&rules).map(|alert| text(&alert["alert"])) {
                ensure!(
                    tested.contains(&(name, true)),
                    "alerts.yaml has no case where {name} fires"
                );
                ensure!(
                    tested.contains(&(name, false)),
                    "alerts.yaml has no silent case of {name}"
                );
            }
            std::fs::write(directory.path().join("rules.yaml"), rules.to_string())?;
            let mut promtool = Command::new("promtool");
            promtool.args(["test", "rules", "tests.yaml"]).current_dir(directory.path());
            let outcome = run(&mut promtool, None)?;
            ensure!(outcome.succeeded, "{values}: {}{}", outcome.stdout, outcome.stderr);
        }
        Ok(())
    })
}

#[test]
fn every_alert_links_to_its_own_runbook() -> anyhow::Result<()> {
    offline_scenario(|settings| {
        let (rules, page) = (rule_file(settings, "")?, read("docs/troubleshooting.md")?);
        let mut names = BTreeSet::new();
        for alert in alerts(&rules) {
            let (name, url) = (text(&alert["alert"]), text(&alert["annotations"]["runbook_url"]));
            let ending = format!("/troubleshooting.md#{}", name.to_lowercase());
            ensure!(url.starts_with("https://") && url.ends_with(&ending), "{name} links to {url}");
            ensure!(names.insert(name), "two alerts are named {name}");
        }
        let headings = page.lines().filter_map(|line| line.strip_prefix("### "));
        let entries: BTreeSet<&str> = headings.filter(|it| it.starts_with("Ringkv")).collect();
        let unmatched: Vec<_> = names.symmetric_difference(&entries).collect();
        ensure!(unmatched.is_empty(), "these have only an alert or only a runbook: {unmatched:?}");
        Ok(())
    })
}

#[test]
fn queries_use_only_documented_metrics_and_labels() -> anyhow::Result<()> {
    offline_scenario(|settings| {
        let (page, dashboard) = (read("docs/reference/metrics.md")?, dashboard()?);
        let (known, rules) = (documented(&page), rule_file(settings, "watchNamespaces={shop}")?);
        for alert in alerts(&rules) {
            let annotations = alert["annotations"].to_string();
            let printed = promql::printed_labels(&annotations, "$labels.");
            require_known(&known, text(&alert["expr"]), printed)?;
        }
        for target in targets(&dashboard) {
            let printed = promql::printed_labels(text(&target["legendFormat"]), "{{");
            require_known(&known, text(&target["expr"]), printed)?;
        }
        for (_, selector, label) in variables(&dashboard)? {
            require_known(&known, selector, [label].into_iter())?;
        }
        Ok(())
    })
}

#[test]
fn the_monitors_and_the_dashboard_need_no_other_values() -> anyhow::Result<()> {
    offline_scenario(|settings| {
        // `helm upgrade --reuse-values` leaves newer values unset, as null does.
        let values = "podMonitor.enabled=true,podMonitor.interval=null,\
                  grafanaDashboard.enabled=true,grafanaDashboard.labels=null";
        let objects = render(settings, "monitoring.yaml", values)?;
        let of_kind = |kind: &'static str| objects.iter().filter(move |it| it["kind"] == kind);
        let scraped = of_kind("PodMonitor").map(|monitor| {
            let (spec, endpoint) = (&monitor["spec"], &monitor["spec"]["podMetricsEndpoints"][0]);
            let selected = &spec["selector"]["matchLabels"]["app.kubernetes.io/component"];
            json!([selected, endpoint["port"], endpoint["relabelings"][1]["replacement"]])
        });
        let scraped: Value = scraped.collect();
        let expected = json!([["router", "http", "router"], ["node", "metrics", "storage"]]);
        ensure!(scraped == expected, "{scraped}");
        let config_map = of_kind("ConfigMap").next().context("there is no ConfigMap")?;
        let labels = &config_map["metadata"]["labels"];
        ensure!(labels["grafana_dashboard"] == "1", "{labels}");
        let shipped: Value = serde_json::from_str(text(&config_map["data"]["ringkv.json"]))?;
        ensure!(shipped == dashboard()?, "the ConfigMap differs from the file");
        Ok(())
    })
}

/// The labels of each series name in the metrics reference, after scraping.
fn documented(page: &str) -> BTreeMap<String, BTreeSet<&str>> {
    let mut known = BTreeMap::from([("up".to_owned(), BTreeSet::from(POD_LABELS))]);
    known.entry("up".to_owned()).or_default().extend(OPERATOR_LABELS);
    for line in page.lines().filter(|line| line.starts_with("| `ringkv_")) {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, name, kind, labels, ..] = cells[..] else { continue };
        let name = name.trim_matches('`');
        let mut labels: BTreeSet<&str> = labels.split('`').skip(1).step_by(2).collect();
        match name.split('_').nth(1) {
            Some("operator") => labels.extend(OPERATOR_LABELS),
            Some("router" | "volume") => labels.extend(POD_LABELS),
            _ => labels.extend(POD_LABELS.into_iter().chain(["server"])),
        }
        let suffixes = if kind == "histogram" { &["_bucket", "_count", "_sum"][..] } else { &[""] };
        for suffix in suffixes {
            let bound = (*suffix == "_bucket").then_some("le");
            let all = known.entry(format!("{name}{suffix}")).or_default();
            all.extend(labels.iter().copied().chain(bound));
        }
    }
    known
}

/// Checks that each metric of a query exists, and has the labels that are matched, grouped by or
/// printed.
fn require_known<'a>(
    known: &BTreeMap<String, BTreeSet<&str>>,
    query: &'a str,
    printed: impl Iterator<Item = &'a str>,
) -> anyhow::Result<()> {
    let shared: Vec<&str> = promql::grouping_labels(query).chain(printed).collect();
    let selectors = promql::selectors(query);
    ensure!(!selectors.is_empty(), "no metric in {query:?}");
    for (metric, matched) in selectors.into_iter().map(promql::parts) {
        let labels = known.get(metric).with_context(|| format!("unknown metric {metric}"))?;
        let unknown = matched.iter().chain(&shared).find(|label| !labels.contains(**label));
        ensure!(unknown.is_none(), "{metric} has no label {unknown:?}, in {query}");
    }
    Ok(())
}
