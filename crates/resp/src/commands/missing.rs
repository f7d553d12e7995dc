//! Pure. The Redis 7.4 commands that ringkv does not support, grouped by feature.

/// Each feature, and the names of its commands separated by spaces.
pub(super) const MISSING: &[(&str, &str)] = &[
    ("swapping databases", "swapdb"),
    ("key migration by clients", "migrate restore-asking"),
    ("the Redis replication protocol", "failover psync replconf replicaof slaveof sync"),
    ("RDB and AOF files", "bgrewriteaof bgsave lastsave save"),
    ("shutdown by clients", "shutdown"),
    ("diagnostic commands", "debug lolwut pfdebug pfselftest"),
];

/// Returns the feature, such as `swapping databases`, that an unsupported Redis 7.4 command belongs to.
/// Returns `None` for supported commands and for names unknown to Redis. Ignores ASCII case.
pub fn missing_feature(name: &[u8]) -> Option<&'static str> {
    let is_named = |command: &str| command.as_bytes().eq_ignore_ascii_case(name);
    let found = MISSING.iter().find(|(_, commands)| commands.split(' ').any(is_named));
    found.map(|(feature, _)| *feature)
}
