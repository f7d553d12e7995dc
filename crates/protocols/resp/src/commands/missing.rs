//! Pure. The Redis 7.4 commands that ringkv does not support, grouped by feature.

use crate::is_keyword;

/// Each feature with any alternative to it, and the names of its commands separated by spaces.
pub(super) const MISSING: &[(&str, &str)] = &[
    ("swapping databases", "swapdb"),
    ("key migration by clients", "migrate restore-asking"),
    ("the Redis replication protocol", "failover psync replconf replicaof slaveof sync"),
    ("RDB and AOF files; use `ringkv backup`", "bgrewriteaof bgsave lastsave save"),
    ("shutdown by clients", "shutdown"),
    ("diagnostic commands", "debug lolwut pfdebug pfselftest"),
];

/// The commands of the modules that come with Redis Stack and Redis 8 start with these and a dot.
const MODULE_PREFIXES: &str = "bf cf cms ft _ft graph json tdigest topk ts";
/// The commands of the module for vector sets.
const VECTOR_COMMANDS: &str =
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";
const MODULES: &str = "JSON, search or other modules";

/// Returns the feature, such as `swapping databases`, that an unsupported command of Redis 7.4 or
/// of a well-known module belongs to. Returns `None` for any other name. Ignores ASCII case.
pub fn missing_feature(name: &[u8]) -> Option<&'static str> {
    let has = |list: &str, word: &[u8]| list.split(' ').any(|it| is_keyword(word, it));
    let prefix = name.iter().position(|byte| *byte == b'.').and_then(|dot| name.get(..dot));
    if prefix.is_some_and(|prefix| has(MODULE_PREFIXES, prefix)) || has(VECTOR_COMMANDS, name) {
        return Some(MODULES);
    }
    MISSING.iter().find(|(_, commands)| has(commands, name)).map(|(feature, _)| *feature)
}
