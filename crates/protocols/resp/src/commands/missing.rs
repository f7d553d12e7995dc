//! Pure. The Redis 7.4 commands that ringkv does not support, grouped by feature.

use super::{CommandSpec, lookup};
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

/// Like [`MISSING`], for the modules that come with Redis Stack and Redis 8. Their commands start
/// with one of the words and a dot.
const MODULES: &[(&str, &str)] = &[
    ("search, which is out of scope", "ft _ft"),
    ("Bloom filters and other sketches, which are out of scope", "bf cf cms tdigest topk"),
    ("time series, which are out of scope", "ts"),
    ("graphs, which are out of scope", "graph"),
];
const JSON: &str =
    "JSON while json-documents is off; run CONFIG SET json-documents yes on a router";
const VECTORS: &str = "vector sets, which are out of scope";
const VECTOR_COMMANDS: &str =
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// Returns the feature, such as `swapping databases`, that an unsupported command of Redis 7.4 or
/// of a well-known module belongs to. Returns `None` for any other name. Ignores ASCII case.
pub fn missing_feature(name: &[u8]) -> Option<&'static str> {
    let has = |list: &str, word: &[u8]| list.split(' ').any(|it| is_keyword(word, it));
    let find = |table: &[(&'static str, &str)], word: &[u8]| {
        table.iter().find(|(_, words)| has(words, word)).map(|(feature, _)| *feature)
    };
    match name.iter().position(|byte| *byte == b'.') {
        _ if lookup(name).is_some_and(CommandSpec::is_json) => Some(JSON),
        Some(dot) => find(MODULES, name.get(..dot)?),
        None if has(VECTOR_COMMANDS, name) => Some(VECTORS),
        None => find(MISSING, name),
    }
}

/// The other names that the ACL rules of Redis 6.2 to 8 and Valkey may have: categories, commands,
/// and the subcommands of a container.
const RULE_NAMES: &[(&str, &str)] = &[
    ("@", "array bloom cms cuckoo graph search tdigest timeseries topk vectorset"),
    (
        "",
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
         armset arnext arop arring arscan arseek arset clusterscan commandlog digest host: hotkeys \
         increx post sflush stralgo trimslots xcfgset xidmprecord xnack",
    ),
    ("client", "import-source pause unpause"),
    (
        "cluster",
        "addslots addslotsrange bumpepoch cancelslotmigrations countkeysinslot delslots \
         delslotsrange failover flushslot flushslots forget getkeysinslot getslotmigrations meet \
         migrateslots migration replicate reset saveconfig set-config-epoch setslot slot-stats \
         syncslots",
    ),
    ("latency", "graph"),
    ("memory", "doctor malloc-stats purge stats"),
    ("module", "load loadex unload"),
    ("script", "debug"),
];

/// Whether a rule of Redis may name this, although ringkv lacks it. The names are in lower case.
pub(super) fn is_known_to_redis(command: &str, subcommand: Option<&str>) -> bool {
    let has = |group: &str, name: &str| {
        RULE_NAMES.iter().any(|it| it.0 == group && it.1.split(' ').any(|known| known == name))
    };
    match (command.strip_prefix('@'), subcommand) {
        (Some(category), None) => has("@", category),
        (_, Some(name)) if lookup(command.as_bytes()).is_some() => has(command, name),
        _ => has("", command) || missing_feature(command.as_bytes()).is_some(),
    }
}
