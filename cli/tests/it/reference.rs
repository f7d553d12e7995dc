//! Generates the pages in docs/reference, except cli.md, which the program prints itself.

use std::collections::{BTreeMap, BTreeSet};

use resp::commands::{COMMANDS, CommandSpec, Confinement, Kind, Role, Spread};
use serde_json::Value;

use crate::components::Components;
use crate::repository::crd_version;

const COMMANDS_INTRODUCTION: &str = "\
ringkv supports the commands below. [Compatibility](../develop/compatibility.md) lists where they
differ from Redis.

In the syntax, `[a]` is optional, `(a|b)` is a choice, and `a...` can be repeated. A command can
combine any keys [atomically](../develop/transactions.md).

Each command needs at least the listed [role](../operate/security.md#users-and-roles). The roles
are, in ascending order, `read`, `write` and `admin`. `ACL CAT` lists the commands of a category.";

const KVCLUSTER_INTRODUCTION: &str = "\
A `KvCluster` describes one ringkv cluster, with the same fields in `ringkv.dev/v1` and `v1alpha1`.
See [what is frozen](../operate/production.md#api-versions). Standard Kubernetes types, such
as affinities and tolerations, are not expanded here. The quoted limits are validation rules, each
shown as the message with which the API server rejects a value.";

/// The value of an annotation that acts once whenever it changes.
const TOKEN: &str = "Any text that differs from the last";
/// The annotations of a KvCluster that act as commands, each with its value and its effect.
const ANNOTATIONS: [(&str, &str, &str); 9] = [
    (
        crd::ACCEPT_DATA_LOSS,
        "`<pod>/<incarnation>`, separated by commas",
        "Continues without the \
         [lost replicas](../troubleshooting.md#two-replicas-of-a-shard-are-lost) that the status \
         names.",
    ),
    (
        crd::ACTIVATE_CLIENT_CA,
        "The text with which the CA was prepared",
        "Switches the routers to that [client CA](../operate/security.md).",
    ),
    (
        crd::BALANCE,
        TOKEN,
        "[Balances](../operate/scaling.md#balancing) the shards, or stops that if the value starts \
         with `cancel`.",
    ),
    (
        crd::FORCE_SCALE_IN,
        "The value of `spec.replicas`",
        "Releases a [scale-in that is held](../operate/scaling.md#scaling-in-safely) for safety.",
    ),
    (crd::PREPARE_CLIENT_CA, TOKEN, "Publishes a second client CA in the Secret `<cluster>-ca`."),
    (crd::RENEW_CERTIFICATES, TOKEN, "Renews the certificates that the operator has issued."),
    (crd::REPLACE_INTERNAL_CA, TOKEN, "Replaces the operator's internal CA."),
    (
        crd::ROTATE_TOKEN,
        TOKEN,
        "Replaces the cluster token, and the password of the operator's user.",
    ),
    (
        crd::SKIP_NODE_CHECK,
        "`true`",
        "Lets a [rolling update](../operate/production.md#rolling-updates) replace a pod although \
         no node matches the new one.",
    ),
];

const METRICS_INTRODUCTION: &str = "\
Each component serves Prometheus metrics at `/metrics` on its HTTP port. A host that runs several
replicas serves the metrics of all of them, and adds the label `server` with the shard's name. A
storage pod's metrics port adds that label for an unreplicated shard too. See also
[monitoring](../operate/monitoring.md).";

/// The metrics that have samples, and therefore labels, only while TLS is on.
const CERTIFICATE_METRICS: [&str; 2] =
    ["ringkv_tls_expiry_timestamp_seconds", "ringkv_tls_start_timestamp_seconds"];

/// The keywords of a schema that limit a value, and the text around each limit.
const LIMITS: [(&str, &str, &str); 5] = [
    ("minimum", "At least ", "."),
    ("maximum", "At most ", "."),
    ("maxLength", "At most ", " characters."),
    ("maxItems", "At most ", " items."),
    ("maxProperties", "At most ", " entries."),
];

/// The page that lists the Redis commands.
pub(crate) fn commands() -> String {
    let mut page = page("Redis commands", COMMANDS_INTRODUCTION);
    for (kind, title) in [
        (Kind::Read, "Commands that read keys"),
        (Kind::Write, "Commands that write keys"),
        (Kind::Range, "Commands on the whole keyspace"),
        (Kind::PubSub, "Pub/sub commands"),
        (Kind::Connection, "Connection and transaction commands"),
        (Kind::Server, "Server commands"),
    ] {
        let rows = COMMANDS.iter().filter(|command| command.kind == kind).map(|command| {
            let syntax = format!("{} {}", command.name.to_uppercase(), command.syntax);
            let description = format!("{} {}", command.summary, across_shards(command));
            [code(syntax.trim_end()), role(command), description]
        });
        page += &section(title, ["Command", "Role", "Description"], rows);
    }
    page
}

fn role(command: &CommandSpec) -> String {
    let needed = Role::needed_for(command.operation());
    if command.is_script() && command.kind == Kind::Write {
        return format!("{needed}; {} if the script writes", Role::Write);
    } else if command.confinement == Confinement::Flush {
        return format!("{needed}; {} if it names the database", Role::Write);
    }
    let mut subcommands: BTreeMap<Role, BTreeSet<String>> = BTreeMap::new();
    for operation in command.operations() {
        let name = operation.subcommand.map(|name| code(&name.to_uppercase()));
        subcommands.entry(Role::needed_for(operation)).or_default().extend(name);
    }
    let is_uniform = subcommands.len() == 1;
    let parts = subcommands.into_iter().map(|(role, names)| match is_uniform {
        true => role.to_string(),
        false => format!("{role} for {}", Vec::from_iter(names).join(", ")),
    });
    Vec::from_iter(parts).join("; ")
}

fn across_shards(command: &CommandSpec) -> &'static str {
    match (command.kind, command.spread) {
        (Kind::Read | Kind::Write, Spread::Elements | Spread::Sum | Spread::Ok) => {
            "It can be [split](../develop/transactions.md#split-commands)."
        }
        _ => "",
    }
}

/// The page that lists the fields of the custom resource.
pub(crate) fn kvcluster() -> String {
    let schema = &crd_version("v1")["schema"]["openAPIV3Schema"];
    let mut page = page("KvCluster", KVCLUSTER_INTRODUCTION);
    let header = ["Field", "Type", "Default", "Description", "Limits"];
    for (title, name) in [("Spec", "spec"), ("Status", "status")] {
        page += &section(title, header, field_rows(&schema["properties"][name], ""));
    }
    let annotations =
        ANNOTATIONS.map(|(name, value, effect)| [code(name), value.into(), effect.into()]);
    page += &section("Annotations", ["Annotation", "Value", "Effect"], annotations);
    let mut rules = Vec::from_iter(rules(schema).map(|message| [message]));
    rules.dedup();
    page + &section("Rules for the whole resource", ["Message when the rule is broken"], rules)
}

/// A row for each field. The fields of embedded Kubernetes types have no description in the CRD.
fn field_rows(schema: &Value, prefix: &str) -> Vec<[String; 5]> {
    let mut rows = Vec::new();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let Some(description) = field["description"].as_str() else { continue };
        let path = format!("{prefix}{name}");
        let default = match &field["default"] {
            Value::Null | Value::Object(_) => String::new(),
            value => code(&plain(value)),
        };
        rows.push([code(&path), type_of(field), default, description.to_owned(), limits(field)]);
        rows.extend(field_rows(field, &format!("{path}.")));
        rows.extend(field_rows(&field["items"], &format!("{path}[].")));
    }
    rows
}

