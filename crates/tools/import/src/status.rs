//! Pure. What a source says about itself in INFO, CLUSTER NODES and redirections.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bulk::DatabaseMap;
use resp::redis::key_slot;

/// The major and minor number of a release.
pub(crate) type Version = [u32; 2];

/// The newest releases of which all types and all state of a key are known.
const NEWEST_KNOWN: [(&str, &str, Version); 2] =
    [("Redis", "redis_version", [8, 12]), ("Valkey", "valkey_version", [9, 2])];
/// The release candidates of Redis 8.12, which has brought TTLs of members and BLESS.
const REDIS_8_12: Version = [8, 11];

/// The fields of INFO that an import needs. Some managed services omit those about replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Info {
    /// Changes whenever the server restarts.
    pub(crate) run_id: String,
    pub(crate) is_cluster: bool,
    /// Whether the server is loading its data. `keys` is incomplete meanwhile.
    pub(crate) is_loading: bool,
    pub(crate) replication_id: String,
    pub(crate) offset: u64,
    /// The address of the server's primary, if it is a replica.
    pub(crate) primary: Option<String>,
    /// Whether it is a replica that has lost its primary, or has not synchronized yet.
    pub(crate) is_link_down: bool,
    /// The number of keys in each database that has any, including keys that have just expired.
    pub(crate) keys: BTreeMap<u32, u64>,
    /// How many of those keys have a TTL.
    pub(crate) expiring_keys: BTreeMap<u32, u64>,
    pub(crate) evicted_keys: u64,
    /// The writes since the last save. On a primary, expiry does not count.
    pub(crate) unsaved_changes: Option<u64>,
    /// Changes with each save, which resets `unsaved_changes`.
    pub(crate) last_save: [Option<u64>; 2],
    /// The eviction policy, which is `noeviction` while there is no memory limit.
    pub(crate) policy: Option<String>,
    /// Whether the server's JSON commands, if it has any, are those of Valkey's module.
    pub(crate) has_valkey_dialect: bool,
    /// The release of Redis that the server is, or is compatible with.
    pub(crate) version: Version,
    /// Names the server's release if it is newer than any that ringkv knows.
    pub(crate) unknown_release: Option<String>,
    /// Whether a key may have a mark against eviction. Asking needs a permission of its own.
    pub(crate) may_have_marks: bool,
    /// The addresses of its replicas, without clients that only read the stream, as an importer.
    pub(crate) replicas: Vec<String>,
}

impl Info {
    /// Returns `None` if the keyspace section is missing or counts keys in an unknown form, because
    /// the server would then seem to be empty.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut keyspace = text.lines();
        keyspace.find(|line| line.trim() == "# Keyspace")?;
        let keyspace = keyspace.take_while(|line| !line.is_empty());
        let mut keys = BTreeMap::new();
        let mut expiring_keys = BTreeMap::new();
        for line in keyspace.filter(|line| line.starts_with("db") || line.contains("keys")) {
            let (database, counts) = line.strip_prefix("db")?.split_once(':')?;
            let database = database.parse().ok()?;
            let count = |name: &str| {
                counts.split(',').find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok())
            };
            keys.insert(database, count("keys=")?);
            expiring_keys.insert(database, count("expires=").unwrap_or(0));
        }
        let fields: BTreeMap<&str, &str> =
            text.lines().filter_map(|line| line.split_once(':')).collect();
        let field = |name: &str| fields.get(name).copied().unwrap_or_default();
        let has_module = |name: &str| text.contains(&format!("module:name={name},"));
        let version = parse_version(field("redis_version"));
        let unknown_release = NEWEST_KNOWN.iter().find_map(|(product, name, newest)| {
            let found @ [major, minor] = parse_version(field(name));
            (found > *newest).then(|| format!("{product} {major}.{minor}"))
        });
        let replica = |line: &str| {
            let (_, address) = line.strip_prefix("slave")?.split_once(":ip=")?;
            let (host, rest) = address.split_once(",port=")?;
            rest.split(',').next().filter(|port| *port != "0").map(|port| join(host, port))
        };
        Some(Self {
            version,
            unknown_release,
            may_have_marks: version >= REDIS_8_12 && field("blessed_keys") != "0",
            replicas: text.lines().filter_map(replica).collect(),
            run_id: field("run_id").to_owned(),
            is_cluster: field("cluster_enabled") == "1",
            is_loading: field("loading") == "1",
            replication_id: field("master_replid").to_owned(),
            offset: field("master_repl_offset").parse().unwrap_or(0),
            primary: fields.get("master_host").map(|host| join(host, field("master_port"))),
            is_link_down: field("master_link_status") == "down",
            keys,
            expiring_keys,
            evicted_keys: field("evicted_keys").parse().unwrap_or(0),
            unsaved_changes: field("rdb_changes_since_last_save").parse().ok(),
            last_save: ["rdb_last_save_time", "rdb_saves"].map(|name| field(name).parse().ok()),
            policy: match field("maxmemory") {
                "0" => Some("noeviction".to_owned()),
                _ => fields.get("maxmemory_policy").map(|it| it.escape_debug().to_string()),
            },
            has_valkey_dialect: has_module("json")
                || fields.contains_key("valkey_version") && !has_module("ReJSON"),
        })
    }

    /// Keeps only the selected databases. Database 0 and those selected by number are scanned even
    /// if they are not listed, because some servers count their keys only on request.
    pub(crate) fn select(&mut self, databases: &DatabaseMap) {
        for database in databases.pairs().map(|(source, _)| source).chain([0]) {
            self.keys.entry(database).or_default();
        }
        self.keys.retain(|database, _| databases.target(*database).is_some());
    }

    /// Whether the server or its primary has restarted with fewer than half of the keys `before`.
    pub(crate) fn has_lost_keys(&self, before: &Self) -> bool {
        let has_new_primary =
            self.primary.is_some() && self.replication_id != before.replication_id;
        let has_restarted = has_new_primary || self.run_id != before.run_id;
        has_restarted && self.n_keys().saturating_mul(2) < before.n_keys()
    }

    /// Whether the counters prove that only expiry has changed the server's keys since `before`.
    pub(crate) fn is_unchanged_since(&self, before: &Self) -> bool {
        let counters = |it: &Self| (it.unsaved_changes, it.last_save, it.evicted_keys);
        self.unsaved_changes.is_some()
            && self.run_id == before.run_id
            && counters(self) == counters(before)
    }

    pub(crate) fn may_have_member_ttls(&self) -> bool {
        self.version >= REDIS_8_12
    }

    fn n_keys(&self) -> u64 {
        self.keys.values().copied().fold(0, u64::saturating_add)
    }
}

