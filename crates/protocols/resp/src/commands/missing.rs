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

/// Like [`RULE_NAMES`], for what Redis 8.12 and Valkey 9.2 have in addition. The group `.` has the
/// prefixes of further commands of modules. Release 0.6.0 refuses all of these.
const RECENT_RULE_NAMES: &[(&str, &str)] = &[
    ("@", "pathhash ratelimit"),
    (".", "search timeseries"),
    (
        "",
        "backup bitconvert bitrangeintarray bitroarop bless blmovem bzmove gcra gcrasetvalue \
         himport lmovem phdel phget phgetall phmget phmset phpathcount phpathdel phpathexists \
         phpathscan phprefixes phscan phset saddex sdiffcard sexpire sexpireat sexpiretime \
         spersist spexpire spexpireat spexpiretime spttl sttl sunioncard zmove zmovemember",
    ),
    ("acl", "delrole digest getrole roles setrole"),
    ("config", "info"),
];

/// Whether a rule of Redis may have this lower-case name, such as `@search` or `client|pause`,
/// although ringkv lacks it.
pub(super) fn is_known_to_redis(name: &str) -> bool {
    let command = name.split('|').next().unwrap_or(name).as_bytes();
    is_listed(RULE_NAMES, name)
        || is_recent(name)
        || lookup(command).is_none() && missing_feature(command).is_some()
}

/// Whether the name is one of [`RECENT_RULE_NAMES`].
pub(super) fn is_recent(name: &str) -> bool {
    is_listed(RECENT_RULE_NAMES, name)
}

fn is_listed(table: &[(&str, &str)], name: &str) -> bool {
    let has = |group: &str, name: &str| {
        table.iter().any(|it| it.0 == group && it.1.split(' ').any(|known| known == name))
    };
    match name.split_once('|') {
        None if let Some(category) = name.strip_prefix('@') => has("@", category),
        Some((command, word)) if lookup(command.as_bytes()).is_some() => has(command, word),
        parts => {
            let command = parts.map_or(name, |(command, _)| command);
            has("", command) || command.split_once('.').is_some_and(|(module, _)| has(".", module))
        }
    }
}