fn type_of(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array() {
        let values = values.iter().filter_map(Value::as_str);
        return values.map(code).collect::<Vec<_>>().join(" or ");
    }
    match field["type"].as_str() {
        Some("array") => format!("list of {}s", type_of(&field["items"])),
        Some("object") if field["additionalProperties"].is_object() => "map".to_owned(),
        None if field["x-kubernetes-int-or-string"] == true => "integer or quantity".to_owned(),
        other => other.unwrap_or("any").to_owned(),
    }
}

fn limits(field: &Value) -> String {
    let limits = LIMITS.iter().filter_map(|(keyword, before, after)| {
        Some(format!("{before}{}{after}", plain(field.get(keyword)?)))
    });
    limits
        .chain(rules(field).map(|message| format!("\"{message}\"")))
        .collect::<Vec<_>>()
        .join("<br>")
}

/// The messages of the validation rules, which explain them better than their CEL expressions do.
fn rules(schema: &Value) -> impl Iterator<Item = String> {
    let rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
    rules.filter_map(|rule| rule["message"].as_str()).map(|message| message.replace('<', "&lt;"))
}

/// A JSON value without the quotes of a string or the `.0` of a whole number.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string().trim_end_matches(".0").into(), str::to_owned)
}

/// The page that lists the metrics.
pub(crate) fn metrics() -> String {
    let components = Components::start();
    let mut page = page("Metrics", METRICS_INTRODUCTION);
    for (title, component) in [
        ("Router", "a router"),
        ("Shard (from its leader, if it is replicated)", "a shard"),
        ("Replica of a replicated shard", "a replica"),
        ("Volume (only on the metrics port)", "a metrics port"),
        ("Operator", "an operator"),
    ] {
        let mut metrics = components.metrics(component);
        if component == "a metrics port" {
            metrics.retain(|metric| metric.name.starts_with("ringkv_volume_"));
        }
        for metric in metrics.iter_mut().filter(|it| CERTIFICATE_METRICS.contains(&&*it.name)) {
            metric.labels.extend(["certificate", "scope"].map(str::to_owned));
        }
        metrics.sort_by(|left, right| left.name.cmp(&right.name));
        let rows = metrics.into_iter().map(|metric| {
            let labels: Vec<String> = metric.labels.iter().map(|label| code(label)).collect();
            [code(&metric.name), metric.kind, labels.join(", "), metric.help]
        });
        page += &section(title, ["Name", "Type", "Labels", "Description"], rows);
    }
    page
}

fn page(title: &str, introduction: &str) -> String {
    let notice = "<!-- Generated by `cargo xtask generate`. Do not edit. -->";
    format!("# {title}\n\n{notice}\n\n{introduction}\n")
}

/// A heading and a table.
fn section<const N: usize>(
    title: &str,
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("\n## {title}\n\n| {} |\n|{}\n", header.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.map(|cell| cell.trim().replace('\n', " ").replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

fn code(text: &str) -> String {
    format!("`{text}`")
}