/// Parses the start of a version such as `8.12.2`. What is not a number counts as 0.
pub(crate) fn parse_version(text: &str) -> Version {
    let mut numbers = text.split('.').map(|number| number.parse().unwrap_or(0));
    [(); 2].map(|()| numbers.next().unwrap_or(0))
}

/// If INFO shows a server that cannot be a source, returns what it is, and the remedy.
pub(crate) fn unsuitable(info: &str) -> Option<&'static str> {
    info.lines().find_map(|line| match line.split_once(':')? {
        // Its key counts trail the writes, and are estimates under load, so a database that has
        // keys could be left out.
        ("ringkv_version", _) => Some("a ringkv cluster; use `ringkv backup` and `ringkv restore`"),
        ("redis_mode" | "server_mode", "sentinel") => {
            Some("a Sentinel; name the primary that it monitors")
        }
        _ => None,
    })
}

/// A server that holds a part of the source's keys: a primary of a cluster, or the only server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) slots: Vec<RangeInclusive<u16>>,
    pub(crate) info: Info,
}

/// The state of all servers of a source, ordered by address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    pub(crate) servers: Vec<Server>,
}

impl Status {
    /// Whether the same processes own the same slots, so that a SCAN in progress misses no key.
    pub(crate) fn has_layout_of(&self, other: &Self) -> bool {
        let is_same = |(a, b): (&Server, &Server)| {
            a.address == b.address && a.slots == b.slots && a.info.run_id == b.info.run_id
        };
        self.servers.len() == other.servers.len()
            && self.servers.iter().zip(&other.servers).all(is_same)
    }

    /// The address of the server that owns a key. For a slot without an owner, any server will do,
    /// because it replies with a redirection or an error.
    pub(crate) fn owner(&self, key: &[u8]) -> &str {
        let owner = if self.servers.len() > 1 {
            let slot = key_slot(key);
            self.servers.iter().find(|server| server.slots.iter().any(|it| it.contains(&slot)))
        } else {
            None
        };
        owner.or(self.servers.first()).map_or("", |server| &server.address)
    }

    /// The selected databases that may have keys.
    pub(crate) fn databases(&self) -> BTreeSet<u32> {
        self.infos().flat_map(|info| info.keys.keys().copied()).collect()
    }

    pub(crate) fn n_keys(&self) -> u64 {
        self.sum(|info| Some(info.n_keys()))
    }

    pub(crate) fn infos(&self) -> impl Iterator<Item = &Info> {
        self.servers.iter().map(|server| &server.info)
    }

    /// Adds up a count over the servers that have it.
    pub(crate) fn sum(&self, count: impl Fn(&Info) -> Option<u64>) -> u64 {
        self.infos().filter_map(count).fold(0, u64::saturating_add)
    }
}

