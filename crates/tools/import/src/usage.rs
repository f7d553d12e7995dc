//! Pure. Finds the commands that the source's clients have used, and that ringkv lacks.

use std::collections::BTreeMap;

use resp::commands::lookup;

use crate::wire::Reply;

/// How many missing commands are reported.
const MAX_COMMANDS: usize = 1_000;
/// The longest name that is taken for a command.
const MAX_NAME_BYTES: usize = 128;
/// What servers and Sentinel send for replication, and those of the importer's own commands that
/// ringkv lacks.
const IGNORED: &str = "acl|list bitconvert bitroarop bless|get client|pause client|unpause \
    cluster|failover cluster|replicate cluster|syncslots failover psync replconf replicaof slaveof \
    spttl sync";

/// What the source's servers have reported about their commands.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// The calls of each missing command, by a name such as `swapdb` or `memory|stats`.
    pub(crate) missing: BTreeMap<String, u64>,
    /// The addresses of the servers that gave no statistics.
    unknown: Vec<String>,
}

impl Usage {
    /// Adds a server's reply to INFO COMMANDSTATS, or `None` if it could not be asked.
    pub(crate) fn add(&mut self, address: String, reply: Option<&Reply>) {
        let text = reply.and_then(Reply::text).map(|text| String::from_utf8_lossy(text));
        let text = text.unwrap_or_default();
        let mut commands = text.lines().filter_map(parse).peekable();
        if commands.peek().is_none() {
            self.unknown.push(address);
        }
        for (name, n_calls) in commands.filter(|(name, n_calls)| *n_calls > 0 && is_missing(name)) {
            if self.missing.len() < MAX_COMMANDS || self.missing.contains_key(&name) {
                let total = self.missing.entry(name).or_default();
                *total = total.saturating_add(n_calls);
            }
        }
    }

    /// One warning for each missing command, and one if some statistics are unknown.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let missing = self.missing.iter().map(|(name, n_calls)| {
            let name = name.replace('|', " ").to_ascii_uppercase();
            let times = if *n_calls == 1 { "once".to_owned() } else { format!("{n_calls} times") };
            format!(
                "ringkv lacks {name}, which the source has run {times}; make sure that no \
                 application needs it"
            )
        });
        missing.chain((!self.unknown.is_empty()).then(|| {
            format!(
                "cannot read INFO commandstats from {}; check that ringkv has the commands that \
                 your applications use",
                self.unknown.join(", ")
            )
        }))
    }
}

/// Parses a line such as `cmdstat_get:calls=2,usec=15` into the name in lower case and the calls.
fn parse(line: &str) -> Option<(String, u64)> {
    let (name, fields) = line.strip_prefix("cmdstat_")?.split_once(':')?;
    let n_calls = fields.split(',').find_map(|field| field.strip_prefix("calls="))?.parse().ok()?;
    let is_name = name.len() <= MAX_NAME_BYTES && name.bytes().all(|it| it.is_ascii_graphic());
    is_name.then(|| (name.to_ascii_lowercase(), n_calls))
}

fn is_missing(name: &str) -> bool {
    if IGNORED.split(' ').any(|it| it == name) {
        return false;
    }
    let Some((container, subcommand)) = name.split_once('|') else {
        return lookup(name.as_bytes()).is_none();
    };
    lookup(container.as_bytes()).is_none_or(|spec| {
        spec.is_container() && spec.subcommands().all(|it| it.subcommand != Some(subcommand))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(usage: &mut Usage, names: &str, n_calls: u64) {
        let line = |name| format!("cmdstat_{name}:calls={n_calls},usec=9,rejected_calls=1\r\n");
        let text: String = names.split(' ').map(line).collect();
        usage.add("server".to_owned(), Some(&Reply::Text(text.into())));
    }

    #[test]
    fn only_missing_commands_count_and_servers_add_up() {
        let mut usage = Usage::default();
        add(&mut usage, "get memory memory|usage pubsub|numsub psync replconf swapdb", 2);
        add(&mut usage, "swapdb memory|stats FT.SEARCH hotkeys|get bad\x1bname", 1);
        add(&mut usage, "lastsave", 0);
        let expected = [("ft.search", 1), ("hotkeys|get", 1), ("memory|stats", 1), ("swapdb", 3)];
        assert_eq!(usage.missing, BTreeMap::from(expected.map(|(name, n)| (name.to_owned(), n))));
        let warnings: Vec<_> = usage.warnings().collect();
        assert_eq!(warnings.len(), 4);
        assert!(warnings[2].contains("MEMORY STATS, which the source has run once"));
    }

    #[test]
    fn a_server_without_statistics_causes_a_warning() {
        let refusal = Reply::Error("NOPERM".to_owned());
        for reply in [None, Some(&refusal), Some(&Reply::Text("# Commandstats\r\n".into()))] {
            let mut usage = Usage::default();
            usage.add("old:6379".to_owned(), reply);
            assert!(usage.warnings().any(|warning| warning.contains("from old:6379")));
        }
    }

    #[test]
    fn names_are_limited_in_length_and_number() {
        let mut usage = Usage::default();
        add(&mut usage, &"x".repeat(MAX_NAME_BYTES + 1), 1);
        assert!(usage.missing.is_empty());
        (0..=MAX_COMMANDS).for_each(|number| add(&mut usage, &format!("x{number}"), u64::MAX));
        add(&mut usage, "x0", 1);
        assert_eq!((usage.missing.len(), usage.missing["x0"]), (MAX_COMMANDS, u64::MAX));
    }
}
