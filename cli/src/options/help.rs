//! Pure. Lays out the help of `ringkv local`, `ringkv router` and `ringkv node`.

use clap::{Arg, Command};

/// Puts an option under its heading, unless it has declared one. Headings appear in the order of
/// their first options.
///
/// clap's `next_help_heading` does not fit, because a flattened struct spans several topics, and
/// its heading would also apply to the fields that follow it.
pub(crate) fn under_heading(option: Arg) -> Arg {
    match option.get_long().and_then(heading_of) {
        Some(heading) => option.help_heading(heading),
        None => option,
    }
}

fn heading_of(long: &str) -> Option<&'static str> {
    Some(match long {
        "shards" | "data" | "replication-factor" | "cluster-version" | "name" | "cluster"
        | "coordinator" | "kubernetes" => "Cluster",
        "resp-port" | "http-port" | "bind" | "resp" | "http" | "peer" => "Network",
        "announce" | "sentinel-names" | "discovery" => "Redis Cluster and Sentinel clients",
        "tls-dir" | "no-tls" | "internal-tls-dir" | "password-file" | "no-password"
        | "users-file" | "no-users" | "token-file" => "Security",
        "durability" | "cache-bytes" | "disk-reserve-bytes" | "eviction" | "eviction-bytes"
        | "purge-within" => "Storage and eviction",
        "placement" | "virtual-nodes" | "colocate-db" | "no-colocate-db" => "Key placement",
        "max-bytes-per-second"
        | "auto-balance"
        | "balance-threshold"
        | "balance-cooldown"
        | "refusal-wait-ms"
        | "delete-after" => "Rebalancing",
        "replace-after" | "leases" | "no-leases" | "lease-ms" | "copy" | "host" | "group" => {
            "Replication"
        }
        "separate-processes" | "router-threads" | "threads" | "drain-delay-ms"
        | "exit-with-stdin" => "Processes",
        "max-clients" | "max-clients-bytes" | "max-value-bytes" | "max-script-ms"
        | "memory-bytes" | "shard-timeout-ms" => "Limits",
        "log-format" | "metrics" => "Monitoring",
        _ => return None,
    })
}

/// Returns a function that limits `-h` to the options in `summaries`, which pairs their long names
/// with short descriptions. `--help` keeps every option and its full description, so apply this
/// after any function that edits descriptions.
pub(crate) fn abridged(summaries: &[(&str, &'static str)]) -> impl Fn(Arg) -> Arg {
    move |option| {
        let summary = summaries.iter().find(|(long, _)| option.get_long() == Some(*long));
        match (summary, option.get_help().cloned()) {
            (Some(&(_, summary)), Some(full)) => option.help(summary).long_help(full),
            _ => option.hide_short_help(true),
        }
    }
}

/// Gives `-h` the contents of `--help`, if the command has an `after_long_help`.
pub(crate) fn unabridged(command: Command) -> Command {
    let Some(examples) = command.get_after_long_help().cloned() else { return command };
    command.after_help(examples).mut_args(|option| match option.get_long_help().cloned() {
        Some(full) => option.help(full),
        None => option.hide_short_help(false),
    })
}