/// The primaries in the CLUSTER NODES reply of the server at `asked`, without their [`Info`].
/// Those without slots count too, because they may be importing keys, unless they are down.
pub(crate) fn primaries(nodes: &str, asked: &str) -> Vec<Server> {
    let primary = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, endpoint, flags, _, _, _, _, _, slots @ ..] = &words[..] else { return None };
        let has = |wanted: &[&str]| flags.split(',').any(|flag| wanted.contains(&flag));
        let slots: Vec<_> = slots.iter().filter_map(|slots| slot_range(slots)).collect();
        let is_down = has(&["fail", "fail?", "noaddr", "handshake"]);
        let address = resolve(endpoint.split('@').next()?, asked)?;
        (has(&["master"]) && !(is_down && slots.is_empty())).then(|| Server {
            address,
            slots,
            info: Info::default(),
        })
    };
    let mut primaries: Vec<Server> = nodes.lines().filter_map(primary).collect();
    primaries.sort_by(|a, b| a.address.cmp(&b.address));
    primaries
}

/// The addresses of the working replicas in the CLUSTER NODES reply of the server at `asked`.
pub(crate) fn replicas(nodes: &str, asked: &str) -> Vec<String> {
    let replica = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, endpoint, flags, ..] = &words[..] else { return None };
        let has = |wanted: &[&str]| flags.split(',').any(|flag| wanted.contains(&flag));
        let is_working = has(&["slave"]) && !has(&["fail", "noaddr"]);
        resolve(endpoint.split('@').next()?, asked).filter(|_| is_working)
    };
    nodes.lines().filter_map(replica).collect()
}

/// Whether the server that sent this CLUSTER NODES reply is in the middle of a slot migration.
pub(crate) fn is_migrating(nodes: &str) -> bool {
    nodes.contains("->-") || nodes.contains("-<-")
}

/// Where to send a command next.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) address: String,
    /// Whether ASKING must precede the command.
    pub(crate) is_asking: bool,
}

/// Parses a MOVED or ASK error from the server at `asked`.
pub(crate) fn redirection(error: &str, asked: &str) -> Option<Route> {
    let words: Vec<&str> = error.split(' ').collect();
    let [code @ ("MOVED" | "ASK"), _, endpoint] = words[..] else { return None };
    Some(Route { address: resolve(endpoint, asked)?, is_asking: code == "ASK" })
}

/// A cluster node leaves out the host if it is its own and it does not know it.
fn resolve(endpoint: &str, asked: &str) -> Option<String> {
    match endpoint.rsplit_once(':')? {
        ("", port) => Some(format!("{}:{port}", asked.rsplit_once(':')?.0)),
        (host, port) => Some(join(host, port)),
    }
}

