//! Every public name of the latest release still exists.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::components::Components;
use crate::repository::{crd_version, fields, root, schema_of_values};
use crate::{exchange, stdout_of};

/// Headings, each followed by indented lines of names.
const RELEASED: &str = include_str!("released.txt");

#[test]
fn nothing_that_was_released_is_gone() {
    let (components, help) = (Components::start(), stdout_of("help-markdown"));
    let mut gone = Vec::new();
    let (mut heading, mut offered) = ("", BTreeSet::new());
    for line in RELEASED.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let Some(names) = line.strip_prefix("  ") else {
            (heading, offered) = (line, current_names(&components, &help, line));
            continue;
        };
        let missing = names.split(' ').filter(|name| !offered.contains(*name));
        gone.extend(missing.map(|name| format!("{heading}: {name}")));
    }
    assert!(gone.is_empty(), "docs/operate/upgrading.md promises that these stay: {gone:#?}");
}

/// Covers the parts of `/status` that only appear with replication, a rebalance or lost data.
#[test]
fn a_released_status_is_parsed_and_written_with_all_its_keys() {
    let released = include_str!("released_status.json");
    let status: rebalance::Status = serde_json::from_str(released).expect("a status");
    let written = keys(&serde_json::to_value(status).expect("JSON"), "");
    let released = keys(&serde_json::from_str(released).expect("JSON"), "");
    assert_eq!(&released - &written, BTreeSet::new());
}

#[test]
fn an_alias_counts_as_a_flag_but_a_mention_does_not() {
    let help = "\n## `x`\n      --new <N>  Unlike --other [default: 3] [aliases: --old, --older]\n";
    let names = arguments(help, "x");
    assert!(["--new", "--old", "--older"].iter().all(|name| names.contains(*name)), "{names:?}");
    assert!(!names.contains("--other"), "{names:?}");
}

/// The names that exist today under a heading of released.txt.
fn current_names(components: &Components, help: &str, heading: &str) -> BTreeSet<String> {
    match heading {
        "Redis commands" => {
            let reply = exchange(components.resp, "COMMAND LIST\r\nQUIT\r\n").expect("a reply");
            reply.lines().map(str::to_uppercase).collect()
        }
        "keys of /status" => {
            let response = components.request("a router", "GET", "/status");
            let (_, body) = response.split_once("\r\n\r\n").expect("a body");
            keys(&serde_json::from_str(body).expect("JSON"), "")
        }
        "KvCluster of ringkv.dev/v1alpha1" => {
            fields(&crd_version("v1alpha1")["schema"]["openAPIV3Schema"], "")
        }
        "printer columns" => {
            let version = crd_version("v1alpha1");
            let columns = version["additionalPrinterColumns"].as_array().expect("a list");
            columns.iter().filter_map(|it| it["name"].as_str()).map(str::to_owned).collect()
        }
        // The program only emits these on Kubernetes, so look for them in the source code.
        "condition types and reasons" => string_literals(&root().join("crates/control/crd/src")),
        "event reasons" => string_literals(&root().join("operator/src")),
        _ => match (heading.split_once(" of "), heading.strip_prefix("charts/")) {
            (Some(("metrics", component)), _) => {
                components.metrics(component).into_iter().map(|metric| metric.name).collect()
            }
            (Some((method, component)), _) => paths(components, component, method),
            (None, Some(chart)) => fields(&schema_of_values(chart), ""),
            (None, None) => arguments(help, heading),
        },
    }
}

/// The released paths for which the `Allow` header of a component lists the method.
fn paths(components: &Components, component: &str, method: &str) -> BTreeSet<String> {
    let is_allowed = |path: &&str| {
        let response = components.request(component, "OPTIONS", path).to_lowercase();
        let allowed = response.lines().find_map(|line| line.strip_prefix("allow: "));
        allowed.is_some_and(|methods| methods.split(',').any(|one| one == method.to_lowercase()))
    };
    let paths = RELEASED.split_whitespace().filter(|word| word.starts_with('/'));
    paths.filter(is_allowed).map(str::to_owned).collect()
}

/// The subcommands, arguments, flags and visible aliases in the help text of a command.
fn arguments(help: &str, command: &str) -> BTreeSet<String> {
    let section = help.split("\n## ").find_map(|text| text.strip_prefix(&format!("`{command}`")));
    let section = section.unwrap_or_default().split("\nExamples:").next().unwrap_or_default();
    let lines = section.lines().filter_map(|line| line.strip_prefix("  "));
    let names = lines.filter_map(|line| line.trim_start().split("  ").next());
    let aliases = section.split("[alias").skip(1).filter_map(|rest| rest.split([':', ']']).nth(1));
    names
        .chain(aliases)
        .flat_map(|names| names.split([',', ' ', '\n']))
        .map(str::to_owned)
        .collect()
}

/// The dotted path of every key in a JSON value.
fn keys(value: &Value, prefix: &str) -> BTreeSet<String> {
    let elements = value.as_array().into_iter().flatten();
    let mut all: BTreeSet<String> = elements.flat_map(|element| keys(element, prefix)).collect();
    for (key, value) in value.as_object().into_iter().flatten() {
        all.extend(keys(value, &format!("{prefix}{key}.")));
        all.insert(format!("{prefix}{key}"));
    }
    all
}

/// The string literals in the Rust files under a path, without those in tests and comments.
fn string_literals(path: &Path) -> BTreeSet<String> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return BTreeSet::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|it| string_literals(&it.expect("readable").path())).collect();
    }
    let is_rust = path.extension().is_some_and(|extension| extension == "rs");
    let text = if is_rust { fs::read_to_string(path).expect("readable") } else { String::new() };
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(|line| line.split('"').skip(1).step_by(2)).map(str::to_owned).collect()
}
