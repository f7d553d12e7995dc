//! Shell. Tests of the chart's alerts, dashboard and monitors.

mod definitions;
mod promql;
mod scraping;

use anyhow::Context;
use serde_json::Value;

use crate::harness::helm::helm;
use crate::harness::operator;
use crate::harness::settings::{Settings, root};

/// Renders one template of the operator's chart, as the shared operator's release.
fn render(settings: &Settings, template: &str, values: &str) -> anyhow::Result<Vec<Value>> {
    let (only, set) = (format!("--show-only=templates/{template}"), format!("--set={values}"));
    let release = [operator::RELEASE, "charts/ringkv", "--namespace", operator::NAMESPACE];
    let text = helm(settings, &[&["template", &only, &set], &release[..]].concat())?;
    text.split("\n---\n").map(|it| Ok(serde_saphyr::from_str(it)?)).collect()
}

/// Renders the alerts as a Prometheus rule file, with these additional values.
fn rule_file(settings: &Settings, values: &str) -> anyhow::Result<Value> {
    let values = format!("prometheusRule.enabled=true,{values}");
    let mut rendered = render(settings, "alerts.yaml", &values)?;
    Ok(rendered.first_mut().context("there is no PrometheusRule")?["spec"].take())
}

fn alerts(rule_file: &Value) -> impl Iterator<Item = &Value> {
    items(&rule_file["groups"]).flat_map(|group| items(&group["rules"]))
}

fn dashboard() -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&read("charts/ringkv/files/dashboard.json")?)?)
}

/// The queries of all panels. Each has an `expr` and a `legendFormat`.
fn targets(dashboard: &Value) -> impl Iterator<Item = &Value> {
    items(&dashboard["panels"]).flat_map(|panel| items(&panel["targets"]))
}

/// The name, series selector and label of each variable that Prometheus fills.
fn variables(dashboard: &Value) -> anyhow::Result<Vec<(&str, &str, &str)>> {
    let queried = items(&dashboard["templating"]["list"]).filter(|it| it["type"] == "query");
    let parsed = queried.map(|variable| {
        let arguments =
            text(&variable["query"]).strip_prefix("label_values(")?.strip_suffix(')')?;
        let (selector, label) = arguments.rsplit_once(", ")?;
        Some((text(&variable["name"]), selector, label))
    });
    parsed.collect::<Option<_>>().context("a variable is not label_values(SELECTOR, LABEL)")
}

fn read(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(root().join(path)).with_context(|| path.to_owned())
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}