fn join(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn slot_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_fields(fields: &str) -> Info {
        Info::parse(&(fields.replace(' ', "\n") + "\n# Keyspace")).unwrap()
    }

    #[test]
    fn a_save_or_a_missing_counter_can_hide_writes() {
        let quiet = "rdb_changes_since_last_save:0 rdb_saves:1";
        assert!(with_fields(quiet).is_unchanged_since(&with_fields(quiet)));
        for change in ["rdb_changes_since_last_save:1", "rdb_saves:2", "evicted_keys:1", "run_id:b"]
        {
            let later = with_fields(&format!("{quiet} {change}"));
            assert!(!later.is_unchanged_since(&with_fields(quiet)), "{change}");
        }
        assert!(!with_fields("").is_unchanged_since(&with_fields("")));
    }

    #[test]
    fn the_policy_needs_a_limit_and_the_dialect_follows_the_module() {
        let policy = |limit| with_fields(&format!("maxmemory:{limit} maxmemory_policy:p")).policy;
        assert_eq!([policy(0).unwrap(), policy(1).unwrap()], ["noeviction", "p"]);
        let servers =
            ["module:name=json,", "valkey_version:9", "valkey_version:9 module:name=ReJSON,"];
        assert_eq!(servers.map(|it| with_fields(it).has_valkey_dialect), [true, true, false]);
    }

    #[test]
    fn only_a_later_minor_release_is_unknown() {
        let releases = ["redis_version:8.12.9", "valkey_version:9.2.9", "redis_version:10.0.1"];
        let found = releases.map(|it| with_fields(it).unknown_release);
        assert_eq!(found, [None, None, Some("Redis 10.0".to_owned())]);
    }

    const NODES: &str = "\
a :7001@17001 myself,master - 0 0 1 connected 0-5460 12182 [5->-b]
b ::1:7002@17002,name master - 0 1 2 connected 5461-12181 12183-16383
c 10.0.0.3:7003@17003 slave a 0 1 1 connected
d 10.0.0.4:7004@17004 master,fail - 0 1 3 disconnected
e 10.0.0.5:7005@17005 master - 0 1 0 connected
";

    #[test]
    fn info_needs_a_keyspace_section() {
        let text = "run_id:r\r\nmaster_host:::1\r\nmaster_port:7\r\nmaster_repl_offset:42\r\n";
        assert_eq!(Info::parse(text), None);
        let info = Info::parse(&format!("{text}# Keyspace\r\ndb20:keys=3,expires=1\r\n")).unwrap();
        assert_eq!((info.offset, info.primary.as_deref()), (42, Some("[::1]:7")));
        assert_eq!(info.keys, BTreeMap::from([(20, 3)]));
    }

    #[test]
    fn a_sentinel_is_not_a_source() {
        assert!(unsuitable("redis_mode:sentinel\r\n").is_some());
        assert!(unsuitable("server_mode:sentinel\r\n").is_some());
        assert_eq!(unsuitable("redis_mode:cluster\r\n"), None);
    }

    #[test]
    fn a_server_that_serves_its_old_data_is_not_loading() {
        let is_loading = |text| Info::parse(text).unwrap().is_loading;
        assert!(is_loading("loading:1\r\nasync_loading:0\r\n# Keyspace\r\n"));
        assert!(!is_loading("loading:0\r\nasync_loading:1\r\n# Keyspace\r\n"));
    }

    #[test]
    fn keys_are_routed_to_the_primary_of_their_slot() {
        let status = Status { servers: primaries(NODES, "seed:7001") };
        let addresses: Vec<_> = status.servers.iter().map(|server| &server.address).collect();
        assert_eq!(addresses, ["10.0.0.5:7005", "[::1]:7002", "seed:7001"]);
        assert_eq!([status.owner(b"foo"), status.owner(b"a")], ["seed:7001", "[::1]:7002"]);
        assert!(is_migrating(NODES) && !is_migrating(&NODES.replace("[5->-b]", "")));
    }

    #[test]
    fn a_restart_or_a_moved_slot_changes_the_layout() {
        let before = Status { servers: primaries(NODES, "seed:7001") };
        let is_same_after = |change: fn(&mut Server)| {
            let mut after = before.clone();
            change(&mut after.servers[0]);
            after.has_layout_of(&before)
        };
        assert!(is_same_after(|server| server.info.offset += 1));
        assert!(!is_same_after(|server| server.info.run_id.push('x')));
        assert!(!is_same_after(|server| server.slots.push(5..=5)));
    }

    #[test]
    fn only_moved_and_ask_redirect() {
        let route = |address: &str, is_asking| Some(Route { address: address.into(), is_asking });
        assert_eq!(redirection("MOVED 5 10.0.0.1:7000", "a:1"), route("10.0.0.1:7000", false));
        assert_eq!(redirection("ASK 5 :7000", "a:1"), route("a:7000", true));
        assert_eq!(redirection("ERR at b:7000", "a:1"), None);
    }

    #[test]
    fn key_counts_in_another_form_are_not_taken_for_none() {
        let parse = |lines: &str| Info::parse(&format!("# Keyspace\r\n{lines}\r\n"));
        for lines in ["# Time:0\r\ndb0 Strings_keys=1", "db0:size=1", "db0:keys=?", "kv keys:1"] {
            assert_eq!(parse(lines), None, "{lines}");
        }
        let info = parse("db1:keys=3,expires=2\r\nsequence:9\r\n\r\n# Keysizes\r\ndb1_sizes:1=3");
        assert_eq!(info.unwrap().expiring_keys, BTreeMap::from([(1, 2)]));
    }

    #[test]
    fn database_0_and_selected_databases_need_not_be_listed() {
        let mut info = Info { keys: [(1, 5), (2, 6)].into(), ..Info::default() };
        info.select(&DatabaseMap::default());
        assert_eq!(info.keys, BTreeMap::from([(0, 0), (1, 5), (2, 6)]));
        info.select(&DatabaseMap::new(["2:0", "7"].map(|it| it.parse().unwrap())).unwrap());
        assert_eq!(info.keys, BTreeMap::from([(2, 6), (7, 0)]));
    }

    #[test]
    fn only_a_restart_counts_as_a_loss_of_keys() {
        let info = |run_id: &str, n_keys| Info {
            run_id: run_id.to_owned(),
            keys: [(0, n_keys)].into(),
            ..Info::default()
        };
        assert!(info("new", 4).has_lost_keys(&info("old", 10)));
        let replica =
            Info { primary: Some("a:1".into()), replication_id: "new".into(), ..info("old", 0) };
        assert!(replica.has_lost_keys(&info("old", 10)));
        assert!(!info("new", 5).has_lost_keys(&info("old", 10)));
        assert!(!info("old", 0).has_lost_keys(&info("old", 10)));
    }
}
