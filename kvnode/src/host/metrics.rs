//! Pure. Merges the metrics of a host and its replicas. Those of a replica get a `server` label
//! that names the shard.

use std::collections::BTreeMap;

/// Merges the host's `own` OpenMetrics text with pairs of shard name and text. Handles only text
/// that ringkv itself writes.
pub(crate) fn merge(own: &str, replicas: &[(String, String)]) -> String {
    // OpenMetrics requires a family's lines to be contiguous, and its metadata to appear once.
    let mut families: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let replicas = replicas.iter().map(|(shard, text)| (Some(shard), text.as_str()));
    for (shard, text) in [(None, own)].into_iter().chain(replicas) {
        let mut family = "";
        for line in text.lines().filter(|line| *line != "# EOF") {
            let is_metadata = line.starts_with('#');
            if is_metadata {
                family = line.split(' ').nth(2).unwrap_or_default();
            }
            let lines = families.entry(family).or_default();
            let line = match (shard.filter(|_| !is_metadata), line.split_once('{')) {
                (None, _) => format!("{line}\n"),
                (Some(shard), Some((name, rest))) => format!("{name}{{server=\"{shard}\",{rest}\n"),
                (Some(shard), None) => {
                    line.replacen(' ', &format!("{{server=\"{shard}\"}} "), 1) + "\n"
                }
            };
            if !is_metadata || !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    families.into_values().flatten().chain(["# EOF\n".to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn families_stay_together() {
        let texts = [
            ("x", "# TYPE a gauge\na 1\n# TYPE b counter\nb_total{c=\"d e\"} 2\n# EOF\n"),
            ("y", "# TYPE a gauge\na 0\n# EOF\n"),
        ];
        assert_eq!(
            super::merge(
                "# TYPE a gauge\na 3\n# EOF\n",
                &texts.map(|(shard, text)| (shard.into(), text.into()))
            ),
            "# TYPE a gauge\na 3\na{server=\"x\"} 1\na{server=\"y\"} 0\n\
             # TYPE b counter\nb_total{server=\"x\",c=\"d e\"} 2\n# EOF\n"
        );
    }
}
