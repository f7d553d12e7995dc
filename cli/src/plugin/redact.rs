//! Pure. Removes secrets and user data from what goes into a report.
//!
//! Key names reach logs and status messages in errors about corrupt records, as `POINT:KEY`, and in
//! the errors of a restore, as `key "KEY"`. A key may contain any text, and messages get truncated
//! and nested, so the whole rest of such a line is removed.

use serde_json::{Map, Value};

use super::manual_job::MANUAL_CONTAINER;

const REDACTED: &str = "[redacted]";
/// The number of hexadecimal digits of a point on the ring.
const POINT_DIGITS: usize = 32;
/// What follows one of these on a line is a key, or a part of the storage's credentials.
const MARKERS: [&str; 8] = [
    "key \"",
    "key \\\"",
    "Slice(",
    "(b\"",
    "(b\\\"",
    "-----BEGIN",
    "Credential=",
    "<AWSAccessKeyId>",
];
/// The containers whose arguments are known to hold no secret.
const OWN_CONTAINERS: [&str; 6] = ["node", "router", "archiver", "backup", "restore", "operator"];
/// The domains of the annotations that are kept. Others may hold anything, such as a manifest.
const ANNOTATION_DOMAINS: [&str; 3] = ["ringkv.dev", "kubernetes.io", "k8s.io"];
/// Annotations in those domains that repeat a manifest or a command line.
const VERBATIM_ANNOTATIONS: [&str; 2] = ["last-applied-configuration", "change-cause"];

/// Redacts Kubernetes objects, or a router's status.
pub(super) fn document(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(document),
        Value::Object(fields) => {
            fields.remove("managedFields");
            fields.iter_mut().for_each(|(name, value)| field(name, value));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn field(name: &str, value: &mut Value) {
    match name {
        "annotations" => {
            if let Some(annotations) = value.as_object_mut() {
                annotations
                    .retain(|key, _| !VERBATIM_ANNOTATIONS.iter().any(|it| key.ends_with(it)));
                let foreign = annotations.iter_mut().filter(|(key, _)| !is_known_annotation(key));
                foreign.for_each(|(_, value)| *value = REDACTED.into());
            }
        }
        "env" | "httpHeaders" => objects(value).for_each(|entry| hide(entry, "value")),
        "hot_keys" | "large_keys" | "contended_keys" => {
            objects(value).for_each(|entry| hide(entry, "key"));
        }
        "oversized_slots" => objects(value).for_each(|slot| hide(slot, "example")),
        "containers" | "initContainers" | "ephemeralContainers" => {
            let is_own = |name: &Value| OWN_CONTAINERS.iter().any(|own| name == own);
            let foreign = objects(value).filter(|it| !it.get("name").is_some_and(is_own));
            foreign.for_each(|container| hide(container, "args"));
        }
        "containerStatuses" => {
            let is_manual = |name: &Value| name == MANUAL_CONTAINER;
            let manual = objects(value).filter(|it| it.get("name").is_some_and(is_manual));
            let exits = manual.filter_map(|it| it.get_mut("state")?.get_mut("terminated"));
            exits.filter_map(Value::as_object_mut).for_each(|exit| hide(exit, "message"));
        }
        // The last two are the free-form parameters of volumes.
        "command" | "volumeAttributes" | "options" => *value = REDACTED.into(),
        _ => {}
    }
    document(value);
}

fn objects(list: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut)
}

fn hide(object: &mut Map<String, Value>, field: &str) {
    if let Some(value) = object.get_mut(field) {
        *value = REDACTED.into();
    }
}

fn is_known_annotation(key: &str) -> bool {
    let domain = format!(".{}", key.split_once('/').map_or("", |(domain, _)| domain));
    ANNOTATION_DOMAINS.iter().any(|known| domain.ends_with(&format!(".{known}")))
}

/// Redacts a log. Entries at the levels DEBUG and TRACE are left out, because they hold what
/// scripts log, and whatever libraries choose to.
pub(super) fn log(log: &str) -> String {
    let is_verbose = |line: &str| {
        let record = serde_json::from_str::<Value>(line).unwrap_or_default();
        match record["level"].as_str().or_else(|| text_level(line))? {
            "DEBUG" | "TRACE" => Some(true),
            "INFO" | "WARN" | "ERROR" => Some(false),
            _ => None,
        }
    };
    // An entry may have several lines, and the log may start in the middle of one.
    let mut is_omitting = log.lines().any(|line| is_verbose(line) == Some(true));
    let (mut kept, mut n_omitted) = (String::new(), 0_usize);
    for line in log.split_inclusive('\n') {
        is_omitting = is_verbose(line).unwrap_or(is_omitting);
        match is_omitting {
            true => n_omitted += 1,
            false => kept.push_str(&text(line)),
        }
    }
    if n_omitted > 0 {
        kept.push_str(&format!("[{n_omitted} lines of debug output omitted]\n"));
    }
    kept
}

/// The level of a line that starts an entry in the text format.
fn text_level(line: &str) -> Option<&str> {
    let (time, rest) = line.split_once(' ')?;
    let is_entry = time.starts_with(|c: char| c.is_ascii_digit()) && time.ends_with('Z');
    rest.split_whitespace().next().filter(|_| is_entry)
}

/// Removes key names, and the credentials and queries of URLs.
pub(super) fn text(text: &str) -> String {
    let line = |line: &str| {
        let (kept, tail) = match secret_start(line).and_then(|start| line.get(..start)) {
            Some(kept) => (kept, REDACTED),
            None => (line, ""),
        };
        kept.split(' ').map(url).collect::<Vec<_>>().join(" ") + tail
    };
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// The offset after the first point or marker in a line.
fn secret_start(line: &str) -> Option<usize> {
    fn is_point(window: &[u8]) -> bool {
        matches!(window, [digits @ .., b':'] if digits.iter().all(u8::is_ascii_hexdigit))
    }
    let point = line.as_bytes().windows(POINT_DIGITS + 1).position(is_point);
    let markers = MARKERS.iter().filter_map(|marker| Some(line.find(marker)? + marker.len()));
    markers.chain(point.map(|start| start + POINT_DIGITS + 1)).min()
}

fn url(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    // A password may contain `/`, `?` and `@` even though it should be escaped.
    let rest = rest.rsplit_once('@').map_or(rest.into(), |(_, host)| format!("{REDACTED}@{host}"));
    match rest.split_once('?') {
        Some((path, _)) => format!("{scheme}://{path}?{REDACTED}"),
        None => format!("{scheme}://{rest}"),
    }
}

#[cfg(test)]
mod tests;
