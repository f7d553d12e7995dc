//! Pure. Finds the metrics and labels in PromQL, as the chart writes it.

/// The series selectors of a query, such as `up{job="a"}`.
pub(super) fn selectors(query: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = query;
    while let Some(start) = rest.find(is_name) {
        rest = &rest[start..];
        let (name, after) = rest.split_at(rest.find(|c| !is_name(c)).unwrap_or(rest.len()));
        let matchers = after.find('}').filter(|_| after.starts_with('{')).map_or(0, |end| end + 1);
        let (selector, after) = rest.split_at(name.len() + matchers);
        if matchers > 0 || name == "up" || name.starts_with("ringkv_") {
            found.push(selector);
        }
        rest = after;
    }
    found
}

/// Splits a selector into its metric and the labels that it matches on.
pub(super) fn parts(selector: &str) -> (&str, Vec<&str>) {
    let (metric, matchers) = selector.split_once('{').unwrap_or((selector, ""));
    (metric, matchers.split(',').filter_map(first_name).collect())
}

/// The labels that a query groups by.
pub(super) fn grouping_labels(query: &str) -> impl Iterator<Item = &str> {
    let lists = query.split(" by (").skip(1).filter_map(|rest| rest.split(')').next());
    lists.flat_map(|list| list.split(',').map(str::trim))
}

/// The labels that a legend or an annotation prints, each of which follows `opener`.
pub(super) fn printed_labels<'a>(text: &'a str, opener: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(opener).skip(1).filter_map(first_name)
}

fn first_name(text: &str) -> Option<&str> {
    text.split(|c| !is_name(c)).find(|word| !word.is_empty())
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}
